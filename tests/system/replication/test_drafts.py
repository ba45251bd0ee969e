"""Tests that a long run goes on where it was interrupted."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from driven_clock import hurry
from guests_world import World
from replication_world import MIB, Replication
from skips import require_qemu
from three_nodes import until

from kvorum.core.errors import KvorumError
from kvorum.guests.operations.rate import RateLimiter
from kvorum.replication.transfer import comparison, ranges
from kvorum.replication.transfer.comparison import Comparison
from kvorum.storage.blocks import copier
from kvorum.storage.blocks.block_set import BlockSet


@pytest.fixture
async def replication(tmp_path: Path) -> AsyncIterator[Replication]:
    require_qemu()
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    replication = Replication(world)
    await replication.setup()
    yield replication
    await replication.close()
    await world.close()


def suspects(replication: Replication, key: str) -> BlockSet | None:
    replica = replication.replicas.read("100-0")
    return BlockSet.unpack(replica.draft.suspects[key]) if replica and replica.draft else None


@pytest.mark.parametrize("is_rolled_back", [False, True])
async def test_a_comparison_goes_on_unless_the_replica_was_rolled_back(
    replication: Replication, monkeypatch: pytest.MonkeyPatch, is_rolled_back: bool
) -> None:
    await replication.source.manager.start(100)
    first, step = await replication.run(), Comparison.step
    await replication.write(2, at_mib=0)
    await replication.write(3, at_mib=3)
    await replication.points.forget(100, "replication-100-0")

    async def only_once(self: Comparison) -> int:
        await step(self)
        await until(lambda: suspects(replication, "scsi0") == BlockSet.of([(0, MIB), (3 * MIB, MIB)]))
        raise KvorumError("the network is down")

    with monkeypatch.context() as patch, pytest.raises(KvorumError, match="network is down"):
        hurry()
        patch.setattr(comparison, "MIN_STEP_BYTES", 3 * MIB)
        patch.setattr(Comparison, "step", only_once)
        await replication.run()
    hurry(1)
    await replication.write(4, at_mib=1)
    if is_rolled_back:
        await replication.receiver.serve_point("100-0", first.id)
    assert (await replication.run()).bytes == 6 * MIB
    assert replication.sender.progress["100-0"].compared == (8 if is_rolled_back else 4) * MIB
    assert [disk[:5] for disk in replication.holds()] == [[2, 4, 1, 3, 0]] * 2
    assert replication.replica().draft is None


async def test_a_first_copy_goes_on_without_a_comparison(
    replication: Replication, monkeypatch: pytest.MonkeyPatch
) -> None:
    await replication.source.manager.start(100)
    pieces = threading.Semaphore(3)
    with monkeypatch.context() as patch:
        hurry()
        patch.setattr(copier, "FLUSH_S", 0.0)
        patch.setattr(ranges, "MAX_THREADS", 1)
        patch.setattr(RateLimiter, "wait", lambda limiter, size: pieces.acquire())
        run = asyncio.create_task(replication.run())
        try:
            await until(lambda: suspects(replication, "scsi0") == BlockSet.of([(3 * MIB, MIB)]))
        finally:
            run.cancel()
            await asyncio.wait([run])
            pieces.release(10)
    hurry(1)
    await replication.write(2, at_mib=0)
    assert (await replication.run()).bytes == 6 * MIB
    assert replication.sender.progress["100-0"].compared == 0
    assert [disk[:5] for disk in replication.holds()] == [[2, 1, 1, 1, 0]] * 2
