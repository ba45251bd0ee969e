"""Tests that a run does no more to a guest, and reads no more of it, than the guest's changes need."""

from __future__ import annotations

import asyncio

import pytest
import replica_bytes
from guest_copies import copies, power
from replica_bytes import MIB
from system.together.test_tracked_changes import Disk, world_fixture  # noqa: F401
from three_nodes import TaskFailed, ThreeNodes, until
from typical_guest import TypicalGuest, qemu_img

from kvorum.core.ids import VolumeId
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.replication.jobs.following import Follower
from kvorum.replication.jobs.runner import JobLog, Runner
from kvorum.replication.records.config import jobs
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages

JOB = "/cluster/replication/100-0"


async def scheduled_run(cluster: ThreeNodes) -> bool:
    """Run the job as its schedule does. Returns whether that has made a restore point."""
    node, job = cluster["n1"], jobs(cluster.store)["100-0"]
    async with node.service(Runner).between_runs(job, gives_way=False):
        return bool((await node.service(Follower).run(job, JobLog(), forced=False, extra=False)).id)


async def test_a_scheduled_run_freezes_only_for_a_job_that_asks_or_is_older_than_the_option(world):
    guest = TypicalGuest(cluster := world.cluster)
    await guest.create()
    await guest.start()
    await world.add_job(mode="async")
    await until(lambda: world.state.usable)
    await guest.works()
    assert await scheduled_run(cluster) and (await guest.report()).freezes == 0
    await cluster.run_replication(100)
    async with guest.resting() as report:
        assert report.freezes == 1
        for freezes, change in enumerate([{"freeze": 1}, {"delete": "freeze"}], 2):
            await cluster.call("PUT", JOB, change)
            assert await scheduled_run(cluster) and (await guest.report()).freezes == freezes


@pytest.mark.parametrize("mode", ["async", "sync"])
async def test_a_scheduled_run_only_renews_the_age_unless_anything_has_changed(world, mode):
    cluster, states = world.cluster, {"efidisk0": "local:1", "tpmstate0": "local:1"}
    await cluster.create(100, scsi0="local:0.01,format=qcow2", **states)
    await world.add_job(mode=mode)
    await power(cluster, "start")
    disk = Disk(cluster)
    await disk.guest.pause()  # the firmware writes to the TPM

    async def write_efi():
        line = {"command-line": 'qemu-io drive-efidisk0 "write -P 1 0 512"'}
        assert not (await disk.guest.monitor.execute("human-monitor-command", line)).strip()

    async def write_tpm():
        with cluster.image("n1", cluster.config(100).disks["tpmstate0"].volume).open("r+b") as file:
            file.seek(-1, 2)
            file.write(b"x")

    async def lose_point():
        async with cluster["n2"].service(Receiver).closed("100-0", serving=True):
            point = world.replica().newest
            image = cluster.image("n2", VolumeId.parse(point.disks["efidisk0"]))
            await qemu_img("snapshot", "-d", point.snapshot, image)

    changes = [lambda: disk.write(2, 3), lambda: disk.operate("POST", "config", description="new")]
    if mode == "async":
        changes += [write_efi, write_tpm, lose_point, cluster["n2"].restart_daemon]
        changes += [lambda: disk.tracker.void(100), lambda: disk.operate("POST", "snapshot", snapname="one")]
    await cluster.run_replication(100)
    await cluster.run_replication(100)
    for change in changes:
        await until(lambda: world.state.usable and not cluster["n1"].service(Runner).is_due("100-0"))
        if world.replica().newest.extra:  # the job has followed the last change by itself
            await scheduled_run(cluster)
        before, disk.read_bytes = world.replica().newest, 0
        assert not await scheduled_run(cluster)
        await until(lambda before=before: world.state.at > before.at)
        assert (world.replica().newest.id, disk.read_bytes) == (before.id, 0)
        await change()
        assert await scheduled_run(cluster)


@pytest.mark.parametrize("storage", ["local", "thin"])
async def test_a_trim_is_not_read_and_still_reaches_the_replica(world, storage):
    disk = Disk(cluster := world.cluster)
    if storage == "thin":
        await cluster.add_lvm()
    await cluster.create(100, scsi0=f"{storage}:4,discard=on" + ",format=qcow2" * (storage == "local"))
    await power(cluster, "start")
    await disk.write(1, 3000)
    await cluster.replicate(100, "n2")
    await disk.send(*(f"discard -q {at}G 1G" for at in range(4)))
    await disk.write(2, 100)
    disk.read_bytes = 0
    assert "sending 1.0 of 4096.0 MiB" in (await cluster.run_replication(100)).log
    await disk.replicates_reading(3)
    copy = cluster.image("n2", VolumeId.parse(world.replica().volumes["scsi0"][0]))
    assert copy.stat().st_blocks * 512 < 8 * MIB


async def test_a_small_trim_takes_no_space_in_the_replicas_thin_pool(world):
    disk = Disk(cluster := world.cluster)
    await cluster.add_lvm()
    await cluster.create(100, scsi0="thin:1,discard=on", start=1)
    await cluster.replicate(100, "n2")
    await disk.send("discard -q 100M 3M")
    assert "sending 0.0 of 1024.0 MiB" in (await cluster.run_replication(100)).log


async def test_a_point_that_the_target_completes_after_its_sources_restart_stays_a_base(world):
    disk = Disk(cluster := world.cluster)
    await disk.create()
    await disk.replicates_reading(0)
    receiver, is_completing, is_asked = cluster["n2"].service(Receiver), asyncio.Event(), asyncio.Event()
    complete, take_snapshots, base = receiver.complete, receiver.replicas.complete, receiver.base

    async def slowly(*arguments, **options):
        is_completing.set()
        await is_asked.wait()
        return await take_snapshots(*arguments, **options)

    cluster.patch.setattr(receiver, "complete", lambda *arguments: asyncio.shield(complete(*arguments)))
    cluster.patch.setattr(receiver.replicas, "complete", slowly)
    cluster.patch.setattr(receiver, "base", lambda job: is_asked.set() or base(job))
    cluster["n1"].service(Runner).run_now("100-0")
    await is_completing.wait()
    await power(cluster, "stop")
    await cluster["n1"].restart_daemon()
    await power(cluster, "start")
    await disk.replicates_reading(0)


async def test_differences_in_sync_name_their_harmless_cause_and_keep_one_copy(world):
    disk = Disk(cluster := world.cluster)
    await disk.create("raw", mode="sync")
    for byte in (b"a", b"b"):
        await until(lambda: world.state.session)
        with disk.image.open("r+b") as file:  # each side has got another content of the guest's buffer
            file.seek(5 * MIB)
            file.write(byte)
        log = (await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/verify")).log
        assert "harmless" in log and "are mended" in log
    await copies(cluster, ("last-state", "n2"), kind="last-state")
    assert not await world.differences()


async def test_a_difference_that_another_job_finds_has_the_synchronous_replica_compared(world):
    disk = Disk(cluster := world.cluster)
    await disk.create("raw", mode="sync")
    await cluster.replicate(100, "n3", 1)
    await until(lambda: world.state.session)
    with disk.image.open("r+b") as file:
        file.write(b"another tool")
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-1/verify")
    await cluster.run_replication(100)
    assert not await world.differences()


async def test_a_reader_never_gets_the_holes_of_a_volume_that_was_entered_by_hand(three_nodes):
    cluster, node = three_nodes, three_nodes["n1"]
    await cluster.add_lvm()
    await cluster.create(100, scsi0="thin:0.01", scsi1="thin:0.01", start=1)
    path = "nodes/n1/qemu-server/100.conf"
    await cluster.store.write(path, cluster.store.read(path).text.replace("disk-0", "disk-1"))
    async with node.service(PointsInTime).take(100, "a test", JobLog()) as point:
        found = [await point.disks[key].allocation(node.service(Storages)) for key in ("scsi0", "scsi1")]
    assert [blocks is None for blocks in found] == [True, False]


@pytest.mark.parametrize("key", ["scsi0", "virtio0"])
async def test_a_qemu_that_would_crash_serves_no_disk_with_an_iothread(world, key):
    await world.cluster.create(100, **{key: "local:0.01,format=qcow2,iothread=1"}, start=1)
    world.cluster.patch.setattr(type(Disk(world.cluster).guest), "version", "7.2.0")
    with pytest.raises(TaskFailed, match="iothread=1; switch that option off"):
        await world.cluster.replicate(100, "n2")


async def test_a_stopped_vms_scheduled_run_mends_a_replica_that_has_lost_its_point(world):
    await (cluster := world.cluster).create(100, scsi0="local:0.01,format=qcow2")
    await cluster.replicate(100, "n2")
    assert not await scheduled_run(cluster)
    await qemu_img("snapshot", "-d", world.replica().newest.snapshot, await replica_bytes.image(cluster))
    assert await scheduled_run(cluster)
