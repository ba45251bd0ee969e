"""Tells how much memory this node has for guests.

Linux counts ZFS's cache as used, although ZFS gives it back on demand, down to its minimum (zfs(4)).
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

from kvorum.core.small_files import text_in

_KERNEL = re.compile(r"^(MemTotal|MemAvailable|MemFree|SwapFree): +(\d+)", re.MULTILINE)
_ZFS = re.compile(r"^(size|c_min) +\d+ +(\d+)$", re.MULTILINE)


class Memory(NamedTuple):
    """A node's memory, in bytes."""

    total: int
    available: int
    """What a guest can get without swapping, including the caches that would shrink for it."""
    untouched: int
    """What not even a cache holds."""
    free_swap: int
    zfs_cache: int | None

    @property
    def used(self) -> int:
        """What is not available."""
        return self.total - self.available


def read(root: Path = Path("/")) -> Memory:
    """Returns the present figures. They are 0 if the kernel does not tell them."""
    kernel = {name: int(kib) << 10 for name, kib in _KERNEL.findall(text_in(root / "proc/meminfo"))}
    zfs = {name: int(size) for name, size in _ZFS.findall(text_in(root / "proc/spl/kstat/zfs/arcstats"))}
    total, shrinkable = kernel.get("MemTotal", 0), max(zfs.get("size", 0) - zfs.get("c_min", 0), 0)
    available = min(kernel.get("MemAvailable", 0) + shrinkable, total)
    return Memory(total, available, kernel.get("MemFree", 0), kernel.get("SwapFree", 0), zfs.get("size"))


def could_give(size_bytes: int) -> bool:
    """Returns whether one process can map this much. Linux refuses more than all memory and swap together."""
    kernel = dict(re.findall(r"^(MemTotal|SwapTotal): +(\d+)", text_in(Path("/proc/meminfo")), re.MULTILINE))
    overcommits = text_in(Path("/proc/sys/vm/overcommit_memory")).strip() == "1"
    return overcommits or not kernel or size_bytes <= sum(map(int, kernel.values())) << 10


def available() -> int:
    """Returns the bytes that a guest can get now."""
    return read().available
