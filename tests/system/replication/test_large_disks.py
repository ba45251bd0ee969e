"""Tests that no guest waits for the snapshots of a large image, and that a replica minds its storage."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

import pytest
from guest_copies import OFF, copies, power, recover
from large_disks import SnapshotWork, at_rest, large_guest, points_in_disk
from sync_world import JOB, World, world_fixture  # noqa: F401
from three_nodes import DEADLINE_S, TaskFailed, ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.replication.copies.spent_points import SpentPoints
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.replication.transfer.watch import ReplicaWatch
from kvorum.storage import Storages
from kvorum.storage.errors import NoSpace
from kvorum.storage.model import StorageStatus


async def test_a_guest_in_sync_waits_for_no_snapshot(world: World) -> None:
    cluster = world.cluster
    await large_guest(world)
    work, session = SnapshotWork(cluster), world.session
    async with work.beside(lambda: cluster.write(100, 8)):
        await cluster.run_replication(100)
    assert work.take() == {"make", "delete"} and world.session == session
    await world.assert_equal_disks()

    async with world.staying_in_sync(), work.beside(lambda: cluster.write(100, 9)):
        await world.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
        await cluster.run_replication(100)
    assert work.take() == {"make", "delete"}

    await cluster.manage(100)
    await cluster["n2"].kill()
    await at_rest(cluster)
    work.take()
    await until(lambda: cluster.runs_on(100) == "n1")
    assert cluster.read(100) == 9 and not work.take()


async def test_a_failover_leaves_the_restore_point_until_the_guest_rests(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.call("PUT", "/storage/local", {"preallocation": "metadata"})
    await cluster.create(100, scsi0="local:5,format=qcow2", start=1)
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await at_rest(cluster)
    cluster.patch.setattr(Receiver, "complete", AsyncMock(side_effect=NoSpace("the run is interrupted")))
    await cluster.write(100, 8)
    with pytest.raises(TaskFailed, match="interrupted"):
        await cluster.run_replication(100)
    await cluster["n1"].kill()
    [replica] = await copies(cluster, ("replica", "n2"), kind="replica")
    await ReplicaWatch(cluster["n2"].store, cluster["n2"].service(Receiver))._check_volumes()
    work, spent = SnapshotWork(cluster), cluster["n2"].service(SpentPoints)
    await recover(cluster, replica, **OFF)
    for _ in range(2):
        await spent.sweep()
    assert cluster.runs_on(100) == "n2" and not work.take() and points_in_disk(cluster)
    await power(cluster, "stop")
    async with asyncio.timeout(DEADLINE_S):
        while points_in_disk(cluster):
            await spent.sweep()
            await asyncio.sleep(0.05)
    assert cluster.read(100) == 7


async def test_a_guest_leaves_sync_at_the_reserve_and_its_writes_stay(world: World) -> None:
    async def nearly_full(_: str) -> StorageStatus:
        return StorageStatus(total=100 << 20, used=99 << 20, avail=1 << 20)

    async def no_space(*_: object) -> None:
        raise NoSpace("the storage is full")

    cluster = world.cluster
    await large_guest(world)
    await cluster.write(100, 7)
    cluster.patch.setattr(cluster["n2"].service(Storages).space, "_status", nearly_full)
    cluster.patch.setattr(StorageVolumes, "snapshot", no_space)
    cluster["n2"].service(Receiver).sessions.has_begun.notify()
    await until(lambda: not world.session and cluster.runs_on(100))
    with pytest.raises(TaskFailed, match="the storage is full"):
        await cluster.run_replication(100)
    await cluster["n1"].kill()
    [replica] = await copies(cluster, ("replica", "n2"), kind="replica")
    await recover(cluster, replica, **OFF)
    assert cluster.read(100) == 7


async def test_a_replica_follows_its_disk_from_a_storage_that_is_removed(three_nodes: ThreeNodes) -> None:
    cluster, warnings = three_nodes, list[str]()
    receiver, reader = cluster["n2"].service(Receiver), cluster["n1"].service(FreshnessReader)
    old = {"type": "dir", "storage": "old", "path": f"{cluster.root}/n1/old", "content": "images"}
    await cluster.call("POST", "/storage", old)
    await cluster.create(100, scsi0="old:0.01,format=qcow2", start=1)
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"points": 3})
    for nodes in ("n1", "n1,n2"):
        await cluster.call("PUT", "/storage/old", {"nodes": nodes})
        async with receiver.exclusive(JOB):
            pass
        await ReplicaWatch(cluster["n2"].store, receiver)._check_volumes()
        await until(lambda nodes=nodes: reader.of(100)[0].usable == ("n2" in nodes))

    await cluster.run(
        "POST", f"{cluster.vm(100)}/move_disk", {"disk": "scsi0", "storage": "local", "delete": 1}
    )
    await cluster.run_replication(100)
    assert len(cluster["n2"].images()) == 1
    await cluster.answer(Identity("root@pam"), "DELETE", "/storage/old", {}, "", warnings)
    assert "100-0 (n2)" in " ".join(warnings)
    await cluster.run_replication(100)
    [replica] = await copies(cluster, ("replica", "n2"), kind="replica")
    await cluster["n1"].kill()
    await recover(cluster, replica, **OFF)
    assert cluster.read(100) == 7
