"""Splits disks into the pieces in which incremental backups store them. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from kvorum.storage.blocks.nbd import Extent

PIECE_BYTES = 4 << 20
SCRUB_CYCLE = 32
"""The number of backups after which every unchanged piece has been read and verified once."""


def piece_count(size: int) -> int:
    """Returns the number of pieces of a disk. The last piece may be short."""
    return -(-size // PIECE_BYTES)


def piece_size(size: int, number: int) -> int:
    """Returns the size of one piece of a disk of ``size`` bytes."""
    return min(PIECE_BYTES, size - number * PIECE_BYTES)


def data_bytes(size: int, has_data: Callable[[int], bool]) -> int:
    """Returns the size of those pieces of a disk for whose numbers ``has_data`` is true."""
    return sum(piece_size(size, number) for number in range(piece_count(size)) if has_data(number))


def overlapped_pieces(extents: Iterable[Extent], size: int) -> bytearray:
    """Returns a flag for each piece of a disk: 1 if the piece overlaps an extent with data, else 0."""
    flags = bytearray(piece_count(size))
    for extent in extents:
        if extent.data:
            first, end = extent.offset // PIECE_BYTES, piece_count(extent.offset + extent.length)
            flags[first:end] = b"\1" * (end - first)
    return flags


def due_pieces(changed: bytearray, generation: int) -> bytearray:
    """Returns a flag for each piece that a guest's backup number ``generation`` takes from the disk.

    These are the ``changed`` pieces, and 1/32 of the others in turn. So a write that tracking has missed is
    not missing for ever, and a piece that was damaged in the backup storage is noticed.
    """
    due = changed.copy()
    for number in range(generation % SCRUB_CYCLE, len(due), SCRUB_CYCLE):
        due[number] = 1
    return due
