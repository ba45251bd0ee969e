"""Finds out whether the node itself needs a device: for a disk, a network interface or its watchdog.

sysfs shows each of these below the device that provides it, also through a USB controller or an HBA.
All calls block.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import socket
import stat
from collections.abc import Collection, Iterator, Mapping
from functools import cached_property
from pathlib import Path
from types import MappingProxyType

import psutil

from kvorum.core import node_memory, programs
from kvorum.core.findings import Finding
from kvorum.core.small_files import value_in
from kvorum.guests.vm.passthrough.sysfs import children

type VolumeGroups = Mapping[str, Collection[str]]
"""Maps the name of each storage's group to its UUIDs. Without any, all groups of that name count."""
NO_GROUPS: VolumeGroups = MappingProxyType({})
PVS_DEADLINE_S = 20.0
_OTHER = "choose another device"


class HostUse:
    """What the node uses at one moment. The object caches what it reads, so don't keep it.

    By default, it reads only what the kernel has in memory. With ``probe``, it also asks the disks in
    question, and looks for the ``volume_groups`` of storages on them. ``lent`` has the folders of the devices
    that guests have.

    Debian activates every RAID and volume group that it finds, also those of a guest. So these count only if
    the node uses them, or lists them in /etc/fstab. If ``passed`` has the folders of the devices that
    guests' settings name, they also count if they reach a disk of any other device.
    """

    def __init__(
        self,
        root: Path,
        lent: Collection[Path] = (),
        *,
        probe: bool = False,
        volume_groups: VolumeGroups = NO_GROUPS,
        passed: Collection[Path] | None = None,
    ) -> None:
        self._root = root
        self._lent = lent
        self._probe = probe
        self._volume_groups = volume_groups
        self._passed = passed

    def of(self, folder: Path, together: Collection[Path] = ()) -> Finding | None:
        """Returns why the node needs the device with this real folder in sysfs, or ``None``.

        The message is a clause that begins with "it". ``together`` has the devices that would go with it.
        """
        found = (*self._disks(folder, together), *self._interfaces(folder, together), *self._others(folder))
        return found[0] if found else None

    def _class(self, name: str) -> dict[str, Path]:
        return {link.name: link.resolve() for link in children(self._root / "sys/class" / name)}

    # Disks

    @cached_property
    def _blocks(self) -> dict[str, Path]:
        return self._class("block")

    def idle_layers(self, folders: Collection[Path]) -> list[Path]:
        """Returns the folders of the RAIDs and logical volumes on the devices' disks, from the top down."""
        stack = [path for disk in self._own_disks(folders).items() for _, path in self._with_holders(*disk)]
        return [path for path in dict.fromkeys(reversed(stack)) if _is_automatic(path)]

    def _own_disks(self, folders: Collection[Path]) -> dict[str, Path]:
        # With multipath, an NVMe namespace is below its subsystem, which only links to its controllers.
        parents = [*folders] + [
            subsystem
            for subsystem in self._class("nvme-subsystem").values()
            if any(
                link.resolve().is_relative_to(each) for link in subsystem.glob("nvme*") for each in folders
            )
        ]
        return {name: path for name, path in self._blocks.items() if any(map(path.is_relative_to, parents))}

    def _stack(self, folders: Collection[Path]) -> dict[str, Path]:
        """Returns the devices' disks, and everything above them."""
        return dict(each for disk in self._own_disks(folders).items() for each in self._with_holders(*disk))

    def _disks(self, folder: Path, together: Collection[Path]) -> Iterator[Finding]:
        disks, own = self._stack([folder]), self._own_disks([folder])

        def layer_use(name: str, path: Path) -> str:
            return self._layer_use(name, path, (folder, *together)) if name not in own else ""

        finders = (self._known_use, _other_holder, layer_use, self._probed_use)
        uses = ((name, use) for find in finders for name, path in disks.items() if (use := find(name, path)))
        for name, use in uses:
            remedy = _OTHER if use == "is mounted at /" else f"stop using that disk on the node, or {_OTHER}"
            yield Finding("device", f"its disk /dev/{name} {use}", remedy)
            return

    def _layer_use(self, name: str, path: Path, folders: Collection[Path]) -> str:
        """Returns why a RAID or a logical volume is the node's own, although nothing has mounted it."""
        for group in self._volume_groups:
            has_name = re.match(rf"{re.escape(group.replace('-', '--'))}-(?!-)", value_in(path / "dm/name"))
            if has_name and self._is_of_storage(group, value_in(path / "dm/uuid").removeprefix("LVM-")[:32]):
                return f"is part of the volume group {group} of a storage"
        names = {f"/dev/{name}"}
        for fact in self._udev_facts(path):
            names.add(re.sub(r"^E:ID_FS_(?=(UUID|LABEL)=)", "", re.sub(r"^S:", "/dev/", fact)))
        lines = value_in(self._root / "etc/fstab").replace('"', "").splitlines()
        if any(names.intersection(line.split()[:1]) for line in lines):
            return "is listed in /etc/fstab"
        if self._passed is not None:
            going = self._stack([*folders, *self._passed])
            for below in (link.name for link in children(path / "slaves") if link.name not in going):
                return f"also lies on /dev/{below}"
        return ""

    def _is_of_storage(self, group: str, uuid: str) -> bool:
        """A guest's own group may have the name of a storage's."""
        if (known := self._volume_groups.get(group)) is None:
            return False
        return not known or uuid.replace("-", "") in {each.replace("-", "") for each in known}

    def _udev_facts(self, path: Path) -> list[str]:
        return value_in(self._root / f"run/udev/data/b{value_in(path / 'dev')}").splitlines()

    def _with_holders(self, name: str, path: Path) -> Iterator[tuple[str, Path]]:
        """Yields a disk, and the RAIDs and logical volumes above it with their partitions."""
        yield name, path
        for holder in (self._blocks.get(link.name) for link in children(path / "holders")):
            for above in self._blocks.items():
                if holder is not None and above[1].is_relative_to(holder):
                    yield from self._with_holders(*above)

    def _known_use(self, name: str, path: Path) -> str:
        number = value_in(path / "dev")
        if place := self._mounts.get(number) or self._mounts.get(f"/dev/{name}"):
            return f"is mounted at {place}"
        if f"/dev/{name}" in value_in(self._root / "proc/swaps").split():
            return "is swap space"
        if any(self._root.glob(f"sys/fs/btrfs/*/devices/{name}")):
            return "is part of a mounted btrfs"
        facts = self._udev_facts(path)
        if "E:ID_FS_TYPE=zfs_member" in facts:
            for pool in children(self._root / "proc/spl/kstat/zfs"):
                if (
                    f"E:ID_FS_LABEL={pool.name}" in facts and not self._probe
                ):  # a guest's pool may be its namesake
                    return f"is part of the ZFS pool {pool.name}"
        return ""

    def _probed_use(self, name: str, path: Path) -> str:
        if not self._probe:
            return ""
        try:
            flags = os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK | os.O_CLOEXEC
            os.close(os.open(self._root / "dev" / name, flags))
        except OSError as error:
            is_held = any((*path.glob("holders/*"), *path.glob(f"{name}*/holders/*")))
            if error.errno == errno.EBUSY and not is_held:
                return "is in use, for example by a ZFS pool"
        if process := self._open_disks.get(value_in(path / "dev")):
            return f"is open in {process}"
        if group := self._physical_volumes.get(f"/dev/{name}"):
            return f"is part of the volume group {group} of a storage"
        return ""

    @cached_property
    def _mounts(self) -> dict[str, str]:
        """Maps the number and the file of each mounted device to its first mount point (proc(5))."""
        mounts: dict[str, str] = {}
        for line in value_in(self._root / "proc/self/mountinfo").splitlines():
            fields, source = line.split(), line.partition(" - ")[2].split()[1:2]
            for device in (fields[2], *source):
                mounts.setdefault(device, fields[4])
        return mounts

    @cached_property
    def _open_disks(self) -> dict[str, str]:
        """Maps the number of each block device that a process has open to that process."""
        found = {}
        for process in (self._root / "proc").glob("[0-9]*"):
            for link in children(process / "fd"):
                with contextlib.suppress(OSError):
                    # Files outside of /dev are skipped, because a dead file server would not answer.
                    if str(link.readlink()).startswith("/dev/") and stat.S_ISBLK(
                        (info := link.stat()).st_mode
                    ):
                        name = value_in(process / "comm")
                        if "udev" not in name:  # udev looks at the disks of a device that has just come back
                            number = f"{os.major(info.st_rdev)}:{os.minor(info.st_rdev)}"
                            found[number] = f"{name} (pid {process.name})"
        return found

    @cached_property
    def _physical_volumes(self) -> dict[str, str]:
        """Maps the disks of ``volume_groups`` to their group. Without an active volume, they seem idle."""
        if not self._volume_groups:
            return {}
        command = ("pvs", "--readonly", "--nohints", "--noheadings", "--options", "pv_name,vg_name,vg_uuid")
        try:
            output = programs.run_blocking(command, PVS_DEADLINE_S).output
        except FileNotFoundError:
            return {}
        rows = (line.split() for line in output.splitlines())
        return {row[0]: row[1] for row in rows if len(row) == 3 and self._is_of_storage(*row[1:])}

    # Network

    @cached_property
    def _cards(self) -> dict[str, Path]:
        return {name: path for name, path in self._class("net").items() if (path / "device").exists()}

    def _interfaces(self, folder: Path, together: Collection[Path]) -> Iterator[Finding]:
        own = {name: path for name, path in self._cards.items() if path.is_relative_to(folder)}
        remedy = f"take it out of the node's network configuration, or {_OTHER}"
        for name, path in own.items():
            if address := addresses().get(name):
                yield Finding(
                    "device", f"its network interface {name} has the node's address {address}", remedy
                )
            for upper in (link for link in children(path) if link.name.startswith(("upper_", "master"))):
                yield Finding(
                    "device", f"its network interface {name} belongs to {upper.resolve().name}", remedy
                )
        gone = (folder, *together, *self._lent)
        if own and all(any(map(path.is_relative_to, gone)) for path in self._cards.values()):
            yield Finding("device", f"it is the node's only network card ({', '.join(own)})", _OTHER)

    def _others(self, folder: Path) -> Iterator[Finding]:
        if value_in(folder / "sriov_numvfs") not in ("", "0"):
            yield Finding(
                "device", "it provides virtual functions (SR-IOV)", "pass one of those through instead"
            )
        for name, path in self._class("watchdog").items():
            if path.is_relative_to(folder) and value_in(path / "state") != "inactive":
                yield Finding("device", f"it provides the watchdog /dev/{name}", _OTHER)


def _is_automatic(folder: Path) -> bool:
    """Returns whether a block device is a RAID or a logical volume, which Debian activates unasked."""
    return (folder / "md").is_dir() or value_in(folder / "dm/uuid").startswith("LVM-")


def _other_holder(name: str, path: Path) -> str:
    """Returns the use of a disk by something that the administrator has set up, such as encryption."""
    others = (holder for holder in children(path / "holders") if not _is_automatic(holder))
    return next((f"is part of {value_in(holder / 'dm/name') or holder.name}" for holder in others), "")


def obtainable_mib(root: Path) -> int | None:
    """Returns the most memory that the kernel can provide without ending a process, if it tells."""
    memory = node_memory.read(root)
    return (memory.available + memory.free_swap) >> 20 if memory.total else None


def addresses() -> dict[str, str]:
    """Returns an IP address of each network interface that has one. IPv6's link-local ones don't count."""
    return {
        name.partition(":")[0]: each.address  # eno1:0 is a label of eno1
        for name, listed in psutil.net_if_addrs().items()
        for each in reversed(listed)
        if each.family in (socket.AF_INET, socket.AF_INET6) and not each.address.startswith("fe80:")
    }
