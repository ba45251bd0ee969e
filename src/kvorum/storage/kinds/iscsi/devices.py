"""Reads this node's iSCSI sessions and their LUNs from sysfs and from udev's database.

Nothing here contacts a target, so nothing hangs while a target is away.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.small_files import value_in

ROOT = Path("/")
_SECTOR_BYTES = 512


@dataclass(frozen=True, slots=True)
class Device:
    """One path to a LUN: the SCSI disk that a session has for it."""

    name: str
    """The kernel's name, such as ``sdb``."""
    address: str
    """The SCSI channel, target and LUN, such as ``0.0.1``."""
    wwid: str
    """The LUN's world-wide id, or "" until udev has examined the disk."""
    size_bytes: int
    is_up: bool
    awaits_multipath: bool = False
    """Whether multipath-tools has claimed the disk, or is still deciding."""
    multipath: str = ""
    """The multipath device that holds the disk, such as ``dm-3``."""


@dataclass(frozen=True, slots=True)
class Session:
    """A login to one portal of a target."""

    id: str
    is_up: bool
    devices: tuple[Device, ...]


@dataclass(frozen=True, slots=True)
class Lun:
    """A LUN with all its paths."""

    wwid: str
    paths: tuple[Device, ...]

    @property
    def name(self) -> str:
        """The name of the LUN's volume."""
        return f"{min(path.address for path in self.paths)}.scsi-{self.wwid}"

    @property
    def size_bytes(self) -> int:
        """The LUN's size. A path that was down while the LUN grew still has the old size."""
        return max(path.size_bytes for path in self.paths)

    @property
    def multipath(self) -> str:
        """The LUN's multipath device, or "" if it has none."""
        return max(path.multipath for path in self.paths)

    @property
    def usable_devices(self) -> tuple[str, ...]:
        """The devices that a guest may open. A path of a multipath device is never among them."""
        if self.multipath:
            return (self.multipath,)
        if any(path.awaits_multipath for path in self.paths):
            return ()
        return tuple(path.name for path in self.paths if path.is_up)


def luns(sessions: Iterable[Session]) -> dict[str, Lun]:
    """Returns the LUNs of these sessions, by their world-wide ids."""
    paths: dict[str, list[Device]] = {}
    for device in (device for session in sessions for device in session.devices if device.wwid):
        paths.setdefault(device.wwid, []).append(device)
    return {wwid: Lun(wwid, tuple(found)) for wwid, found in paths.items()}


def sessions(target: str) -> list[Session]:
    """Returns this node's sessions with a target."""
    found = []
    for folder in sorted((ROOT / "sys/class/iscsi_session").glob("session*")):
        if value_in(folder / "targetname").lower() == target.lower():
            is_up = value_in(folder / "state") == "LOGGED_IN"
            disks: list[Device] = []
            with contextlib.suppress(OSError):  # the session has just ended
                disks = [_device(disk, is_up) for disk in sorted(folder.glob("device/target*/*/block/sd*"))]
            found.append(Session(folder.name.removeprefix("session"), is_up, tuple(disks)))
    return found


def size_bytes(device: str) -> int:
    """Returns the size of a block device, such as ``dm-3``, or 0 if it is gone."""
    return int(value_in(ROOT / "sys/class/block" / device / "size") or 0) * _SECTOR_BYTES


def map_name(device: str) -> str:
    """Returns the name that multipath-tools has for a device such as ``dm-3``."""
    return value_in(ROOT / "sys/class/block" / device / "dm/name")


def has_multipathd() -> bool:
    """Returns whether the daemon of multipath-tools runs."""
    return (ROOT / "run/multipathd.pid").exists()


def link(wwid: str) -> Path:
    """Returns udev's link to a LUN. If the LUN has a multipath device, udev lets that device have it."""
    return ROOT / f"dev/disk/by-id/scsi-{wwid}"


def _device(disk: Path, session_is_up: bool) -> Device:
    scsi, record = disk.parent.parent, value_in(ROOT / f"run/udev/data/b{value_in(disk / 'dev')}")
    udev = dict(line[2:].partition("=")[::2] for line in record.splitlines() if line.startswith("E:"))
    holders = (each for each in disk.glob("holders/*") if value_in(each / "dm/uuid").startswith("mpath-"))
    return Device(
        name=disk.name,
        address=".".join(scsi.name.split(":")[1:]),
        wwid=udev.get("ID_SERIAL", ""),
        size_bytes=size_bytes(disk.name),
        is_up=session_is_up and value_in(scsi / "state") == "running",
        awaits_multipath=udev.get("DM_MULTIPATH_DEVICE_PATH", "0") != "0",
        multipath=next((holder.name for holder in holders), ""),
    )
