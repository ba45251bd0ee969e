"""Tells whether a local block device was written. All functions block, and raise ``StorageError``.

A stamp has two parts. The *facts* are what the storage keeps on disk, such as the volume's UUID and its
allocated size. The kernel's count of written sectors also shows an overwrite, but it begins at 0 whenever the
device appears. So an overwrite goes unnoticed if the device has vanished since then, as in a reboot.
"""

from __future__ import annotations

import os
from pathlib import Path

from kvorum.storage.errors import StorageError

DEVICES = Path("/sys/dev/block")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_WRITTEN, _DISCARDED = 6, 13
"""The columns of ``stat`` that count sectors (Linux, Documentation/block/stat.rst)."""


def sync(device: Path) -> None:
    """Write out what the kernel has cached for a device."""
    try:
        with device.open("rb", buffering=0) as file:
            os.fsync(file.fileno())
    except OSError as error:
        raise StorageError(f"could not sync '{device}': {error.strerror}") from error


def take(device: Path, facts: str) -> str:
    """Returns the stamp of a synced device, or "" if the kernel does not count its writes."""
    if attribute(device, "queue/iostats") == "0":
        return ""
    counts = attribute(device, "stat").split()
    appearance = f"{BOOT_ID.read_text().strip()}:{attribute(device, 'diskseq')}"
    return f"{facts}|{appearance}|{int(counts[_WRITTEN]) + int(counts[_DISCARDED])}"


def shows_no_write(earlier: str, now: str) -> bool:
    """Returns whether two stamps are of one volume, and show no write between them. Does no I/O."""
    match earlier.split("|"), now.split("|"):
        case [old_facts, old_appearance, old_sectors], [facts, appearance, sectors]:
            return facts == old_facts and sectors == (old_sectors if appearance == old_appearance else "0")
    return False


def attribute(device: Path, name: str) -> str:
    """Returns one of a device's files in sysfs."""
    try:
        number = device.stat().st_rdev
        return (DEVICES / f"{os.major(number)}:{os.minor(number)}" / name).read_text().strip()
    except OSError as error:
        raise StorageError(f"could not examine '{device}': {error.strerror}") from error
