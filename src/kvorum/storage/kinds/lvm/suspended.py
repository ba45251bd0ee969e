"""Resumes the disks that a killed command of LVM has left suspended.

To change an active volume, LVM loads the new table as the inactive one, suspends the device, commits the
metadata, and resumes. Resuming makes the inactive table live (dmsetup(8)). Without the commit, that table
maps extents that another node may hand out. So it is dropped first. The old table is right in either case,
because Kvorum never shrinks or moves a volume.
"""

from __future__ import annotations

from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs

_DEADLINE_S = 30.0
_OWN = ("vm--", "base--", "kvorum--")


def resume(group: str) -> list[str]:
    """Put the group's disks back on their live tables, and return what failed. This blocks."""
    prefixes = tuple(f"{group.replace('-', '--')}-{start}" for start in _OWN)
    try:
        listing = _dmsetup("info", "--columns", "--noheadings", "--separator", ":", "-o", "name,attr")
    except StorageError as error:
        return [str(error)]
    devices = [line.rpartition(":")[::2] for line in listing.split() if line.startswith(prefixes)]
    failures = []
    # The layers below a volume have its name with a suffix, and go first.
    for name, state in sorted(devices, key=lambda device: -len(device[0])):
        try:
            if "L" in state and "I" in state:
                _dmsetup("clear", name)
            if "L" in state and "s" in state:
                _dmsetup("resume", "--noudevsync", name)  # udev may be waiting for a suspended device
        except StorageError as error:
            failures.append(f"{name}: {error}")
    return failures


def _dmsetup(*arguments: str) -> str:
    return programs.run(["dmsetup", *arguments], _DEADLINE_S)
