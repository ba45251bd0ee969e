"""Copies ranges of a guest's disks in several threads, so that one NBD server works while the other waits."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from kvorum.blocks import copier
from kvorum.blocks.copier import Export, Progress
from kvorum.operations.point_in_time import Extent, PointDisk
from kvorum.operations.rate import RateLimiter

THREADS = 2
"""The number of threads that copy each disk."""
MAX_THREADS = 8
"""The maximum number of threads for all disks of a guest."""


async def copy(
    disks: Mapping[str, PointDisk],
    target: Path,
    extents: Mapping[str, Sequence[Extent]],
    limiter: RateLimiter,
    synced: Collection[str] = (),
    fresh: Collection[str] = (),
    follow: Callable[[str, Sequence[Progress]], None] = lambda key, shares: None,
) -> int:
    """Copy ranges of disks to the NBD server at the socket ``target``. Returns the number of bytes sent.

    Each disk is written to the export that is named after the disk's key, such as ``scsi0``, and is then
    flushed. The disks in ``synced`` are not flushed, because the target node flushes them itself. The
    copies of the disks in ``fresh`` are empty. ``follow`` gets the progress of each disk's threads.
    """
    threads, loop = ThreadPoolExecutor(MAX_THREADS, "replication"), asyncio.get_running_loop()
    copies, progress = [], list[Progress]()
    try:
        for key, disk in disks.items():
            shares = [(share, Progress()) for share in split_among_threads(extents[key], THREADS)]
            follow(key, [each for _, each in shares])
            work = partial(
                copier.copy_ranges, Export(disk.socket, disk.export, disk.by_blocks), Export(target, key),
                is_empty=key in fresh, flush=key not in synced,
            )  # fmt: skip
            for share, each in shares:
                progress.append(each)
                copies.append(loop.run_in_executor(threads, work, share, limiter.wait, each))
        await asyncio.gather(*copies)
        return sum(each.sent_bytes for each in progress)
    finally:
        for each in progress:
            each.stop.set()
        threads.shutdown(wait=False, cancel_futures=True)


def split_among_threads(extents: Sequence[Extent], threads: int) -> list[list[Extent]]:
    """Split ranges into pieces, and return one list of pieces for each thread. Does no I/O.

    Uses at most ``threads`` threads, and fewer if there is little data.
    """
    pieces = copier.pieces(extents)
    thread_count = min(threads, -(-sum(piece.length for piece in pieces) // copier.PIECE_BYTES))
    return [pieces[first::thread_count] for first in range(thread_count)]
