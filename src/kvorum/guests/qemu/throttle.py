"""Converts a disk's I/O limits to the arguments of ``block_set_io_throttle``. Does no I/O."""

from __future__ import annotations

from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.devices import THROTTLES

_MEGABYTE = 1 << 20
_REQUIRED_LIMITS = ("bps", "bps_rd", "bps_wr", "iops", "iops_rd", "iops_wr")


def limits(disk: Disk) -> dict[str, int]:
    """Returns a disk's I/O limits, keyed by the argument names of ``block_set_io_throttle``.

    Limits and bursts are in bytes/s or operations/s, and burst lengths are in seconds. 0 means no limit. The
    disk's ``mbps`` options are in MiB/s, and are converted to bytes/s.
    """
    arguments = dict.fromkeys(_REQUIRED_LIMITS, 0)
    for name in THROTTLES & disk.options.keys():
        value = float(disk.options[name])
        if name.endswith(("_rd_length", "_wr_length")):  # an alias
            name = name.replace("_length", "_max_length")
        if name.startswith("mbps"):
            arguments[f"bps{name.removeprefix('mbps')}"] = int(value * _MEGABYTE)
        elif value or name in _REQUIRED_LIMITS:
            arguments[name] = int(value)
    return arguments


def limited(disk: Disk) -> bool:
    """Returns whether the disk has any I/O limit."""
    return any(limits(disk).values())
