"""Tests that a migration costs a guest neither its replica, nor its restore points, nor its last disks."""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from guest_copies import mv
from permits import ANYTHING
from snapshot_histories import KINDS, Guest, add_kinds, tool
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.recovery import DaemonLog, Recovery
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.operations.migration.history_sender import HistorySender
from kvorum.guests.operations.migration.preparation import Preparation
from kvorum.guests.operations.migration.source import Migration
from kvorum.guests.operations.migration.transfer import MemoryTransfer
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.replication.copies import point_snapshots
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.migration import ReplicaCopies
from kvorum.replication.copies.point_snapshots import removal
from kvorum.replication.jobs.following import Follower
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.replica import Point
from kvorum.replication.records.retention import in_disks
from kvorum.replication.transfer.old_disks import NewReplica
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages, identities
from kvorum.storage.claims import VolumeNeeded
from kvorum.storage.images.operations import convert
from kvorum.storage.renames import Renames

EMPTY_DISK = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "4M"}


async def content(cluster: ThreeNodes, node: str, volume: str, snapshot: str | None = None) -> bytes:
    """Returns the bytes of a volume, or of one of its snapshots."""
    copy = cluster.root / "content"
    async with (
        cluster[node].service(Storages).volumes.reading(VolumeId.parse(volume), "a test", snapshot) as s
    ):
        if s.snapshot:
            await convert(s.path, s.format, ("-O", "raw", str(copy)), snapshot=s.snapshot)
        else:
            await tool("qemu-img", "convert", "-U", "-f", s.format, "-O", "raw", s.path, copy)
    return copy.read_bytes()


def points(cluster: ThreeNodes, node: str) -> tuple[Point, ...]:
    replica = cluster[node].service(Receiver).replicas.read("100-0")
    return replica.points if replica is not None else ()


async def newest(cluster: ThreeNodes, node: str) -> bytes:
    async with cluster[node].service(Receiver).exclusive("100-0"):
        point = points(cluster, node)[-1]
        return await content(cluster, node, point.disks["scsi0"], point.snapshot)


async def disk(cluster: ThreeNodes) -> bytes:
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
    return await content(cluster, cluster.node_of(100), cluster.config(100).disks["scsi0"].file)


async def running(cluster: ThreeNodes, storage: str = "local", **settings: object) -> Guest:
    guest = await Guest(cluster).create(storage, start=1, **settings)
    await guest.write(1, 0, 64)
    return guest


def without_runs(cluster: ThreeNodes, node: str) -> None:
    """Keep the job from running on a node, so that only the migration can have made its replica."""
    cluster[node].service(Runner)._configure = lambda: None


@contextlib.asynccontextmanager
async def writing(guest: Guest) -> AsyncIterator[None]:
    """Let the guest rewrite its disk until QEMU is about to send the memory."""
    rng, enough, send = random.Random(1), asyncio.Event(), MemoryTransfer.send

    async def write() -> None:
        while not enough.is_set():
            await guest.write(rng.randrange(256), rng.randrange(32, 56), 8)

    async def after_the_writes(*arguments: Any) -> None:
        enough.set()
        await writer
        await guest.write(77, 3)
        await send(*arguments)

    guest.cluster.patch.setattr(MemoryTransfer, "send", after_the_writes)
    async with cancelled_on_exit(writer := asyncio.create_task(write())):
        yield


# While the guest moves


async def test_a_busy_guest_with_much_memory_sends_only_its_changes(three_nodes: ThreeNodes) -> None:
    guest, send_present = await running(three_nodes, memory=2048), HistorySender.send_present

    async def between_two_writes(*arguments: Any, **options: Any) -> None:
        await guest.write(5, 1)
        await send_present(*arguments, **options)
        await guest.write(6, 1, 2)

    await three_nodes.replicate(100, "n2")
    without_runs(three_nodes, "n2")
    three_nodes.patch.setattr(HistorySender, "send_present", between_two_writes)
    prepare, run = Migration._prepare, Follower.run

    async def and_rewrite(*arguments: Any, **options: Any) -> object:
        sent = await run(*arguments, **options)
        await guest.write(2, 24, 40)
        return sent

    async def after_the_run(migration: Migration) -> None:
        await guest.write(9, 10, 3)  # only the dirty bitmap knows these blocks
        await guest.write(0, 20)
        await prepare(migration)

    three_nodes.patch.setattr(Follower, "run", and_rewrite)
    three_nodes.patch.setattr(Migration, "_prepare", after_the_run)
    async with writing(guest):
        task = await guest.migrate()
    assert "only changes are sent" in task.log and task.status == "OK"
    assert "removing" not in task.log.partition("downtime by step")[2], "the guest runs by then"
    assert await newest(three_nodes, "n1") == guest.present == await disk(three_nodes)


@pytest.mark.parametrize("storage", ["local", "thin"])
@pytest.mark.parametrize("ending", ["power cut", "cancelled"])
async def test_the_replica_stays_usable_if_a_migration_ends_after_it_has_written_to_it(
    three_nodes: ThreeNodes, ending: str, storage: str
) -> None:
    cluster = three_nodes if storage == "local" else await add_kinds(three_nodes)
    guest, reached, prepare = await running(cluster, storage), asyncio.Event(), Migration._prepare
    before = bytes(guest.present)

    async def after_the_run(migration: Migration) -> None:
        await guest.write(9, 10, 3)
        await prepare(migration)

    async def stalled(*arguments: object) -> None:
        await guest.write(8, 30)
        reached.set()
        await asyncio.Event().wait()

    await cluster.replicate(100, "n2")
    cluster.patch.setattr(Migration, "_prepare", after_the_run)
    cluster.patch.setattr(MemoryTransfer, "send", stalled)
    if ending == "power cut":
        await cluster.manage(100)
    options = {"target": "n2", "online": 1, "with-local-disks": 1}
    upid = await cluster.call("POST", f"{cluster.vm(100)}/migrate", options)
    await until(reached.is_set)
    if ending == "power cut":
        await cluster["n1"].kill()
        await until(lambda: cluster.runs_on(100) == "n2")
        assert await disk(cluster) == before
    else:
        await cluster.call("DELETE", f"/nodes/n1/tasks/{upid}")
        assert not (await cluster.wait(upid)).succeeded
        assert await newest(cluster, "n2") == before
        await guest.write(1, 10)  # as it was in the restore point
        assert "(changes)" in (await cluster.run_replication(100)).log
        assert await newest(cluster, "n2") == guest.present


@pytest.mark.parametrize("online", [True, False])
async def test_the_old_disks_become_the_replica_after_a_full_copy(
    three_nodes: ThreeNodes, online: bool
) -> None:
    guest = await running(three_nodes)
    await three_nodes.replicate(100, "n2")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1, "points": 5})
    before = bytes(guest.present)
    await guest.write(2, 7)
    if not online:
        await guest.run("POST", "status/stop")
    task = await guest.migrate()
    assert "only changes" not in task.log and "WARN: the replica of job 100-0 on node 'n2'" in task.log
    replicas = three_nodes["n2"].service(Receiver).replicas
    await until(lambda: [each.job for each in replicas.all()] == ["100-900"])
    point = replicas.read("100-900").newest
    assert await content(three_nodes, "n2", point.disks["scsi0"], point.snapshot) == before
    assert "WARN" not in (await guest.fail_over("n1")).log
    assert await disk(three_nodes) == guest.present


# Power cuts after the commit


async def both_fail(guest: Guest, owner: type, method: str, *, boot: bool = True) -> None:
    """Migrate the guest to n2. Both nodes lose their power when the source calls the given method."""
    cluster, reached, original = guest.cluster, asyncio.Event(), getattr(owner, method)

    async def stalled(*arguments: Any) -> object:
        if cluster.node_of(100) == "n1":
            return await original(*arguments)
        reached.set()
        await until(lambda: not cluster["n1"].store.alive)
        raise KvorumError("the power is off")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, method, stalled)
        options = {"target": "n2", "online": 1, "with-local-disks": 1}
        await cluster.call("POST", f"{cluster.vm(100)}/migrate", options)
        await until(reached.is_set)
        await cluster["n2"].kill()
        await cluster["n1"].kill()
    if boot:
        await cluster["n1"].boot()
        await cluster["n1"].service(Recovery).finish_now(DaemonLog())


@pytest.mark.parametrize(
    ("owner", "method", "format"),
    [
        (Migration, "_resume_target", "qcow2"),
        (Renames, "rename", "qcow2"),
        (Migration, "_resume_target", "raw"),
        (StorageVolumes, "snapshot", "raw"),
        (StorageVolumes, "snapshot", "qcow2"),
    ],
)
async def test_a_node_that_fails_after_the_commit_makes_the_replica_at_its_boot(
    three_nodes: ThreeNodes, owner: type, method: str, format: str
) -> None:
    guest = Guest(three_nodes)
    await three_nodes.create(100, scsi0=f"local:{1 / 256},format={format}", start=1)
    await three_nodes.replicate(100, "n2")
    await guest.write(2, 7)
    without_runs(three_nodes, "n2")
    began = time.time()
    await both_fail(guest, owner, method)
    (point,) = points(three_nodes, "n1")
    assert point.at > began and await newest(three_nodes, "n1") == guest.present
    assert all("replica" in name for name in three_nodes["n1"].images() if name.endswith("qcow2"))
    task = await three_nodes.take_over("n1")
    assert "from before" not in task.log, "the restore point counts for the present disks"
    assert await disk(three_nodes) == guest.present


@pytest.mark.parametrize(("owner", "method"), [(Migration, "_resume_target"), (Renames, "rename")])
async def test_the_old_disks_do_not_pass_to_a_new_guest_with_the_same_id(
    three_nodes: ThreeNodes, owner: type, method: str
) -> None:
    guest = await running(three_nodes)
    await three_nodes.replicate(100, "n2")
    without_runs(three_nodes, "n2")
    await both_fail(guest, owner, method, boot=False)
    three_nodes.set_online("n2", True)  # for quorum
    await three_nodes.store.write(identities.path(100), f"{identities.new_token()}\n")
    await three_nodes["n1"].boot()
    await three_nodes["n1"].service(Recovery).finish_now(DaemonLog())
    receiver = three_nodes["n1"].service(Receiver)
    (replica,) = receiver.replicas.all()
    assert receiver.is_earlier(replica)
    point = replica.newest
    assert await content(three_nodes, "n1", point.disks["scsi0"], point.snapshot) == guest.present


@pytest.mark.parametrize("target_has_disk", [True, False])
async def test_without_a_job_the_old_disks_stay_until_the_target_confirms_its_copy(
    three_nodes: ThreeNodes, target_has_disk: bool
) -> None:
    guest, source = await running(three_nodes), three_nodes["n1"]
    old = three_nodes.config(100).disks["scsi0"].file
    await both_fail(guest, Migration, "_resume_target")
    three_nodes.set_online("n2", True)  # its daemon does not run yet
    await source.service(Recovery).finish_now(DaemonLog())
    assert await content(three_nodes, "n1", old) == guest.present
    with pytest.raises(VolumeNeeded, match="until node 'n2' confirms"):
        await source.service(Storages).volumes.remove(VolumeId.parse(old), ANYTHING)
    if not target_has_disk:
        three_nodes.image("n2", three_nodes.config(100).disks["scsi0"].volume).unlink()
    await three_nodes["n2"].boot()
    await source.service(Recovery).finish_now(DaemonLog())
    if target_has_disk:
        assert not source.images() and await disk(three_nodes) == guest.present
    else:
        assert await content(three_nodes, "n1", old) == guest.present


async def test_an_earlier_migration_to_the_same_node_does_not_pass_for_the_commit(
    three_nodes: ThreeNodes,
) -> None:
    """Both migrations have prepared the same text for the configuration."""

    async def fails(migration: Migration) -> None:
        reached.set()
        await asyncio.Event().wait()

    guest, reached = await Guest(three_nodes).create("local"), asyncio.Event()
    await guest.migrate("n2")
    await guest.migrate("n1")
    await guest.write(3, 5)
    old = three_nodes.config(100).disks["scsi0"].file
    three_nodes.patch.setattr(Migration, "_copy", fails)
    await three_nodes.call("POST", f"{three_nodes.vm(100)}/migrate", {"target": "n2"})
    await until(reached.is_set)
    await three_nodes["n1"].kill()
    await mv(three_nodes, "n3")
    await three_nodes.call("POST", "/nodes/n3/storage/local/content", EMPTY_DISK)
    await three_nodes["n1"].boot()
    await three_nodes["n1"].service(Recovery).finish_now(DaemonLog())
    assert await content(three_nodes, "n1", old) == guest.present


# Restore points


async def history(cluster: ThreeNodes, key: str = "scsi0") -> list[bytes]:
    """Returns what a disk has in the guest's regular restore points, wherever they are, the oldest first."""
    node = cluster.node_of(100)
    other = "n1" if node == "n2" else "n2"
    found = {
        name: await content(cluster, node, snapshot.disks[key].file, name)
        for name, snapshot in tree.restore_points(cluster.config(100)).items()
    }
    async with cluster[other].service(Receiver).exclusive("100-0"):
        for point in points(cluster, other):
            if not point.extra:
                found[point.snapshot] = await content(cluster, other, point.disks[key], point.snapshot)
    return sorted(found.values())


async def new_point(guest: Guest, byte: int) -> bytes:
    await guest.write(byte, 0)
    await guest.cluster.run_replication(100)
    return bytes(guest.present)


async def migrate_and_run(guest: Guest, target: str) -> str:
    """Migrate the guest, and wait for the run that follows. Returns the task's log."""
    task = await guest.migrate(target)
    runner = guest.cluster[target].service(Runner)
    await until(lambda: runner.status("100-0").get("last_sync") and not runner.is_due("100-0"))
    return task.log


@pytest.mark.parametrize("storage", ["local", *(kind for kind in KINDS[1:3])])
async def test_migrations_back_and_forth_keep_as_many_restore_points_as_the_job(
    three_nodes: ThreeNodes, storage: str
) -> None:
    cluster = three_nodes if storage == "local" else await add_kinds(three_nodes)
    guest = await running(cluster, storage)
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 3})
    states = [await new_point(guest, byte) for byte in (1, 2, 3)]
    for target in ("n2", "n1", "n2"):
        await guest.write(100, 0)
        assert "WARN" not in await migrate_and_run(guest, target)
        assert await history(cluster) == states
    states.append(await new_point(guest, 4))
    assert await history(cluster) == states[1:], "a new restore point displaces the oldest"
    assert "WARN" not in await migrate_and_run(guest, "n1")
    states.append(await new_point(guest, 5))
    assert await history(cluster) == states[2:]
    assert "WARN" not in await migrate_and_run(guest, "n2")
    assert await history(cluster) == states[2:]
    await guest.run("POST", f"snapshot/{next(iter(tree.snapshots(cluster.config(100))))}/rollback")
    assert await disk(cluster) in states[2:]


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("is_live", [False, True])
@pytest.mark.parametrize("way", ["n2", "n2 n1", "n2 n3"])
async def test_a_rollback_can_be_undone_after_migrations_and_further_runs(
    three_nodes: ThreeNodes, count: int, is_live: bool, way: str
) -> None:
    cluster, guest = three_nodes, await running(three_nodes)
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": count})
    await guest.write(2, 0)
    back = {"point": points(cluster, "n2")[-1].id, "start": is_live}
    await guest.run("POST", "status/stop")
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", back)
    first, *others = way.split()
    assert "WARN" not in await migrate_and_run(guest, first)
    for node in others:
        await migrate_and_run(guest, node)
    for _ in range(count + 1):
        await asyncio.sleep(1)  # restore points are compared by their seconds
        await cluster.run_replication(100)
    assert await disk(cluster) != guest.present
    (saved,) = tree.snapshots(cluster.config(100))
    await guest.run("POST", f"snapshot/{saved}/rollback")
    assert await disk(cluster) == guest.present
    assert not cluster.config(100).lock


async def test_a_stopped_guests_replica_has_everything_after_a_run_that_expires_a_restore_point(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that shuts down makes no further run, and HA would wait for that node."""
    cluster, guest = three_nodes, await running(three_nodes, "local")
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 2})
    for byte in (1, 2):
        await new_point(guest, byte)
    await migrate_and_run(guest, "n2")
    monkeypatch.setattr(Follower, "due", AsyncMock(return_value=[]))
    await guest.run("POST", "status/stop")
    before = in_disks(cluster.config(100), "100-0")
    for _ in range(3):
        await asyncio.sleep(1)  # restore points are compared by their seconds
        log = (await cluster.run_replication(100)).log
        assert FreshnessReader(cluster["n2"].store).on_node("100-0", "n1").is_marked, log
    assert len(in_disks(cluster.config(100), "100-0")) < len(before)


async def test_restore_points_keep_the_states_of_the_efi_disk_and_the_tpm(three_nodes: ThreeNodes) -> None:
    cluster, keys = three_nodes, ("efidisk0", "tpmstate0")
    guest = await Guest(cluster).create("local", efidisk0="local:1,format=raw", tpmstate0="local:1")

    async def fill(byte: int) -> None:
        for key in keys:
            image = cluster.image(cluster.node_of(100), cluster.config(100).disks[key].volume)
            await tool("qemu-io", "-f", "raw", "-c", f"write -P {byte} {byte * 8}k 4k", image)

    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 2})
    for byte in (1, 2):
        await fill(byte)
        await cluster.run_replication(100)
    before = {key: await history(cluster, key) for key in keys}
    for key in keys:  # the present state has zeroes where the restore points have data
        image = cluster.image("n1", cluster.config(100).disks[key].volume)
        await tool("qemu-io", "-f", "raw", "-c", "write -z 0 64k", image)
    present = [await content(cluster, "n1", cluster.config(100).disks[key].file) for key in keys]
    for target in ("n2", "n1"):
        assert "WARN" not in await migrate_and_run(guest, target)
        assert {key: await history(cluster, key) for key in keys} == before
        assert [
            await content(cluster, target, cluster.config(100).disks[key].file) for key in keys
        ] == present


async def test_restore_points_keep_their_efi_disk_in_the_replica_if_the_target_can_not_copy_it(
    three_nodes: ThreeNodes,
) -> None:
    guest = await Guest(three_nodes).create("local", efidisk0="local:1")
    efi = await content(three_nodes, "n1", three_nodes.config(100).disks["efidisk0"].file)
    await three_nodes.replicate(100, "n2")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"points": 2})
    three_nodes.patch.setattr(Preparation, "_clear", AsyncMock(side_effect=KvorumError("no space")))
    assert "are lost" not in (await guest.migrate()).log
    assert await content(three_nodes, "n2", three_nodes.config(100).disks["efidisk0"].file) == efi
    (point,) = tree.snapshots(three_nodes.config(100)).values()
    await three_nodes["n2"].service(CopyKeeper).settle(100)
    assert await content(three_nodes, "n2", point.disks["efidisk0"].file, point.name) == efi


async def with_points_as_snapshots(cluster: ThreeNodes) -> tuple[Guest, list[bytes]]:
    """The guest has migrated to n2, and has its job's two restore points as snapshots."""
    guest = await Guest(cluster).create("local")
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 2})
    await guest.run("POST", "status/start")
    states = [await new_point(guest, byte) for byte in (1, 2)]
    await guest.write(3, 0)
    await migrate_and_run(guest, "n2")
    return guest, states


@pytest.mark.parametrize("target", ["n1", "n3"])
async def test_a_restore_point_with_a_changed_note_migrates_like_a_snapshot(
    three_nodes: ThreeNodes, target: str
) -> None:
    guest, states = await with_points_as_snapshots(three_nodes)
    kept = in_disks(three_nodes.config(100), "100-0")[0].name
    await three_nodes.call("PUT", f"{three_nodes.vm(100)}/snapshot/{kept}/config", {"description": "mine"})
    await guest.migrate(target)
    await guest.arrived()
    await three_nodes.run_replication(100)
    assert await disk(three_nodes) == guest.present
    await guest.run("POST", f"snapshot/{kept}/rollback")
    assert await disk(three_nodes) == states[0]


@pytest.mark.parametrize("is_live", [False, True])
@pytest.mark.parametrize("job", [None, {}, {"points": 5}])
async def test_restore_points_migrate_to_a_node_that_would_not_keep_them_as_their_job_does(
    three_nodes: ThreeNodes, is_live: bool, job: dict[str, int] | None
) -> None:
    guest, states = await with_points_as_snapshots(cluster := three_nodes)
    if job is not None:
        other = {"id": "100-1", "target": "n3", "schedule": "2099-1-1", **job}
        await cluster.call("POST", "/cluster/replication", other)
    if not is_live:
        await guest.run("POST", "status/stop")
    log = (await guest.migrate("n3")).log
    assert "is removed" not in log and "are lost" not in log
    await guest.arrived()

    async def in_the_disk() -> list[bytes]:
        found = in_disks(cluster.config(100), "100-0")
        return [await content(cluster, "n3", each.disks["scsi0"].file, each.name) for each in found]

    assert await in_the_disk() == states and not cluster.config(100).unused
    for _ in range(2 + (not is_live)):
        await asyncio.sleep(1)  # restore points are compared by their seconds
        if not cluster.runs_on(100):
            await guest.run("POST", "status/start")
        await new_point(guest, 9)
    assert await in_the_disk() == [], "they still expire by their job's rules"


async def test_restore_points_in_a_former_disk_stay_through_migrations_back_and_forth(
    three_nodes: ThreeNodes,
) -> None:
    guest, states = await with_points_as_snapshots(cluster := three_nodes)
    await guest.run("POST", "status/stop")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 9})
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi0": "local:0.001,format=qcow2"})
    for target in ("n1", "n2", "n1"):
        assert "WARN" not in await migrate_and_run(guest, target)
        assert set(states) <= set(await history(cluster))
        assert len(cluster.config(100).unused) == 1


@pytest.mark.parametrize("then", ["retry", "new replica"])
async def test_old_disks_that_fail_to_become_the_replica_stay(three_nodes: ThreeNodes, then: str) -> None:
    guest, source = await running(three_nodes), three_nodes["n1"]
    old = three_nodes.config(100).disks["scsi0"].file
    await three_nodes.replicate(100, "n2")
    if then == "retry":
        without_runs(three_nodes, "n2")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(NewReplica, "make", AsyncMock(side_effect=KvorumError("no space")))
        task = await guest.migrate()
        if then == "new replica":
            await guest.arrived()
            await three_nodes.run_replication(100)
        else:
            assert await content(three_nodes, "n1", old) == guest.present
        assert "no space; they stay" in task.log and task.status.startswith("WARNINGS")
        if then == "retry":
            assert old in str(await three_nodes.call("GET", "/kvorum/nodes/n1/leftovers"))
    await source.service(Recovery).finish_now(DaemonLog())
    assert await newest(three_nodes, "n1") == guest.present and len(source.images()) == 1
    assert not await source.service(Unfinished).interrupted()


async def test_a_migration_fails_if_it_can_not_read_the_restore_points(three_nodes: ThreeNodes) -> None:
    guest, protection = await running(three_nodes), ReplicaCopies.protection

    async def unanswered(*arguments: Any) -> object:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(ReplicaCopies, "_replica", AsyncMock(side_effect=KvorumError("timeout")))
            return await protection(*arguments)

    await three_nodes.replicate(100, "n2")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"points": 2})
    states = [await new_point(guest, byte) for byte in (1, 2)]
    three_nodes.patch.setattr(ReplicaCopies, "protection", unanswered)
    with pytest.raises(TaskFailed, match="can't read the earlier replicas of job 100-0"):
        await guest.migrate()
    assert three_nodes.runs_on(100) == "n1" and await history(three_nodes) == states


async def test_a_restore_point_expires_although_another_clean_up_has_the_guest(
    three_nodes: ThreeNodes,
) -> None:
    """The release of the replica that the guest has come to may still be under way."""
    (guest, states), expire = await with_points_as_snapshots(three_nodes), point_snapshots.expire

    async def behind_a_clean_up(manager: GuestManager, *arguments: Any) -> None:
        async with manager.gate.hold(removal(100)):
            expiry = asyncio.create_task(expire(manager, *arguments))
            await asyncio.sleep(0)
        await expiry

    three_nodes.patch.setattr(point_snapshots, "expire", behind_a_clean_up)
    newest = await new_point(guest, 4)
    assert await history(three_nodes) == [states[1], newest]


async def test_a_verification_without_findings_displaces_no_snapshot(three_nodes: ThreeNodes) -> None:
    _, states = await with_points_as_snapshots(three_nodes)
    await three_nodes.run("POST", "/kvorum/nodes/n2/replication/100-0/verify")
    assert await history(three_nodes) == states


async def test_a_clean_up_that_keeps_the_content_does_not_cost_a_migration_its_replica(
    three_nodes: ThreeNodes,
) -> None:
    """The end of a guest's last move may queue behind the next migration's first phase."""
    guest, renew = await Guest(three_nodes).create("local"), ReplicaCopies.renew
    await three_nodes.replicate(100, "n2")

    async def renew_and_clean_up(copies: ReplicaCopies, *arguments: Any) -> Any:
        copy = await renew(copies, *arguments)
        async with three_nodes["n1"].service(GuestManager).gate.hold(removal(100)):
            return copy

    three_nodes.patch.setattr(ReplicaCopies, "renew", renew_and_clean_up)
    assert "only changes are sent" in (await guest.migrate()).log


@pytest.mark.parametrize("removal_of", ["guest", "moved disk"])
async def test_a_disk_that_is_removed_right_after_a_migration_to_the_replica_is_gone(
    three_nodes: ThreeNodes, removal_of: str
) -> None:
    cluster = three_nodes
    guest = await Guest(cluster).create("local")
    await cluster.replicate(100, "n2")
    cluster.patch.setattr(CopyKeeper, "settle", AsyncMock())  # the target has not come to that yet
    await guest.migrate()
    image = cluster.image("n2", cluster.config(100).disks["scsi0"].volume)
    if removal_of == "guest":
        await guest.run("DELETE", "", purge=1)
    else:
        await guest.run("POST", "move_disk", disk="scsi0", storage="local", format="raw", delete=1)
    assert not Path(image).exists()
