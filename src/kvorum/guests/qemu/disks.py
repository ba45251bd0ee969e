"""Defines the block nodes through which QEMU opens a guest's disks. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.devices import BUSES
from kvorum.storage.images.image_locks import Lock
from kvorum.storage.images.protocol import has_file, protocol_options

_CACHE = {  # -drive cache= in QEMU's manual: (write-back for the guest, O_DIRECT, ignore flushes)
    "none": (True, True, False),
    "writethrough": (False, False, False),
    "writeback": (True, False, False),
    "unsafe": (True, False, True),
    "directsync": (False, True, False),
}
_FAMILIES = (*BUSES, "efidisk", "tpmstate", "unused", "rootfs", "mp")


@dataclass(frozen=True, slots=True)
class Drive:
    """The file, block device or image in Ceph that holds a disk's data."""

    path: str
    format: str
    direct_io: bool = True
    """Whether the file supports O_DIRECT."""
    backing: Drive | None = None
    """The base image, if the disk is a linked clone.

    QEMU is told the base explicitly, so that it never trusts the path in the image's header.
    """
    pass_fd: bool = False
    """Whether the daemon opens the file and passes the descriptor to QEMU (``descriptors.py``)."""
    size_bytes: int = 0
    """The size to which QEMU limits a raw volume; 0 if the guest sees the whole volume."""
    locking: bool = True
    """Whether QEMU uses its own image locks."""
    lock: Lock | None = None
    """The lock of a writable disk on a file server (``locks.py``)."""
    server_pid: int = 0
    """The process that serves the file, if there is one. It must live as long as the guest."""
    waits: bool = True
    """See ``Capabilities.waits``."""


def node_name(disk: str) -> str:
    """Returns the name that a disk's block node has when QEMU starts, such as ``drive-scsi0``."""
    return f"drive-{disk}"


def fd_set(key: str, *, moved: bool = False) -> int:
    """Returns the id of the fd set (``-add-fd``) for a drive's file. Ids below 1000 are for USB devices.

    During a move, a drive has two files. ``moved`` selects the set of its second block node.
    """
    family = key.rstrip("0123456789")
    return 1000 * (1 + _FAMILIES.index(family)) + int(key[len(family) :] or 0) + (250 if moved else 0)


def lock_fd_set(key: str, *, moved: bool = False) -> int:
    """Returns the id of the fd set that holds a drive's lock on a file server."""
    return fd_set(key, moved=moved) + 500


def is_read_only(disk: Disk) -> bool:
    """Returns whether the guest can only read the drive."""
    return disk.is_cdrom or disk.flag("ro")


def writable_volumes(disks: Iterable[Disk]) -> dict[str, list[VolumeId]]:
    """Returns the volumes to which a guest with these drives can write, by storage."""
    by_storage: dict[str, list[VolumeId]] = {}
    for volume in dict.fromkeys(disk.volume for disk in disks if not is_read_only(disk)):
        if volume is not None:
            by_storage.setdefault(volume.storage, []).append(volume)
    return by_storage


def writes_back(disk: Disk) -> bool:
    """Returns whether a write may complete before it is durable, so that the guest has to flush."""
    return _CACHE[disk.options.get("cache", "none")][0]


def uses_page_cache(disk: Disk) -> bool:
    """Returns whether a disk's writes pass the host's cache."""
    return not _CACHE[disk.options.get("cache", "none")][1]


def ignores_flushes(disk: Disk) -> bool:
    """Returns whether flushed writes may stay in the host's cache."""
    return _CACHE[disk.options.get("cache", "none")][2]


def bypasses_host_cache(disk: Disk, drive: Drive) -> bool:
    """Returns whether QEMU bypasses the host's cache (O_DIRECT)."""
    return _CACHE[disk.options.get("cache", "none")][1] and drive.direct_io


def blockdev(key: str, disk: Disk, drive: Drive) -> dict[str, object]:
    """Returns the definition of a disk's block node. A writable disk is opened through the module ``fua``."""
    direct, no_flush = bypasses_host_cache(disk, drive), ignores_flushes(disk)
    read_only = is_read_only(disk)
    cache = {"direct": direct, "no-flush": no_flush}
    discard = "unmap" if disk.options.get("discard") == "on" else "ignore"
    aio = disk.options.get("aio", "native" if direct else "threads")
    protocol: dict[str, object] = {
        "driver": (place := protocol_options(drive.path)).pop("driver"),
        "node-name": f"file-{key}",
        **place,
        **({"filename": f"/dev/fdset/{fd_set(key)}"} if drive.pass_fd else {}),
        **({"aio": aio if direct or aio != "native" else "threads"} if has_file(drive.path) else {}),
        "cache": cache,
        "discard": discard,
        "read-only": read_only,
    }
    if not drive.locking:
        protocol["locking"] = "off"
    node: dict[str, object] = {
        "driver": drive.format,
        "node-name": node_name(key),
        "file": protocol,
        "cache": cache,
        "discard": discard,
        "read-only": read_only,
    }
    if drive.size_bytes:
        node["size"] = drive.size_bytes
    if drive.backing is not None:
        node["backing"] = _base(drive.backing)
    if not read_only and disk.flag("detect_zeroes", True):
        node["detect-zeroes"] = "unmap" if discard == "unmap" else "on"
    return node


def _base(drive: Drive) -> dict[str, object]:
    """Returns the definition of the read-only block node for a linked clone's base image.

    Several clones read the same base image, so this block node uses the host's page cache.
    """
    file = {**protocol_options(drive.path), "read-only": True}
    return {"driver": drive.format, "file": file, "read-only": True}
