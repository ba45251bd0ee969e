"""Copies blocks to an NBD export, for replication, migration and imports.

``Writer`` keeps several writes in flight, fits their size to the link, and flushes from time to time::

    async with in_thread(partial(copy_ranges, source, target, ranges, limiter.wait)) as (work, progress):
        await work
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from kvorum.storage.blocks.nbd import Extent, NbdClient

PIECE_BYTES = 1 << 20
WRITES = 8
"""The number of writes that a ``Writer`` has in flight."""
FLUSH_S = 10.0
"""How often a long copy is flushed. After a crash, the target has all data up to then."""
FLUSH_BYTES = 256 << 20
"""The most that is written between two flushes, so that a flush meets NBD's deadline on a slow storage."""
_SMALLEST_BYTES = 64 << 10
"""The size of the writes on a slow link. A smaller write counts as this much, because it may cost a seek."""
_HOLE_BYTES = 128 << 10
"""A shorter hole is treated as data, because asking for it costs as much as reading it."""
_ZEROING_BYTES = FLUSH_BYTES // WRITES
"""The most that one request zeroes. A storage without holes must write all of it."""
_SECTOR_BYTES = 512
_ZEROES = bytes(PIECE_BYTES)
_ANSWER_S = 1.0
"""Writes get smaller if their answers take longer. So even a slow link shows progress within the deadline."""


class Export(NamedTuple):
    """A disk at an NBD server's Unix socket."""

    socket: Path
    name: str
    by_blocks: bool = False
    """As in ``NbdClient``."""

    def open(self) -> NbdClient:
        """Connect to the disk. This blocks."""
        return NbdClient(self.socket, self.name, max_writes=WRITES, by_blocks=self.by_blocks)


@dataclass
class Progress:
    """What a copy has done so far. Another thread may read the numbers, and set ``stop``."""

    position: int = 0
    """The offset up to which the copy has got."""
    flushed: int = 0
    """The ``position`` at the last flush."""
    done_bytes: int = 0
    sent_bytes: int = 0
    """Zeroes don't count."""
    has_trimmed: bool = False
    """Whether a trim was sent. Unlike a write, it would do harm if it arrived during a new attempt."""
    stop: threading.Event = field(default_factory=threading.Event)


class Writer:
    """Writes to a disk from ``Export.open``. All calls block, and raise ``NbdError``.

    Writes must not overlap unless ``flush`` is called between them.
    """

    def __init__(self, target: NbdClient, progress: Progress) -> None:
        self._target, self._progress = target, progress
        self._write_bytes = _SMALLEST_BYTES
        self._in_flight = deque[tuple[int, float]]()
        """The size and the time of each write."""
        self._unflushed_bytes, self._flushed_at = 0, time.monotonic()

    def write(self, offset: int, data: bytes | bytearray | memoryview) -> None:
        """Send data, without waiting until it has arrived."""
        rest = memoryview(data)
        while part := rest[: self._write_bytes]:
            self._target.write_behind(offset, part)
            offset, rest = offset + len(part), rest[len(part) :]
            self._in_flight.append((len(part), now := time.monotonic()))
            if len(self._in_flight) > WRITES:
                size, sent_at = self._in_flight.popleft()
                fitting = int(size * _ANSWER_S / max(now - sent_at, 1e-6))
                self._write_bytes = max(_SMALLEST_BYTES, fitting - fitting % _SMALLEST_BYTES)
        self._progress.sent_bytes += len(data)
        self._unflushed_bytes += len(data)

    def zero(self, offset: int, length: int) -> None:
        """Like ``write``, for zeroes."""
        self._target.zero_behind(offset, length)

    def advance(self, position: int) -> None:
        """End a piece of the copy, and flush if that is due."""
        self._progress.position = position
        self._unflushed_bytes += -self._unflushed_bytes % _SMALLEST_BYTES
        if self._unflushed_bytes >= FLUSH_BYTES or time.monotonic() - self._flushed_at >= FLUSH_S:
            self.flush()

    def flush(self) -> None:
        """Make all writes durable."""
        self._target.flush()
        self._progress.flushed = self._progress.position
        self._unflushed_bytes, self._flushed_at = 0, time.monotonic()


def _pieces(disk: NbdClient, whole: Extent, piece_bytes: int) -> Iterator[Extent]:
    """Yields the holes of a range, and the data between them in pieces of at most ``piece_bytes``."""

    def data_until(stop: int) -> list[Extent]:
        return [Extent(at, min(piece_bytes, stop - at), True) for at in range(start, stop, piece_bytes)]

    start, end = whole.offset, whole.offset + whole.length
    for part in disk.extents(start, end) if whole.length >= _HOLE_BYTES else ():
        if not part.data and part.length >= _HOLE_BYTES:
            yield from data_until(part.offset)
            yield part
            start = part.offset + part.length
    yield from data_until(end)


def _trim(target: NbdClient, ranges: Iterable[Extent], progress: Progress) -> None:
    """Trim the ranges that have data, and wait for the answers, because no trim may overtake a write."""
    target.read(0, _SECTOR_BYTES)  # a connection that is broken already fails before the first trim
    progress.has_trimmed = True
    for each in ranges:
        if each.data and not progress.stop.is_set():
            target.trim_behind(each.offset, each.length)
    target.finish()


def copy_ranges(
    source: Export,
    target: Export,
    ranges: Sequence[Extent],
    pace: Callable[[int], None],
    progress: Progress,
    *,
    is_empty: bool = False,
    flush: bool = True,
    trim_first: bool = False,
) -> None:
    """Copy sorted ranges of a disk, without reading their holes. Blocks, and raises ``NbdError``.

    A range without ``data`` is known to be a hole, and does not count in the progress.

    ``pace`` waits until a number of bytes may be sent. A target that ``is_empty`` gets no zeroes, which would
    fill an LVM thin pool. Without ``flush``, the last writes have arrived, but are not durable.

    ``trim_first`` is for a qcow2 image that shares its clusters with a snapshot. Each write then frees one
    cluster and allocates another, and QEMU flushes whenever it changes between the two. After the trims, it
    only allocates. An interrupted copy leaves its ranges beyond ``flushed`` with undefined content.
    """
    with source.open() as disk, target.open() as destination:
        writer = Writer(destination, progress)
        holes = {each for each in ranges if not each.data}
        found = [piece for each in ranges if each.data for piece in _pieces(disk, each, PIECE_BYTES)]
        pieces = sorted([*holes, *found])
        if trim_first:
            _trim(destination, found, progress)
        reads = disk.read_ahead([piece for piece in pieces if piece.data])
        for piece in pieces:
            if progress.stop.is_set():
                return
            if piece.data and not _ZEROES.startswith(data := next(reads)[1]):
                pace(piece.length)
                writer.write(piece.offset, data)
            elif not is_empty:
                # The target's own holes are left alone: qcow2 would allocate tables for their zeroes.
                for part in [piece] if piece.data else _pieces(destination, piece, _ZEROING_BYTES):
                    if progress.stop.is_set():
                        return
                    if part.data:
                        writer.zero(part.offset, part.length)
            progress.done_bytes += 0 if piece in holes else piece.length
            writer.advance(piece.offset + piece.length)
        if flush:
            writer.flush()
        else:
            destination.finish()


def own_thread[T](work: Callable[[], T]) -> asyncio.Future[T]:
    """Start long work in a new thread. In the event loop's small pool, it would hold up other operations."""
    thread = ThreadPoolExecutor(1, "blocks")
    try:
        return asyncio.wrap_future(thread.submit(work))
    finally:
        thread.shutdown(wait=False)


@contextlib.asynccontextmanager
async def in_thread(job: Callable[[Progress], None]) -> AsyncIterator[tuple[asyncio.Future[None], Progress]]:
    """Run a copy in a thread of its own. Leaving the block tells it to stop.

    The thread ends at the latest when the NBD servers are gone.
    """
    progress = Progress()
    work = own_thread(lambda: job(progress))
    try:
        yield work, progress
    finally:
        work.cancel()
        progress.stop.set()
