"""Tests the limit on runs that read large disks in full."""

from __future__ import annotations

import asyncio

from kvorum.core.recovery import DaemonLog
from kvorum.replication.transfer.places import LARGE_BYTES, PLACES, Places


async def test_only_a_large_run_waits_for_a_place() -> None:
    places, may_end = Places(), asyncio.Event()

    async def run(job: str, size: int) -> None:
        async def attempt() -> None:
            await places.take(job, size)
            await may_end.wait()

        await places.run(job, DaemonLog(), attempt)

    runs = asyncio.gather(*(run(str(n), 2 * LARGE_BYTES) for n in range(PLACES + 1)), run("small", 1))
    await asyncio.sleep(0)
    assert places.waiting == {str(PLACES)}
    may_end.set()
    await runs
