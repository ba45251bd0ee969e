"""Defines the file of a write-intent log, which lists the extents of a disk that QEMU may have written to.

The file is a qcow2 image whose data goes nowhere. QEMU enters a new L2 table in the L1 table synchronously,
before it completes the write that needs the table. So each L1 entry is a durable bit for one extent.

After the L1 table, one byte for each extent says that the daemon has logged it in advance.

The functions block on the disk, and raise ``OSError``.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Set
from pathlib import Path
from typing import IO, NamedTuple

from kvorum.blocks.block_set import BlockSet
from kvorum.blocks.empty_images import EXTERNAL_DATA, Layout, size_in
from kvorum.core import durable

CLUSTER_BYTES = 8 << 10
EXTENT_BYTES = CLUSTER_BYTES**2 // 8
MAX_DISK_BYTES = 32 << 40
"""QEMU limits an L1 table to 32 MiB."""
CAPACITY = 4096
"""For so many extents, the file has reserved space. QEMU may have given up a fuller log without a trace."""
_STREAM_EXTENTS, _AHEAD_EXTENTS = 3, 64


class Entries(NamedTuple):
    """The numbers of the extents in a log."""

    layout: Layout
    written: frozenset[int]
    ahead: frozenset[int]

    @property
    def used_bytes(self) -> int:
        """The offset in the file at which QEMU puts its next L2 table."""
        return _end(self.layout, len(self.written))


def _end(layout: Layout, tables: int) -> int:
    return layout.own_offset + layout.rounded(layout.l1_entries) + tables * CLUSTER_BYTES


def blocks_of(extents: Iterable[int]) -> BlockSet:
    """Returns the blocks of some extents. Does no I/O."""
    return BlockSet.of((number * EXTENT_BYTES, EXTENT_BYTES) for number in extents)


def create(path: Path, size_bytes: int) -> None:
    """Make an empty log for a disk, durably."""
    layout = Layout(size_bytes, CLUSTER_BYTES)
    durable.write(path, layout.image(bytes(layout.l1_entries), EXTERNAL_DATA))
    with path.open("r+b") as file:
        os.posix_fallocate(file.fileno(), 0, _end(layout, min(CAPACITY, layout.l1_entries) + 2))


def read(path: Path) -> Entries:
    """Returns a log's entries. Also raises ``ValueError`` for a damaged one."""
    with path.open("rb") as file:
        layout = Layout(min(size_in(file.read(512)), MAX_DISK_BYTES), CLUSTER_BYTES)
        written = _nonzero(file, layout.l1_offset, layout.l1_entries, 8)
        return Entries(layout, written, _nonzero(file, layout.own_offset, layout.l1_entries, 1))


def _nonzero(file: IO[bytes], offset: int, count: int, width: int) -> frozenset[int]:
    if len(data := os.pread(file.fileno(), count * width, offset)) != count * width:
        raise ValueError("it is cut short")
    return frozenset(found.start() for found in re.finditer(rb"[^\0]", data[::width]))  # an entry's first bit


def recover(paths: Collection[Path]) -> BlockSet | None:
    """Returns the blocks in some logs, or ``None`` if one can't be trusted. Raises nothing."""
    try:
        logs = [read(path) for path in paths]
    except (OSError, ValueError):
        return None
    if any(len(each.written) >= CAPACITY for each in logs):
        return None
    return blocks_of(number for each in logs for number in each.written | each.ahead)


def log_ahead(path: Path, layout: Layout, extents: Iterable[int]) -> None:
    """Enter extents, and make the whole log durable."""
    with path.open("r+b") as file:
        for number in extents:
            os.pwrite(file.fileno(), b"\1", layout.own_offset + number)
        os.fdatasync(file.fileno())


def likely_next(logged: Set[int], new: Iterable[int], count: int) -> set[int]:
    """Returns the extents after each long run that a ``new`` extent has prolonged. Does no I/O.

    These are four times the run, but at most 512 MiB, or an eighth of a longer run such as a trim makes.
    """
    ahead, end = set[int](), 0
    for number in sorted(new):
        if number < end:
            continue
        start = end = number
        while start - 1 in logged:
            start -= 1
        while end in logged:
            end += 1
        if (length := number + 1 - start) >= _STREAM_EXTENTS or end - start >= _STREAM_EXTENTS:
            window = max(min(4 * (end - start), _AHEAD_EXTENTS), length // 8)
            ahead.update(range(end, min(count, number + 1 + window)))
    return ahead - logged
