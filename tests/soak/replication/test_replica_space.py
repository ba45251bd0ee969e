"""Tests that replication leaves a reserve on the target's storage."""

from __future__ import annotations

import threading

import pytest
from replica_bytes import MIB, content, image, pattern, start, write
from small_storage import Target
from three_nodes import DEADLINE_S, TaskFailed, ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.guests.operations.rate import RateLimiter
from kvorum.storage.statistics import read_records

JOB = {"id": "100-0", "type": "local", "target": "n2", "schedule": "2099-1-1"}


async def test_a_run_that_does_not_fit_sends_nothing(three_nodes: ThreeNodes) -> None:
    cluster, target, warnings = three_nodes, Target(three_nodes, room_mib=8), list[str]()
    await start(cluster, size_mib=32)
    await write(cluster, 1, 0, 4)
    await until(lambda: read_records(cluster["n1"].store)["n2"][0].maxdisk == 100 * MIB)
    await cluster["n1"].answer(
        Identity("root@pam"), "POST", "/cluster/replication", JOB, DEADLINE_S, warnings
    )
    assert "will not fit: storage 'local' on node 'n2' has 8.0 MiB free, but 4." in "".join(warnings)
    with pytest.raises(TaskFailed, match=r"storage 'local' on node 'n2' has 7\.\d MiB free, but 4.0 MiB are"):
        await cluster.run_replication(100)
    assert cluster["n2"].images() == []

    target.room = 12 * MIB
    await cluster.run_replication(100)
    await write(cluster, 2, 0, 8)
    with pytest.raises(TaskFailed, match=r"8.0 MiB are needed, and 5.0 MiB must stay free"):
        await cluster.run_replication(100)
    assert await content(cluster) == pattern(1, 1, 1, 1, size_mib=32)

    await write(cluster, 0, 1, 31)
    await cluster.run_replication(100)  # zeroes need no space
    assert await content(cluster) == pattern(2, size_mib=32)


@pytest.mark.parametrize("is_first", [True, False])
async def test_a_storage_that_fills_during_a_run_gets_its_space_back(
    three_nodes: ThreeNodes, is_first: bool
) -> None:
    cluster, target, may_send = three_nodes, Target(three_nodes, room_mib=50), threading.Event()
    await start(cluster)
    if not is_first:
        await write(cluster, 1, 0)
        await cluster.replicate(100, "n2")
        await image(cluster)
    await write(cluster, 2, 0, 8)
    before = target.used()

    def wait(limiter: RateLimiter, size: int) -> None:
        if target.used() > before + 2 * MIB:
            target.room = 0  # something else has filled the storage
            may_send.wait()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvorum.storage.blocks.copier.FLUSH_S", 0.0)
        patch.setattr(RateLimiter, "wait", wait)
        if is_first:
            await cluster.call("POST", "/cluster/replication", JOB)
        try:
            with pytest.raises(TaskFailed, match=r"storage 'local' on node 'n2' has 0\.0 MiB free"):
                await cluster.run_replication(100)
        finally:
            may_send.set()
    await until(lambda: target.used() < before + MIB)
    target.room = 50 * MIB
    await cluster.run_replication(100)
    assert await content(cluster) == pattern(*[2] * 8)


@pytest.mark.parametrize("way", ["migration", "failover"])
async def test_an_old_raw_disk_is_copied_for_the_replica_only_if_it_fits(
    three_nodes: ThreeNodes, way: str
) -> None:
    cluster, target = three_nodes, Target(three_nodes, room_mib=100, node="n1")
    await cluster.create(100, scsi0=f"local:{16 / 1024},format=raw", start=1)
    await write(cluster, 1, 0, 8)
    await cluster.run("POST", "/nodes/n1/qemu/100/status/stop")
    await cluster.replicate(100, "n2")
    target.room, old = 16 * MIB, cluster["n1"].images()
    if way == "migration":
        task = await cluster.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2"})
        assert "MiB are needed" in task.log
    else:
        await cluster["n1"].kill()
        await cluster.take_over("n2")
        await cluster["n1"].boot()
        with pytest.raises(TaskFailed, match="MiB are needed"):
            await cluster.run_replication(100)
    assert cluster.node_of(100) == "n2" and cluster["n1"].images() == old
