"""Tests that "in sync" stays true if the store goes back, or if a change takes an unusual way."""

from __future__ import annotations

import asyncio
import subprocess

import msgspec
import pytest
from sync_world import JOB, World, world_fixture  # noqa: F401
from three_nodes import until

from kvorum.cluster.methods import votes
from kvorum.core.ids import VolumeId
from kvorum.guests.model.registry import config_path
from kvorum.ha import closing
from kvorum.replication.records import primary
from kvorum.replication.records.reports import SyncState
from kvorum.replication.transfer.target import Receiver


async def edit_by_hand(world: World, key: str, value: str) -> None:
    text = world.cluster.config(100).edit({key: value}).document.render()
    await world.cluster.store.write(config_path("n1", 100), text.encode())


async def assert_equal_when_stopped(world: World) -> None:
    cluster = world.cluster
    await until(lambda: world.state.is_marked)
    async with cluster["n2"].service(Receiver).exclusive(JOB):
        for key, (name, _) in world.replica().volumes.items():
            disk = cluster.image("n1", VolumeId.parse(cluster.config(100).disks[key].file))
            compare = ["qemu-img", "compare", "-U", disk, cluster.image("n2", VolumeId.parse(name))]
            subprocess.run(compare, check=True, capture_output=True)


async def test_a_split_cluster_leaves_no_false_entry(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, path = world.cluster, primary.path(100)
    await world.start()
    first, standing = world.session, cluster.store.read(path)
    assert standing is not None

    # The source has withdrawn on its own side, and the other side's files win.
    await cluster["n2"].store.publish(closing.NODE_KEY, closing.DONE)
    await world.reaches(SyncState.ALONE)
    await world.witness.sees_writes("n1")
    await cluster.store.write(path, standing.data)
    await until(lambda: not world.session)
    await cluster["n2"].store.publish(closing.NODE_KEY, closing.NOTHING)
    await world.in_sync(after=first)
    await world.assert_equal_disks()

    # A target that gets quorum by force can't know whether the source went on without it.
    await cluster["n1"].kill()
    store, loop = cluster.store, asyncio.get_running_loop()
    quorate = store.membership
    monkeypatch.setattr(
        votes, "expect_votes", lambda _: loop.call_soon_threadsafe(store.set_membership, quorate)
    )
    await cluster.call("POST", "/kvorum/cluster/expected", {"expected": 2}, on="n2")
    assert world.session
    store.set_membership(msgspec.structs.replace(quorate, quorate=False))
    await cluster.call("POST", "/kvorum/cluster/expected", {"expected": 1}, on="n2")
    assert not world.session and not world.state.loses_nothing


async def test_a_disk_that_becomes_a_cd_drive_leaves_sync(world: World) -> None:
    await world.start(scsihw="virtio-scsi-pci", scsi2="local:0.01")
    session = world.session
    await world.operate("POST", "config", scsi2="none,media=cdrom")
    await world.in_sync(after=session)
    await world.assert_equal_disks()


async def test_a_configuration_that_was_edited_by_hand_is_not_trusted(world: World) -> None:
    cluster = world.cluster
    await world.start(
        scsihw="virtio-scsi-pci", scsi2="local:0.0625,format=raw", scsi3="local:0.0625,format=raw"
    )
    await world.operate("POST", "config", delete="scsi3")
    other = cluster.config(100).unused["unused0"].file
    with cluster.image("n1", VolumeId.parse(other)).open("r+b") as file:
        file.write(b"another disk")
    await world.in_sync()

    # QEMU still has the old volume, so the replica lacks the new one when the guest stops.
    await edit_by_hand(world, "scsi2", f"{other},size=64M")
    await cluster.run_replication(100)
    await world.operate("POST", "status/stop")
    await assert_equal_when_stopped(world)

    # QEMU still writes to the disk, which a new session would leave out.
    await world.operate("POST", "status/start")
    await world.in_sync()
    await edit_by_hand(world, "scsi2", f"{other},ro=1,size=64M")
    await world.operate("POST", "config", scsi1=f"{cluster.config(100).disks['scsi1']},backup=0")
    await until(lambda: "can still write to scsi2" in world.state.text())
    assert not world.session
