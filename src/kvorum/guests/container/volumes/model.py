"""Defines mounted volumes and their record, and decides how a volume is mounted. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import msgspec

from kvorum.core.ids import VolumeId
from kvorum.guests.model.container_config import DEFAULT_ID_MAP, IdMap, Mount
from kvorum.storage import StorageKind
from kvorum.storage.images.protocol import protocol_of
from kvorum.storage.model import Capabilities
from kvorum.storage.roles.allocation import Allocation

_USERS = 65_536


class Way(StrEnum):
    """How the kernel reaches a volume."""

    DEVICE = "device"
    LOOP = "loop"
    NBD = "nbd"
    FUSE = "fuse"

    @property
    def is_served(self) -> bool:
        """Whether a QEMU has the volume open."""
        return self in (Way.NBD, Way.FUSE)


class Purpose(StrEnum):
    """Why a container's volumes are attached."""

    RUN = "run"
    TASK = "task"
    """A task works on the stopped container. The volumes are released if the daemon dies."""
    ADMIN = "admin"
    """An administrator has run ``pct mount``. The volumes stay until ``pct unmount``."""


@dataclass(frozen=True, slots=True)
class Mounted:
    """A container's volume, mounted on the node."""

    key: str
    volume: VolumeId
    path: Path
    target: str
    """The path inside the container."""
    shifted: bool
    """Whether the owners are stored as the node sees them, as on Proxmox VE's volumes.

    Otherwise they are stored as the container sees them, and an unprivileged one needs an id-mapped mount.
    """
    read_only: bool
    served: bool


@dataclass(frozen=True, slots=True)
class Tree:
    """A stopped container's root volume, with its other volumes mounted inside."""

    root: Path
    volumes: Mapping[str, Mounted]


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """One volume in a ``Record``."""

    key: str
    volume: str
    target: str
    way: Way
    format: str
    is_file: bool
    """Whether the volume is a file or a device of this node, and not an image in Ceph."""
    read_only: bool = False
    shifted: bool = False
    device: str = ""
    """The block device with the file system, once it exists."""
    sequence: int = 0
    """A loop device's ``diskseq``, which changes when the device lets go of its file."""
    helper: tuple[int, int] = (0, 0)
    """The pid and the start time of nbdfuse."""

    @property
    def lack_of_room(self) -> str:
        """A clause that says that a write to this volume waits for space."""
        return f"no space left at {self.key} ('{self.volume}')"


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """What a container has attached. A later version reads it after an upgrade, so fields never change."""

    vmid: int
    purpose: Purpose
    nonce: str = ""
    """Sets the names of the NBD devices apart from those of an earlier run, which may still be open."""
    entries: tuple[Entry, ...] = ()
    server: tuple[int, int] = (0, 0)
    """The pid and the start time of QEMU."""
    relay: tuple[int, int] = (0, 0)
    """The same for the relay. Only a running container and nbdfuse have one."""
    lost: str = ""
    """Why the served volumes no longer work."""


def way_for(capabilities: Capabilities, path: Path, format: str, purpose: Purpose, *, has_nbd: bool) -> Way:
    """Returns the way to a volume.

    QEMU serves every volume of a running container, because only then can a write wait for space. For a
    stopped one, QEMU serves what the kernel can't read, and what needs its locks on a shared storage.
    """
    protocol = protocol_of(path)
    if purpose is Purpose.RUN or format != "raw" or protocol == "rbd" or capabilities.shared:
        return Way.NBD if has_nbd else Way.FUSE
    return Way.LOOP if protocol == "file" else Way.DEVICE


def new_format(kind: StorageKind, wanted: str | None = None) -> str:
    """Returns the format of a container's new volume. Raises ``StorageError`` if it can't have one."""
    chosen = Allocation.of(kind).check_new(wanted, "rootdir")
    return "raw" if chosen == "vmdk" else chosen


def mount_options(mount: Mount, purpose: Purpose) -> str:
    """Returns the options for ``mount -t ext4``.

    After an error, ext4 writes no more, so that a full or failing storage damages nothing. A stopped
    container's programs and device nodes give nobody on the node any rights.
    """
    if purpose is Purpose.RUN:
        own = (*mount.options, *(["ro"] if mount.read_only else []))
    else:
        own = ("nodev", "nosuid")
    return ",".join(("errors=remount-ro", "data_err=abort", *own))


def is_shifted(owner: int, id_map: IdMap) -> bool:
    """Returns whether a volume whose root folder has this owner stores the ids of the node."""
    first = id_map.outside("u", 0) or DEFAULT_ID_MAP.outside("u", 0) or 0
    return first <= owner < first + _USERS


def can_reconnect(entries: tuple[Entry, ...], status: int | None) -> bool:
    """Returns whether a new QEMU may take over from one that has ended with ``status`` (``None``: unknown).

    A killed QEMU loses acknowledged writes to qcow2 and Ceph, and a later ``fsync`` would still succeed.
    """
    served = [entry for entry in entries if entry.way.is_served]
    is_complete = status == 0 or all(entry.format == "raw" and entry.is_file for entry in served)
    return is_complete and all(entry.way is Way.NBD for entry in served)
