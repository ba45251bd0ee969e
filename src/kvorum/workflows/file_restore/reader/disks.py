"""Arranges the file systems on a VM's disks as one tree.

The top has the files as the guest sees them, by its /etc/fstab; for Windows, those of drive C. Beside them,
each disk has its file systems under Proxmox VE's names, such as ``/drive-scsi0.img.fidx/part/1``.

libguestfs' own inspection is not used, because it mounts everything, and downloads Windows' whole registry.
"""

from __future__ import annotations

import contextlib
import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from kvorum.core import plain_text
from kvorum.workflows.file_restore.reader.protocol import Entry, shown
from kvorum.workflows.file_restore.reader.tree import (
    Member,
    Parts,
    Tree,
    Unreadable,
    is_within,
    joined,
    parts_of,
    quoted,
)

_MAX_FSTAB_BYTES = 64 << 10
_SIGNS_OF_A_SYSTEM = (b"etc/fstab", b"etc/os-release", b"Windows/System32")
_ROOT_SUBVOLUMES = (b"@rootfs", b"@", b"root")
"""Where Debian, Ubuntu and Fedora put their system on btrfs."""
_OPTIONS = {b"xfs": b"nouuid", b"vfat": b"utf8"}
_UFS_TYPES = {b"1": b"ufstype=44bsd", b"2": b"ufstype=ufs2"}
"""Linux does not recognize the variants of UFS itself. These are FreeBSD's, by blkid's VERSION."""
_MAX_NAMED = 16
_TAGS = {
    b"UUID": b"uuid",
    b"LABEL": b"label",
    b"PART_ENTRY_UUID": b"partuuid",
    b"PART_ENTRY_NAME": b"partlabel",
}
_MEMBERS = (b"LVM2_member", b"linux_raid_member")
_ENCRYPTED = (b"crypto_LUKS", b"BitLocker")
_BOOT_PARTITIONS = (b"21686148-6449-6e6f-744e-656564454649", b"e3c9e316-0b5c-4db8-817d-f92df00215ae")
"""GRUB's and Microsoft's partitions without a file system."""
_REMEDY = "restore or clone the whole VM, or try an earlier backup or snapshot"


class Appliance(ABC):
    """Finds and mounts file systems. The methods raise ``OSError``."""

    @abstractmethod
    def disks(self) -> list[bytes]:
        """Returns the devices of the VM's disks, in the order of their keys."""

    @abstractmethod
    def volumes(self) -> list[bytes]:
        """Returns the devices of partitions, arrays and logical volumes."""

    @abstractmethod
    def probe(self, device: bytes) -> Mapping[bytes, bytes]:
        """Returns what blkid(8) finds on a device."""

    @abstractmethod
    def mount(self, device: bytes, options: bytes) -> Tree:
        """Mount a file system."""


class _Mount(NamedTuple):
    device: bytes
    subvolume: bytes = b""
    """The mount option that selects a subvolume of btrfs."""
    folder: Parts = ()
    """For a bind mount: the folder that it shows."""


class DiskTree(Tree):
    """The files on the disks ``keys``, of which the boot disk is the first. Mounts happen on first use."""

    def __init__(self, appliance: Appliance, keys: Sequence[str], others: Sequence[str] = ()) -> None:
        """``others`` are the VM's further disks, on which the names of devices depend."""
        super().__init__()
        self._appliance, self._all_keys = appliance, (*keys, *others)
        self._disks = dict(zip(keys, appliance.disks(), strict=False))
        self._facts = {each: appliance.probe(each) for each in (*self._disks.values(), *appliance.volumes())}
        self._mounted: dict[tuple[bytes, bytes], Tree | None] = {}
        self._places = dict(place for key in self._disks for place in self._places_on(key))
        self._points = {
            path: _Mount(device, b"subvolid=5" if self._type(device) == b"btrfs" else b"")
            for path, device in self._places.items()
        }
        self._levels = {path[: depth + 1] for path in self._places for depth in range(len(path))}
        if root := next(self._systems(), None):
            self._points[()] = root
            self._follow_fstab()

    def find(self, path: Parts) -> Entry | None:
        if path in self._levels or path in self._points:
            return Entry(path[-1], "v" if path in self._levels else "d")
        if path[:-1] in self._levels and path[:-1] not in self._points:
            return None
        tree, inner = self._at(path)
        return tree.find(inner)

    def entries(self, folder: Parts) -> Iterable[Entry]:
        levels = [Entry(path[-1], "v") for path in self._levels if path[:-1] == folder]
        yield from levels
        if not levels or folder in self._points:
            tree, inner = self._at(folder)
            yield from tree.entries(inner)

    def link(self, path: Parts) -> bytes:
        tree, inner = self._at(path)
        return tree.link(inner)

    def read(self, path: Parts, size: int, offset: int = 0) -> Iterator[bytes]:
        tree, inner = self._at(path)
        return tree.read(inner, size, offset)

    def members(self, path: Parts, entry: Entry) -> Iterator[Member]:
        """A mount point gets the owner and the mode of what is mounted there."""
        for member in super().members(path, entry):
            if member.path in self._points and member.entry.is_folder:
                tree, inner = self._at(member.path)
                yield member._replace(entry=tree.find((*inner, b".")) or member.entry)
            else:
                yield member

    def check_present(self, path: Parts) -> None:
        if path[:1] not in self._levels:
            self._point_of(path)
        super().check_present(path)

    def other_places(self, path: Parts) -> str:
        """A guest may mount a file system by other means than fstab, as Home Assistant OS does."""
        used = {mount.device for point, mount in self._points.items() if point not in self._places}
        unused = [place for place, each in self._places.items() if self._type(each) and each not in used]
        if not unused or path[:1] in self._levels:
            return ""
        names = plain_text.listed(map(self._labelled, unused), _MAX_NAMED)
        return f"look in the file systems that the guest's /etc/fstab does not mount: {names}"

    def _labelled(self, place: Parts) -> str:
        facts = self._facts[self._places[place]]
        label = _unquoted(facts.get(b"LABEL") or facts.get(b"PART_ENTRY_NAME", b""))
        return shown(joined(place) + (label and b" (%s)" % label))

    def _type(self, device: bytes) -> bytes:
        return self._facts[device].get(b"TYPE", b"")

    def _places_on(self, key: str) -> Iterator[tuple[Parts, bytes]]:
        """Yields the path and the device of all that may hold files on a disk."""
        disk, top = self._disks[key], f"drive-{key}.img.fidx".encode()
        found: dict[Parts, bytes] = {
            (b"part", number): each for each in self._facts if (number := each.removeprefix(disk)).isdigit()
        } or {(b"raw",): disk}
        if any(self._type(each) in _MEMBERS for each in found.values()):
            for each in self._facts:
                names = parts_of(each)[1:]
                if len(names) > 1 or names[0].startswith(b"md"):
                    found[b"lvm" if len(names) > 1 else b"md", *names] = each
        for path, device in found.items():
            is_empty = self._facts[device].get(b"PART_ENTRY_TYPE") in (*_BOOT_PARTITIONS, b"0x5", b"0xf")
            if not is_empty and self._type(device) not in (*_MEMBERS, b"swap"):
                yield (top, *path), device

    def _mount(self, mount: _Mount) -> Tree | None:
        key, type = mount[:2], self._type(mount.device)
        if key not in self._mounted:
            self._mounted[key] = None
            if type and type not in _ENCRYPTED:
                version = self._facts[mount.device].get(b"VERSION", b"2")
                own = _UFS_TYPES.get(version) if type == b"ufs" else _OPTIONS.get(type)
                options = b",".join(filter(None, (b"ro", own, mount.subvolume)))
                with contextlib.suppress(OSError):
                    self._mounted[key] = self._appliance.mount(mount.device, options)
        return self._mounted[key]

    def _obstacle(self, device: bytes) -> str:
        if (type := self._type(device)) in _ENCRYPTED:
            return "is encrypted"
        if not type:
            return "has no known file system"
        return f"has a file system ({shown(type)}) that is damaged or not supported"

    def _point_of(self, path: Parts) -> Parts:
        if points := [each for each in self._points if is_within(path, each)]:
            return max(points, key=len)
        closed = {place: each for place, each in self._places.items() if not self._mount(_Mount(each))}
        reasons = [f"{quoted(place)} {self._obstacle(each)}" for place, each in closed.items()]
        others = [shown(joined(place)) for place in self._places if place not in closed]
        remedy = f"the readable files are in {plain_text.listed(others)}" if others else _REMEDY
        reason = plain_text.listed(reasons, 3) or "the disks have no known system"
        raise Unreadable(f"{quoted(path)} can't be read, because {reason}; {remedy}")

    def _at(self, path: Parts) -> tuple[Tree, Parts]:
        """Returns the file system that has a path, and the path inside it."""
        mount = self._points[point := self._point_of(path)]
        if (tree := self._mount(mount)) is None:
            raise Unreadable(f"{quoted(point)} {self._obstacle(mount.device)}; {_REMEDY}")
        return tree, (*mount.folder, *path[len(point) :])

    def _systems(self) -> Iterator[_Mount]:
        for device in self._places.values():
            if (tree := self._mount(_Mount(device))) is None:
                continue
            for name in (b"", *(_ROOT_SUBVOLUMES if self._type(device) == b"btrfs" else ())):
                for sign in _SIGNS_OF_A_SYSTEM:
                    with contextlib.suppress(Unreadable, OSError):
                        tree.resolve(parts_of(name + b"/" + sign), follows_last=False)
                        yield _Mount(device, folder=parts_of(name))

    def _follow_fstab(self) -> None:
        try:
            path, entry = self.resolve((b"etc", b"fstab"))
            text = b"".join(self.read(path, min(entry.size, _MAX_FSTAB_BYTES)))
        except (Unreadable, OSError):
            return
        devices = dict(reversed(list(self._names())))
        for name, point, options in _fstab(text):
            if b"bind" in options or b"rbind" in options:
                if reasons := [why for each, why in self.lacking.items() if is_within(parts_of(name), each)]:
                    self.lacking[point] = reasons[-1]
                    continue
                with contextlib.suppress(Unreadable, OSError):
                    path, entry = self.resolve(parts_of(name))
                    mount = self._points[above := self._point_of(path)]
                    if entry.is_folder:
                        self._points[point] = mount._replace(folder=(*mount.folder, *path[len(above) :]))
            elif device := devices.get(name.lower()):
                subvolume = b",".join(each for each in options if each.startswith(b"subvol"))
                self._points[point] = _Mount(device, subvolume)
            elif b"/" in name and b"noauto" not in options:
                self.lacking[point] = (
                    f"is on '{shown(name)}', which is encrypted or on none of these disks by that name; "
                    "look in the folders /drive-*"
                )

    def _names(self) -> Iterator[tuple[bytes, bytes]]:
        """Yields each name that an fstab may have for a device, in lower case, with that device."""
        for device, facts in self._facts.items():
            names = [b"/dev/disk/by-%s/%s" % (tag, facts[key]) for key, tag in _TAGS.items() if key in facts]
            names = [_unquoted(name) for name in names]
            if len(parts := parts_of(device)[1:]) == 2:
                names += [device, b"/dev/mapper/" + b"-".join(each.replace(b"-", b"--") for each in parts)]
            yield from ((name.lower(), device) for name in names)
        for key, disk in self._disks.items():
            numbers = {each.removeprefix(disk): each for each in self._facts if each.startswith(disk)}
            by_id = f"/dev/disk/by-id/scsi-0qemu_qemu_harddisk_drive-{key}".encode()
            yield from ((by_id + (number and b"-part" + number), each) for number, each in numbers.items())
            if name := _device_name(key, self._all_keys):
                yield from ((name + number, each) for number, each in numbers.items())


def _unquoted(text: bytes) -> bytes:
    """blkid quotes its values as for a shell."""
    return re.sub(rb"\\(.)", rb"\1", text)


def _device_name(key: str, keys: Iterable[str]) -> bytes:
    """Linux counts a driver's disks without gaps. Returns nothing if the order of several buses decides."""
    is_virtio = key.startswith("virtio")
    alike = sorted(
        (each for each in keys if each.startswith("virtio") == is_virtio), key=lambda e: (len(e), e)
    )
    if len({each.rstrip("0123456789") for each in alike}) > 1:
        return b""
    return b"/dev/%s%c" % (b"vd" if is_virtio else b"sd", ord("a") + alike.index(key))


def _fstab(text: bytes) -> Iterator[tuple[bytes, Parts, list[bytes]]]:
    """Yields the source, the mount point and the options of each mount below the top. See fstab(5)."""
    for line in text.splitlines():
        words = [each.replace(b"\\040", b" ") for each in line.split()]
        if len(words) < 3 or words[0].startswith(b"#") or not words[1].startswith(b"/"):
            continue
        if tagged := re.fullmatch(rb"([A-Z]+)=(.*)", words[0]):
            words[0] = b"/dev/disk/by-%s/%s" % (tagged[1].lower(), tagged[2].strip(b'"'))
        if point := parts_of(words[1]):
            yield words[0], point, b"".join(words[3:4]).split(b",")
