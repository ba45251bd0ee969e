"""Tests that verifications and long runs leave a guest's protection alone."""

from __future__ import annotations

import threading

import pytest
from replica_bytes import MIB, content, pattern, record, start, write
from sync_world import running_world
from three_nodes import ThreeNodes, until

from kvorum.guests.operations.rate import RateLimiter
from kvorum.replication.jobs import runner
from kvorum.replication.transfer import progress
from kvorum.replication.transfer.comparison import Comparison
from kvorum.replication.transfer.source import Sender
from kvorum.storage.blocks import copier

VERIFY = "/kvorum/nodes/n1/replication/100-0/verify"


async def test_a_guest_that_writes_stays_in_sync_while_it_is_verified(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        await world.start()
        session, step, found = world.session, Comparison.step, list[bool]()

        async def after_a_write(self: Comparison) -> int:
            await write(world.cluster, 7, 8.5, 0.25)  # behind the slots that the guest checks
            size = await step(self)
            found.append(bool(self.found))
            return size

        with monkeypatch.context() as patch:
            patch.setattr(Comparison, "step", after_a_write)
            task = await world.cluster.run("POST", VERIFY)
        assert any(found) and task.status == "OK" and "scsi0: no damage" in task.log
        assert world.session == session != ""

        with world.cluster.image("n1", world.cluster.config(100).disks["scsi1"].volume).open("r+b") as disk:
            disk.seek(9 * MIB - 512)
            disk.write(b"another tool")
        assert "scsi1: 0.06 MiB of the replica differed" in (await world.cluster.run("POST", VERIFY)).log
        await world.in_sync(after=session)
        await world.assert_equal_disks()


async def test_a_first_copy_makes_way_for_another_job_of_its_guest(three_nodes: ThreeNodes) -> None:
    cluster, has_begun, may_end = three_nodes, threading.Event(), threading.Event()
    await start(cluster)
    await write(cluster, 1, 0, 8)
    job = {"type": "local", "schedule": "2099-1-1"}
    await cluster.call("POST", "/cluster/replication", job | {"id": "100-1", "target": "n3"})
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-1/run")
    thread = threading.local()

    def wait(limiter: RateLimiter, size: int) -> None:
        (may_end if hasattr(thread, "has_sent") else has_begun).wait()
        thread.has_sent = True

    cluster.patch.setattr(RateLimiter, "wait", wait)
    cluster.patch.setattr(copier, "FLUSH_S", 0.0)
    cluster.patch.setattr(progress, "DRAFT_S", 0.02)
    cluster.patch.setattr(progress, "_FIRST_ESTIMATE_S", 0.0)
    cluster.patch.setattr(runner, "SHARE_S", 0.0)
    sender = cluster["n1"].service(Sender)
    try:
        await cluster.call("POST", "/cluster/replication", job | {"id": "100-0", "target": "n2"})
        await until(lambda: sender.progress["100-0"].to_send and record(cluster).draft)
        has_begun.set()
        await until(lambda: sender.progress["100-0"].sent)
        status = await cluster.call("GET", "/nodes/n1/replication/100-0/status")
        assert status["phase"] == "sending" and status["remaining"]
        await cluster.run("POST", "/kvorum/nodes/n1/replication/100-1/run")
        assert not record(cluster).points
    finally:
        has_begun.set()
        may_end.set()
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/run")
    assert await content(cluster) == pattern(*[1] * 8)
