"""Copies ranges of a guest's disks, each disk in a thread of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from kvorum.guests.operations.point_in_time import Extent, PointDisk
from kvorum.guests.operations.rate import RateLimiter
from kvorum.storage.blocks import copier
from kvorum.storage.blocks.copier import Export, Progress

MAX_THREADS = 8
"""The maximum number of threads for all disks of a guest."""


def release_rest(disks: Mapping[str, PointDisk], extents: Mapping[str, Sequence[Extent]]) -> None:
    """Tell QEMU that only the data of these sorted ranges will be read. Blocks, and raises ``NbdError``.

    A guest's write to any other block then no longer saves the old data first, and reading that block fails.
    """
    for key, disk in disks.items():
        with disk.open() as client:
            start = 0
            for each in extents[key]:
                if each.data:
                    client.forget(start, each.offset - start)
                    start = each.offset + each.length
            client.forget(start, client.size - start)


async def copy(
    disks: Mapping[str, PointDisk],
    target: Path,
    extents: Mapping[str, Sequence[Extent]],
    limiter: RateLimiter,
    synced: Collection[str] = (),
    fresh: Collection[str] = (),
    follow: Callable[[str, Progress], None] = lambda key, progress: None,
    trimmed: Collection[str] = (),
) -> int:
    """Copy ranges of disks to the NBD server at the socket ``target``. Returns the number of bytes sent.

    Each disk is written to the export that is named after the disk's key, such as ``scsi0``, and is then
    flushed. The disks in ``synced`` are not flushed, because the target node flushes them itself. The
    copies of the disks in ``fresh`` are empty. ``follow`` gets the progress of each disk. For the disks in
    ``trimmed``, see ``trim_first`` of ``copy_ranges``.
    """
    threads, loop = ThreadPoolExecutor(MAX_THREADS, "replication"), asyncio.get_running_loop()
    copies, progress = [], {key: Progress() for key in disks if extents[key]}
    try:
        for key, each in progress.items():
            follow(key, each)
            source = Export(disks[key].socket, disks[key].export, disks[key].by_blocks)
            work = partial(
                copier.copy_ranges, is_empty=key in fresh, flush=key not in synced, trim_first=key in trimmed
            )
            arguments = source, Export(target, key), extents[key], limiter.wait, each
            copies.append(loop.run_in_executor(threads, work, *arguments))
        await asyncio.gather(*copies)
        return sum(each.sent_bytes for each in progress.values())
    finally:
        for each in progress.values():
            each.stop.set()
        threads.shutdown(wait=False, cancel_futures=True)
