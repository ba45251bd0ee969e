"""Compares two states of a disk, and writes their differences to a third disk. All three are NBD exports."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from kvorum.guests.operations.rate import RateLimiter
from kvorum.storage.blocks.copier import PIECE_BYTES, Export, Progress, Writer, in_thread
from kvorum.storage.blocks.nbd import Extent, NbdClient

BLOCK_BYTES = 4 << 10
"""The unit of comparison. No storage keeps smaller changes, so no more is sent than a snapshot occupies."""
_WINDOW_BYTES = 256 << 20
_ZEROES = bytes(BLOCK_BYTES)


def runs(new: bytes | bytearray, old: bytes | bytearray) -> Iterator[Extent]:
    """Yields where two equally long texts differ. ``data`` is false where ``new`` has only zeroes."""

    def kind(offset: int) -> bool | None:
        block = new[offset : offset + BLOCK_BYTES]
        return None if block == old[offset : offset + BLOCK_BYTES] else block != _ZEROES[: len(block)]

    for data, offsets in itertools.groupby(range(0, len(new) if new != old else 0, BLOCK_BYTES), kind):
        if data is not None:
            first, *rest = offsets
            yield Extent(first, min(BLOCK_BYTES * (1 + len(rest)), len(new) - first), data)


def copy(
    new: Export,
    old: Export | None,
    target: Export,
    size: int,
    changed: Iterable[tuple[int, int]] | None,
    limiter: RateLimiter,
    progress: Progress,
) -> None:
    """Turn ``target``, which has the content of ``old``, into the first ``size`` bytes of ``new``.

    A disk that is shorter, or ``None``, counts as filled with zeroes. ``changed`` has the offsets and lengths
    outside of which the disks are known to be equal, if any are known. Blocks, and raises ``NbdError``.
    """
    suspects = _pieces_of(changed or ())
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(each.open()) for each in (new, old) if each is not None]
        writer = Writer(stack.enter_context(target.open()), progress)
        for start in range(0, size, _WINDOW_BYTES):
            end = min(size, start + _WINDOW_BYTES)
            if changed is None:  # a large, thin disk would take minutes to find equal
                suspects = {at for disk in disks for at in _pieces_with_data(disk, start, end)}
            offsets = [at for at in range(start, end, PIECE_BYTES) if at in suspects]
            readers = [_read(disk, offsets, end) for disk in disks]
            for offset, after, *before in zip(offsets, *readers, strict=True):
                if progress.stop.is_set():
                    return
                for run in runs(after, before[0] if before else bytes(len(after))):
                    if run.data:
                        limiter.wait(run.length)
                        writer.write(offset + run.offset, memoryview(after)[run.offset :][: run.length])
                    else:
                        writer.zero(offset + run.offset, run.length)
                writer.advance(offset + len(after))
        writer.flush()


def copying(
    new: Export,
    old: Export | None,
    target: Export,
    size: int,
    changed: Iterable[tuple[int, int]] | None,
    limiter: RateLimiter,
) -> contextlib.AbstractAsyncContextManager[tuple[asyncio.Future[None], Progress]]:
    """Run ``copy`` with ``in_thread``."""
    return in_thread(partial(copy, new, old, target, size, changed, limiter))


def _pieces_of(ranges: Iterable[tuple[int, int]]) -> set[int]:
    """Returns the offset of each piece that one of the ranges touches."""
    return {
        piece
        for offset, length in ranges
        for piece in range(offset - offset % PIECE_BYTES, offset + length, PIECE_BYTES)
    }


def _pieces_with_data(disk: NbdClient, start: int, end: int) -> set[int]:
    extents = disk.extents(start, min(end, disk.size)) if start < min(end, disk.size) else ()
    return _pieces_of((each.offset, each.length) for each in extents if each.data)


def _read(disk: NbdClient, offsets: Sequence[int], end: int) -> Iterator[bytes | bytearray]:
    """Yields the pieces at these offsets, of which the last stops at ``end``. Holes are not read."""
    if not offsets:
        return
    last, zeroes = min(end, disk.size), bytes(PIECE_BYTES)
    with_data = _pieces_with_data(disk, offsets[0], end)
    ranges = [Extent(at, min(PIECE_BYTES, last - at), True) for at in offsets if at in with_data]
    pieces = disk.read_ahead(ranges)
    for offset in offsets:
        length = min(PIECE_BYTES, end - offset)
        data = next(pieces)[1] if offset in with_data else zeroes[:length]
        yield data if len(data) == length else data.ljust(length, b"\0")
