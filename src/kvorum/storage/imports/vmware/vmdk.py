"""Finds all files of a VMware disk, with those of its snapshots, and checks them. Does no I/O itself.

A VMDK descriptor names the files with its data (extents), and a snapshot's descriptor names its parent.
QEMU would follow any such name. So it never sees the original descriptors, only those of ``render``.
"""

from __future__ import annotations

import hashlib
import re
import struct
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple, Protocol

from kvorum.storage.errors import NotADiskImage
from kvorum.storage.imports.vmware import vmx

SECTOR = 512
MAX_DESCRIPTOR_BYTES = 256 << 10
MAX_LAYERS = 64
MAX_EXTENTS = 4096
"""The limit for the files of a disk and its snapshots together."""
_EXTENT = re.compile(r'(?:RW|RDONLY)\s+(\d{1,15})\s+(\w+)\s+"([^"]+)"(?:\s+(\d{1,15}))?', re.IGNORECASE)
_MAGIC = {"SPARSE": b"KDMV", "VMFSSPARSE": b"COWD", "SESPARSE": struct.pack("<Q", 0xCAFEBABE)}


class Head(NamedTuple):
    """The first bytes of a file, its size, and a text that changes with the file."""

    data: bytes
    size: int
    version: str


class Files(Protocol):
    """The place where a VM's files are. Both methods raise ``StorageError``."""

    guessed: list[str]
    """The paths to other folders that ``resolve`` has answered with a file of the same name."""

    def head(self, path: str, length: int) -> Head: ...

    def resolve(self, named_in: str, name: str) -> str:
        """Returns the path of the file that another file calls ``name``, if it may name that file."""
        ...


class Encrypted(NotADiskImage):
    """Only VMware can read the disk."""


class RawDevice(NotADiskImage):
    """The disk is a device of the host, and not a file."""


@dataclass(frozen=True, slots=True)
class Extent:
    """A file with a part of a disk. ``type`` is FLAT, or one of the sparse formats."""

    sectors: int
    type: str
    path: str
    offset: int = 0
    file_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Disk:
    """A disk. ``layers`` has the extents of the current state first, and those of the base last."""

    path: str
    layers: tuple[tuple[Extent, ...], ...]
    stamp: str
    """A digest that changes when the disk does. VMware renews a descriptor's CID before it writes."""
    guessed: tuple[str, ...] = ()
    """For a disk that was read without its VM: ``Files.guessed``."""

    @property
    def size(self) -> int:
        return SECTOR * _sectors(self.layers[0])

    @property
    def known_data_bytes(self) -> int:
        """The least data that the disk holds. A flat file has the disk's full size even if it is thin."""
        layers = (sum(each.file_bytes for each in layer if each.type != "FLAT") for layer in self.layers)
        return min(self.size, max(layers))

    @property
    def files(self) -> dict[str, int]:
        """The size of each file with data, by its path."""
        return {extent.path: extent.file_bytes for layer in self.layers for extent in layer}


def read(files: Files, path: str) -> Disk:
    """Returns the disk whose descriptor is at ``path``. Raises ``StorageError``."""
    layers: list[tuple[Extent, ...]] = []
    stamp, current, child, wanted_id, parent = hashlib.sha256(), path, "", "", ""
    while len(layers) < MAX_LAYERS:
        head = files.head(current, MAX_DESCRIPTOR_BYTES)
        values, extents = _descriptor(files, current, head, MAX_EXTENTS - sum(map(len, layers)))
        fits = values.get("cid", "").lower().lstrip("0") == wanted_id
        # All disks that were never written have the same CID, so a guess must have the right size too.
        if parent in files.guessed and not (fits and _sectors(extents) == _sectors(layers[-1])):
            raise NotADiskImage(
                f"'{child}' needs the parent {parent[:200]!r}, but '{current}' in the folder is another disk "
                "or has changed; copy the right file there"
            )
        if child and not fits:
            raise NotADiskImage(
                f"'{current}' has changed since its snapshot '{child}' was made, so they no longer fit "
                "together; repair the snapshots in VMware"
            )
        heads = [files.head(extent.path, SECTOR) for extent in extents]
        layers.append(tuple(map(_checked, extents, heads)))
        stamp.update(repr((current, head, heads)).encode())
        if not (parent := values.get("parentfilenamehint", "")):
            if values.get("parentcid", "ffffffff").lower() != "ffffffff":
                raise NotADiskImage(f"'{current}' is a snapshot that names no parent; repair it in VMware")
            return Disk(path, tuple(layers), stamp.hexdigest())
        child, wanted_id = current, values.get("parentcid", "").lower().lstrip("0")
        current = files.resolve(current, parent)
    raise NotADiskImage(f"'{path}' has more than {MAX_LAYERS} parents, or is its own; repair it in VMware")


def needs_other_files(head: Head) -> bool:
    """Returns whether a file is a descriptor without data, or a snapshot."""
    text = _text(head).replace(b"\0", b"").lower()
    if _is_embedded(head):
        return bool(re.search(rb'parentfilenamehint\s*=\s*"[^"]', text))
    return head.size <= MAX_DESCRIPTOR_BYTES and b"createtype" in text


def _sectors(extents: Iterable[Extent]) -> int:
    return sum(extent.sectors for extent in extents)


def _is_embedded(head: Head) -> bool:
    return head.data.startswith(b"KDMV") and len(head.data) >= SECTOR


def _text(head: Head) -> bytes:
    if not _is_embedded(head):
        return head.data
    start, length = struct.unpack_from("<QQ", head.data, 28)
    return head.data[start * SECTOR : (start + length) * SECTOR].partition(b"\0")[0]


def _descriptor(files: Files, path: str, head: Head, room: int) -> tuple[dict[str, str], list[Extent]]:
    data, is_embedded = _text(head), _is_embedded(head)
    if re.search(rb"(?im)^[^\S\n]*encryption(\.?keys?|\.data)|vmwarevmcrypt", data):
        raise Encrypted(f"'{path}' is encrypted; decrypt the VM in VMware first")
    is_small = is_embedded or head.size <= MAX_DESCRIPTOR_BYTES
    if not is_small or b"createtype" not in data.replace(b"\0", b"").lower():
        raise NotADiskImage(f"'{path}' is not a VMDK descriptor; name the small file, not the one with -flat")
    values: dict[str, str] = {}
    extents: list[Extent] = []
    for line in _without_remnant(list(vmx.lines(vmx.decode(data, path)))):
        if (pair := vmx.entry(line)) is not None:
            values[pair[0]] = pair[1]
        elif match := _EXTENT.fullmatch(line):
            type = match[2].upper()
            if type in ("VMFSRDM", "VMFSRAW"):
                raise RawDevice(
                    f"'{path}' maps a device of the host; remove it from the VM, or copy it to a VMDK"
                )
            if match[3].startswith(("vsan://", "vvol://")):
                raise NotADiskImage(f"'{path}' is on vSAN or vVols, which can't be read; export an OVA")
            if len(extents) == room:
                raise NotADiskImage(
                    f"the disk with '{path}' has more than {MAX_EXTENTS} files; clone it to a single file in "
                    "VMware"
                )
            # A file with an embedded descriptor is its own extent, even after a change of its name.
            file = path if is_embedded else files.resolve(path, match[3])
            extents.append(
                Extent(int(match[1]), "FLAT" if type == "VMFS" else type, file, int(match[4] or 0))
            )
        elif line and not line.startswith("#"):
            raise NotADiskImage(
                f"'{path}' has a line that Kvorum can't read: {line[:80]!r}; clone the disk in VMware"
            )
    if not extents or (is_embedded and [extent.type for extent in extents] != ["SPARSE"]):
        raise NotADiskImage(f"'{path}' does not say where its data is; repair it in VMware")
    return values, extents


def _without_remnant(lines: list[str]) -> list[str]:
    """qemu-img rewrites a descriptor in place. If its new CID is shorter, the old text's end stays behind."""
    filled = [line for line in lines if line]
    if len(filled) > 1 and filled[-2].startswith("ddb.") and filled[-2].endswith(filled[-1]):
        return filled[:-1]
    return filled


def _checked(extent: Extent, head: Head) -> Extent:
    """Returns an extent with its file's size. QEMU would silently read zeroes beyond the end of a file."""
    if extent.type == "FLAT":
        needed = (extent.offset + extent.sectors) * SECTOR
    elif extent.type in _MAGIC and head.data.startswith(_MAGIC[extent.type]):
        needed = SECTOR
    else:
        raise NotADiskImage(
            f"'{extent.path}' is not in a known format ({extent.type}); clone the disk in VMware"
        )
    if head.size < needed:
        raise NotADiskImage(f"'{extent.path}' has only {head.size} of {needed} bytes; copy the file again")
    # QEMU takes the size from a sparse file's header. If that is 0, it follows the file's own descriptor.
    if not extent.sectors or (
        extent.type == "SPARSE" and int.from_bytes(head.data[12:20], "little") != extent.sectors
    ):
        raise NotADiskImage(f"'{extent.path}' does not have the size in its descriptor; repair it in VMware")
    return replace(extent, file_bytes=head.size)


def render(layer: tuple[Extent, ...], places: Mapping[str, str]) -> str:
    """Returns a descriptor for QEMU. ``places`` says where QEMU can open each file."""
    extents = ""
    for each in layer:
        offset = f" {each.offset}" if each.type == "FLAT" else ""
        extents += f'RW {each.sectors} {each.type} "{places[each.path]}"{offset}\n'
    return f'# Disk DescriptorFile\nversion=1\nCID=1\nparentCID=1\ncreateType="vmfs"\n{extents}'
