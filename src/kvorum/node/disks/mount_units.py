"""Writes and reads the systemd units that mount the directories made from disks (systemd.mount(5))."""

from __future__ import annotations

from pathlib import Path
from typing import TypedDict

UNITS, ROOT = Path("/etc/systemd/system"), Path("/mnt/pve")


class Directory(TypedDict):
    """A file system that a unit mounts below /mnt/pve."""

    unitfile: str
    path: str
    device: str
    type: str
    options: str


def unit_name(name: str) -> str:
    """Returns the unit's name for a storage's name. systemd escapes its hyphens."""
    return "mnt-pve-" + name.replace("-", r"\x2d") + ".mount"


def render(name: str, uuid: str, filesystem: str) -> str:
    """Returns a unit that mounts before the guests start. A missing disk does not stop the boot."""
    return (
        f"[Unit]\nDescription=Directory {name}\nBefore=pve-guests.service\n\n"
        f"[Mount]\nWhat=/dev/disk/by-uuid/{uuid}\nWhere={ROOT / name}\nType={filesystem}\n"
        "Options=defaults,nofail\n\n[Install]\nWantedBy=multi-user.target\n"
    )


def directories(units: Path = UNITS) -> list[Directory]:
    """Returns the directories that have a unit. Blocks on the disk."""
    rows: list[Directory] = []
    for file in sorted(units.glob("mnt-pve-*.mount")):
        keys = dict(line.partition("=")[::2] for line in file.read_text(errors="replace").splitlines())
        path, device, kind, options = (keys.get(key, "") for key in ("Where", "What", "Type", "Options"))
        rows.append({"unitfile": str(file), "path": path, "device": device, "type": kind, "options": options})
    return rows


def is_taken(name: str, units: Path = UNITS, root: Path = ROOT) -> bool:
    """Returns whether a directory has this name. Blocks on the disk.

    A unit whose disk is gone does not count, because the new disk needs the dead one's name.
    """
    path, unit = root / name, str(units / unit_name(name))
    devices = [Path(row["device"]) for row in directories(units) if row["unitfile"] == unit]
    has_source = any(not device.is_relative_to("/dev/disk") or device.exists() for device in devices)
    return has_source or path.is_mount() or any(path.glob("*"))
