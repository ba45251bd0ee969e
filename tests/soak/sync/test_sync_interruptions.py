"""Tests what must not end a session, and what happens while a guest waits or is alone for long."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from typing import Any
from unittest.mock import AsyncMock

import pytest
from large_disks import at_rest
from sync_world import World, unanswered_store, world_fixture  # noqa: F401
from three_nodes import DEADLINE_S, TaskFailed, until

from kvorum.cli.output import ha as ha_output
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.vm.synchronous import graph
from kvorum.notifications.delivery import Deliveries
from kvorum.replication.records import failover
from kvorum.replication.records.reports import SyncState
from kvorum.replication.sync import problems, source
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages


async def outlook(world: World) -> str:
    return ha_output.outlook(await world.cluster.call("GET", "/kvorum/cluster/ha/outlook"), None)


async def test_a_session_outlives_restarts_and_a_damaged_disk_fails_over_to_it(world: World) -> None:
    cluster = world.cluster
    await world.start()
    await cluster.manage(100)
    session = world.session
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"cores": 2})  # a new daemon looks for unplugs
    for node in ("n1", "n2"):
        await cluster[node].restart_daemon()
        await cluster.run_replication(100)
        assert await world.in_sync() == session
    assert "Its replica is in sync, so it loses nothing." in await outlook(world)

    cluster.image("n1", VolumeId.parse(cluster.config(100).disks["scsi1"].file)).unlink()
    cluster["n1"].service(GuestManager).require_running(100).process.signal(signal.SIGKILL)
    record = await until(lambda: failover.read(cluster.store, 100))  # n1 runs, and soon clears it away
    await world.witness.sees_writes("n2")
    assert record.damaged and record.lost_s == 0


@pytest.mark.parametrize("step", ["complete", "clean_up"])
async def test_a_session_outlives_a_run_that_leaves_snapshots_behind(
    world: World, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    cluster = world.cluster
    await world.start()
    session, receiver = world.session, cluster["n2"].service(Receiver)
    with monkeypatch.context() as patch, contextlib.suppress(TaskFailed):
        patch.setattr(receiver.replicas, step, failure := AsyncMock(side_effect=KvorumError("interrupted")))
        await cluster.run_replication(100)
        await until(lambda: failure.called)
    assert failure.called
    await cluster.run_replication(100)
    assert await world.in_sync() == session
    async with receiver.locks["100-0"]:
        replica = await receiver.replica("100-0")
        volumes = StorageVolumes(cluster["n2"].service(Storages), cluster["n2"].store)
        for volume in replica.all_volumes:
            assert await volumes.snapshots(volume) == {point.snapshot for point in replica.points}
    await cluster.manage(100)
    await cluster["n1"].kill()
    await world.witness.sees_writes("n2")


async def test_a_changed_tpm_and_efi_disk_reach_the_replica_within_the_session(world: World) -> None:
    cluster = world.cluster
    await world.start(tpmstate0="local:1,version=v2.0", efidisk0="local:1,efitype=4m,format=raw")
    await cluster["n2"].restart_daemon()
    await cluster.run_replication(100)
    session, guest = await world.in_sync(), cluster["n1"].service(GuestManager).require_running(100)

    async def change_tpm() -> None:
        with cluster.image("n1", VolumeId.parse(cluster.config(100).disks["tpmstate0"].file)).open(
            "r+b"
        ) as file:
            file.seek(-16, 2)
            file.write(b"a new sealed key")

    async def change_efi() -> None:
        line = {"command-line": 'qemu-io drive-efidisk0 "write -P 7 4k 4k"'}
        assert not (await guest.monitor.execute("human-monitor-command", line)).strip()

    for change in (change_tpm, change_efi):
        before = world.replica().at
        await asyncio.sleep(source.STATE_DISKS_S + 2 * source.TICK_S)
        assert world.replica().at == before, "nothing has changed"
        await change()
        await until(lambda before=before: world.replica().at > before)
        assert await world.in_sync() == session
        await world.assert_equal_disks()


async def test_a_minute_alone_sends_one_notification(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    sent: asyncio.Queue[Any] = asyncio.Queue()

    async def put(self: Deliveries, notification: Any, *_: object) -> None:
        if notification.fields["type"] == "replica-not-in-sync":
            sent.put_nowait(notification)

    monkeypatch.setattr(Deliveries, "put", put)
    await world.cluster.store.write(  # a matcher that reports the node's loss would leave this event out
        "notifications.cfg",
        "sendmail: ops\n\tmailto a@example.com\n\n"
        "matcher: sync\n\tmatch-field exact:type=replica-not-in-sync\n\ttarget ops\n",
    )
    monkeypatch.setattr(graph, "ORDERLY_S", 10 * DEADLINE_S)  # nobody waits for a dead node's answers
    monkeypatch.setattr(graph, "SILENCE_S", 10 * DEADLINE_S)
    await world.start()
    await world.cluster.manage(100)
    world.signal_server(signal.SIGSTOP)  # a node without power closes no connection
    left_at = time.time()
    world.cluster.set_online("n2", False)
    await world.reaches(SyncState.ALONE)
    await world.witness.sees_writes("n1")
    assert "not in sync with node n2: alone since" in await outlook(world)
    notification = await asyncio.wait_for(sent.get(), 2 * DEADLINE_S)
    assert notification.timestamp >= left_at + problems.ALONE_S - 2 and sent.empty()
    assert "VM 100 to node n2" in notification.message and "node n2 is offline" in notification.message


async def test_a_guest_is_paused_if_neither_its_replica_nor_the_store_answers(world: World) -> None:
    await world.start()
    await world.cluster.run_replication(100)
    await at_rest(world.cluster)  # a merge of overlays would wait two minutes for the frozen process
    node, session = world.cluster["n1"], world.session
    guest = node.service(GuestManager).require_running(100)
    with unanswered_store(node) as attempts:
        world.signal_server(signal.SIGSTOP)
        await until(lambda: attempts)
        held = world.witness.flushed
        await until(lambda: guest.status == "io-error")
        assert (world.witness.flushed, world.session) == (held, session)
    await world.in_sync(after=session)
    await world.assert_equal_disks()
    assert len(world.witness.boots) == 1
