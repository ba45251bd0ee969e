"""Tests live migrations of a guest that stays in sync, on three nodes in one process."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from sync_world import JOB, KEYS, World, world_fixture  # noqa: F401
from three_nodes import TaskFailed, until

from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.operations.migration import arrival
from kvorum.guests.operations.migration import target as incoming
from kvorum.guests.operations.migration.sequence import Do
from kvorum.guests.operations.migration.source import Migration
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.point_snapshots import removal
from kvorum.replication.records import failover
from kvorum.replication.sync.turn import SyncTurn
from kvorum.replication.transfer.target import Receiver


async def migrate(world: World, target: str) -> str:
    return await world.operate("POST", "migrate", target=target, online=1, **{"with-local-disks": 1})


async def settled(world: World) -> None:
    """Wait until the guest's node has no replica of it."""
    receiver = world.cluster[world.cluster.node_of(100)].service(Receiver)
    await until(lambda: not receiver.replicas.all() and not receiver.sessions.attached())


@contextlib.contextmanager
def after_step(step: Do, then: Callable[[], Awaitable[object]]) -> Any:
    """Run ``then`` when a migration has carried out a step."""
    carry_out = Migration._carry_out

    async def interrupted(migration: Migration, action: Do) -> None:
        await carry_out(migration, action)
        if action is step:
            await then()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Migration, "_carry_out", interrupted)
        yield


@contextlib.asynccontextmanager
async def halted_after(world: World, step: Do) -> AsyncIterator[asyncio.Event]:
    """Migrate to n2 up to a step. The migration goes on when the yielded event is set."""
    reached, goes_on = asyncio.Event(), asyncio.Event()

    async def halt() -> None:
        reached.set()
        await goes_on.wait()

    with after_step(step, halt):
        parameters = {"target": "n2", "online": 1, "with-local-disks": 1}
        await world.cluster.call("POST", f"{world.cluster.vm(100)}/migrate", parameters)
        try:
            await until(reached.is_set)
            yield goes_on
        finally:
            goes_on.set()  # a step after the commit can't be cancelled


@pytest.mark.parametrize("storage", ["local", "thin"])
async def test_a_guest_migrates_back_and_forth_and_is_in_sync_throughout(world: World, storage: str) -> None:
    cluster = world.cluster
    if storage == "thin":
        await cluster.add_lvm()
    await world.start(storage)
    async with world.staying_in_sync():
        for number, target in enumerate(("n2", "n1", "n2")):
            session, log = world.session, await migrate(world, target)
            print(log)
            assert "nothing is sent" in log and "WARN" not in log and "leaves sync" not in log
            assert ("this node copies it" in log) == (storage == "local" and number == 0)
            assert not {Do.MIRROR.value, Do.FINISH_DISKS.value, Do.FREE_DISKS.value} & {*log.splitlines()}
            await world.in_sync(after=session)
            await settled(world)
            await world.assert_equal_disks()
            assert [disk.file.count("-disk-") for disk in cluster.config(100).disks.values()] == [1, 1]
        await cluster.run_replication(100)
    assert [len(cluster[node].images()) for node in ("n1", "n2")] == [2 * (storage == "local")] * 2

    session = world.session
    world.signal_server(signal.SIGKILL, "n1")
    await world.in_sync(after=session)
    log = await cluster.call("GET", f"/nodes/n2/replication/{JOB}/log")
    assert sum("(changes)" in line["t"] for line in log) == len(KEYS), log
    await world.assert_equal_disks()
    assert len(world.witness.boots) == 1


async def test_snapshots_restore_points_and_an_efi_disk_move_in_sync(world: World) -> None:
    cluster = world.cluster
    await world.start(second="qcow2", efidisk0="local:1,efitype=4m,format=qcow2")
    session = world.session
    await world.operate("POST", "snapshot", snapname="one")
    await world.in_sync(after=session)
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"points": 3})
    await cluster.run_replication(100)
    async with world.staying_in_sync():
        for target in ("n2", "n1"):
            session, log = world.session, await migrate(world, target)
            assert "nothing is sent" in log and "WARN" not in log
            await world.in_sync(after=session)
            await settled(world)
            await world.assert_equal_disks()
    await world.operate("POST", "snapshot/one/rollback")


async def test_a_paused_guest_migrates_in_sync(world: World) -> None:
    await world.start()
    await world.operate("POST", "status/suspend")
    async with world.staying_in_sync():
        await migrate(world, "n2")
        await settled(world)
        await world.cluster.run_replication(100)
        await world.operate("POST", "status/resume")
        await world.in_sync()
    await world.assert_equal_disks()


async def test_an_aborted_migration_leaves_the_guest_in_sync(world: World) -> None:
    cluster = world.cluster
    await world.start()
    session, images = world.session, cluster["n1"].images()

    async def fail() -> None:
        await asyncio.sleep(1.2 if step is Do.FINISH_MEMORY else 0)  # a probe finds the disks inactive
        raise GuestError("a test")

    async with world.staying_in_sync():
        for step in (Do.PREPARE, Do.SEND, Do.FINISH_MEMORY):
            with after_step(step, fail), pytest.raises(TaskFailed, match="a test"):
                await migrate(world, "n2")
            assert await world.in_sync() == session and cluster["n1"].images() == images
            await settled(world)
        await cluster.run_replication(100)
        await world.assert_equal_disks()


@pytest.mark.parametrize("step", [Do.COMMIT, Do.RESUME_TARGET])
async def test_no_write_is_lost_if_the_new_primary_dies_right_after_the_commit(
    world: World, step: Do
) -> None:
    cluster = world.cluster
    await world.start()
    await cluster.manage(100)
    async with halted_after(world, step) as goes_on:
        if step is Do.RESUME_TARGET:
            await world.witness.sees_writes("n2")
        await cluster["n2"].kill()
        goes_on.set()
    await until(lambda: len(world.witness.boots) == 2)
    await world.witness.sees_writes("n1")
    record = failover.read(cluster.store, 100)
    assert record is not None and record.lost_s == 0


@pytest.mark.parametrize("step", [Do.MIRROR, Do.FINISH_MEMORY, Do.COMMIT])
async def test_no_write_is_lost_if_the_source_dies(world: World, step: Do) -> None:
    cluster = world.cluster
    await world.start()
    session = world.session
    async with halted_after(world, step) as goes_on:
        killing = asyncio.create_task(cluster["n1"].kill())
        await asyncio.sleep(0)
        goes_on.set()
        await killing
    if step is not Do.COMMIT:
        task = await cluster.take_over("n2", JOB)
        assert "was in sync" in task.log
        await world.operate("POST", "status/start")
    await world.witness.sees_writes("n2")
    await cluster["n1"].boot()
    await world.in_sync(after=session)
    await world.assert_equal_disks()
    assert len(world.witness.boots) == 1 + (step is not Do.COMMIT)


async def test_a_replica_that_fails_the_first_write_after_the_arrival_is_not_taken_for_the_local_disk(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.start()
    is_complete, resume = arrival.is_memory_complete, RunningGuest.resume

    async def until_failed(guest: RunningGuest) -> None:
        """A busy daemon goes on only when the write has failed."""
        await resume(guest)
        if guest.is_incoming:
            await is_complete(guest)
            await until(lambda: guest.io_error)
            await asyncio.sleep(1.3)  # QEMU reports the device again after a second, and the quorum after two

    monkeypatch.setattr(RunningGuest, "resume", until_failed)
    async with halted_after(world, Do.COMMIT) as goes_on:
        killing = asyncio.create_task(world.cluster["n1"].kill())
        await asyncio.sleep(0)
        goes_on.set()
        await killing
    await world.witness.sees_writes("n2")
    assert world.cluster["n2"].service(DiskFailures).of(100) is None


@pytest.mark.parametrize("step", [Do.MIRROR, Do.FINISH_MEMORY])
async def test_the_guest_stays_if_its_replica_fails_during_the_migration(world: World, step: Do) -> None:
    await world.start()
    session = world.session

    async def fail() -> None:
        if step is Do.MIRROR:
            world.signal_server(signal.SIGKILL)
        else:
            await world.cluster["n2"].kill()
        await until(lambda: not world.session)

    with after_step(step, fail), pytest.raises(TaskFailed, match="stays on 'n1'"):
        await migrate(world, "n2")
    await world.witness.sees_writes("n1")
    if step is not Do.MIRROR:
        await world.cluster["n2"].boot()
    await world.in_sync(after=session)
    await world.assert_equal_disks()


@pytest.mark.parametrize("step", [Do.MIRROR, Do.FINISH_MEMORY, Do.COMMIT, Do.TURN])
@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_daemon_restarts_in_the_middle(
    world: World, node: str, step: Do, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The source's daemon ends as if it were killed: it carries out no further step."""
    cluster = world.cluster
    monkeypatch.setattr(incoming, "TURN_S", 3.0)
    await world.start()

    async def nothing(*_: object) -> None:
        raise asyncio.CancelledError

    async with halted_after(world, step) as goes_on:
        with pytest.MonkeyPatch.context() as patch:
            if node == "n1":
                patch.setattr(Migration, "_attempt", nothing)
                patch.setattr(SyncTurn, "undo", nothing)
                patch.setattr("kvorum.guests.operations.volumes.unfinished.Unfinished._clean_up", nothing)
                goes_on.set()
                await cluster[node]._stop_daemon()
        await (cluster[node]._start_daemon() if node == "n1" else cluster[node].restart_daemon())
        goes_on.set()
    has_moved = node == "n2" or step in (Do.COMMIT, Do.TURN)
    await until(lambda: not cluster.config(100).lock)
    await world.witness.sees_writes("n2" if has_moved else "n1")
    await world.in_sync()
    await settled(world)
    await world.assert_equal_disks()
    assert len(world.witness.boots) == 1


async def test_a_clean_up_that_takes_the_guest_out_of_sync_withdraws_the_session_first(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    remove, cleaned, checked = CopyKeeper._remove, asyncio.Event(), asyncio.Event()

    async def out_of_sync(keeper: CopyKeeper, replica: Any, *, stays_in_sync: bool) -> None:
        async with keeper._manager.gate.hold(removal(100)):
            cleaned.set()
            await checked.wait()
        await remove(keeper, replica, stays_in_sync=False)

    await world.start()
    monkeypatch.setattr(CopyKeeper, "_remove", out_of_sync)
    migration = asyncio.create_task(migrate(world, "n2"))
    await until(cleaned.is_set)
    await world.witness.sees_writes("n2")
    assert await world.differences() and not world.session
    checked.set()
    await migration
    await settled(world)
    await world.assert_equal_disks()


async def test_a_qemu_that_a_migration_has_left_behind_does_not_prevent_a_failover(world: World) -> None:
    cluster = world.cluster
    await world.start()
    await cluster.manage(100)
    async with halted_after(world, Do.RESUME_TARGET) as goes_on:
        with pytest.MonkeyPatch.context() as patch:
            for step in ("migration.source.Migration._attempt", "volumes.unfinished.Unfinished._clean_up"):
                patch.setattr(
                    f"kvorum.guests.operations.{step}", AsyncMock(side_effect=asyncio.CancelledError)
                )
            goes_on.set()
            await cluster["n1"]._stop_daemon()
    await world.witness.sees_writes("n2")
    await cluster["n2"].kill()
    await cluster["n1"]._start_daemon()
    await until(lambda: len(world.witness.boots) == 2)
    await world.witness.sees_writes("n1")


async def test_a_migration_says_why_it_leaves_sync(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.start()
    session = world.session

    async def refuse(*_: object) -> None:
        raise GuestError("no space")

    monkeypatch.setattr(Receiver, "open_turned_session", refuse)
    log = await migrate(world, "n2")
    assert "can't stay in sync during this migration, because no space" in log and "only changes" in log
    await world.in_sync(after=session)
    await world.assert_equal_disks()


async def test_a_restore_point_that_is_being_read_outlasts_the_migration(world: World) -> None:
    cluster = world.cluster
    await world.start(second="qcow2")
    point, replicas = world.replica().points[-1], cluster["n2"].service(Receiver).replicas

    def disks_with_point() -> int:
        images = [cluster.image("n2", VolumeId.parse(d.file)) for d in cluster.config(100).disks.values()]
        lists = [subprocess.check_output(["qemu-img", "snapshot", "-lU", each], text=True) for each in images]
        return sum(point.snapshot in each for each in lists)

    with replicas.holding(JOB, point.id):
        await migrate(world, "n2")
        assert disks_with_point() == len(KEYS)
    await settled(world)
    await world.in_sync()
    assert disks_with_point() == 0


async def test_a_disk_that_ignores_flushes_is_durable_before_it_becomes_the_replica(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a power cut takes data from the restore point, on which the next catch-up builds."""
    cluster, synced, fdatasync = world.cluster, list[Path](), os.fdatasync
    await world.create()
    disk = cluster.config(100).disks["scsi0"]
    await world.cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi0": f"{disk.file},cache=unsafe"})
    await world.add_job()
    await world.operate("POST", "status/start")
    await world.in_sync()

    def note(descriptor: int) -> None:
        synced.append(Path(f"/proc/self/fd/{descriptor}").readlink())
        fdatasync(descriptor)

    async def watch() -> None:
        monkeypatch.setattr(os, "fdatasync", note)

    async def unwatch() -> None:
        monkeypatch.setattr(os, "fdatasync", fdatasync)

    image = cluster.image("n1", VolumeId.parse(disk.file))
    with after_step(Do.SEND, watch), after_step(Do.FINISH_MEMORY, unwatch):
        await migrate(world, "n2")
    assert image in synced
