"""Tests that the guest runs on exactly one node after a migration's source, target or daemon fails."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock

import guests_world
import msgspec
import pytest
from driven_clock import hurry
from guests_world import World
from migrating_guest import assert_at_target, assert_still_at_source, begin, create
from skips import needs_qemu

from kvorum.core.errors import Conflict, NoQuorum, OutcomeUnknown, Unreachable
from kvorum.core.guest_errors import GuestLocked, MigrationFailed
from kvorum.core.recovery import Recovery
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.migration import recovery
from kvorum.guests.operations.migration import target as target_module
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.recovery import recover_source, stopped_finisher
from kvorum.guests.operations.migration.source import Migration
from kvorum.guests.operations.snapshots.quiesce import resume_if_left_paused
from kvorum.guests.operations.vm.found_running import FoundRunning
from kvorum.guests.qemu import block_nodes
from kvorum.storage.renames import Renames
from kvorum.store import MakeDirectory, Rename
from kvorum.store.edits import ATTEMPTS

pytestmark = needs_qemu


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


@pytest.mark.parametrize("error", [NoQuorum("no quorum"), Conflict("changed")])
async def test_a_commit_that_did_not_happen_leaves_the_guest_running_at_the_source(
    world: World, error: Exception
) -> None:
    await begin(world)
    migration = world.migration()
    commit = migration._commit

    async def failing_commit() -> None:
        # A conflict is tried again, because it may concern only replication.cfg.
        world.nodes["n1"].store.failures = [error] * (ATTEMPTS if isinstance(error, Conflict) else 1)
        await commit()

    migration._commit = failing_commit
    with pytest.raises(MigrationFailed, match=str(error)):
        await migration.run()
    assert_still_at_source(world)


async def test_a_commit_with_unknown_outcome_is_resolved_before_either_side_runs(world: World) -> None:
    await begin(world)
    migration = world.migration()
    commit = migration._commit

    async def lost() -> None:
        await commit()
        raise OutcomeUnknown("the answer was lost")

    migration._commit = lost
    await migration.run()
    await assert_at_target(world)


async def test_cancelling_does_not_undo_a_commit_with_unknown_outcome(world: World) -> None:
    await begin(world)
    migration = world.migration()
    commit, settle = migration._commit, migration._settle

    async def lost() -> None:
        await commit()
        raise OutcomeUnknown("the answer was lost")

    async def cancelled() -> None:
        task.cancel()
        for _ in range(5):  # lets the cancellation arrive
            await asyncio.sleep(0)
        await settle()

    migration._commit, migration._settle = lost, cancelled
    task = asyncio.create_task(migration.run())
    with pytest.raises(asyncio.CancelledError):
        await task
    assert "resuming the guest on this node" not in world.log.lines
    await assert_at_target(world)


async def test_a_daemon_that_exits_during_the_commit_does_not_resume_the_guest(world: World) -> None:
    await begin(world)
    migration = world.migration()
    commit = migration._commit

    async def exit_daemon() -> None:
        await commit()
        raise asyncio.CancelledError  # the event loop cancels all tasks at its end

    migration._commit = exit_daemon
    with pytest.raises(asyncio.CancelledError):
        await migration.run()
    source = world.nodes["n1"].manager
    assert await source.require_running(100).refresh() in ("finish-migrate", "postmigrate")  # both are paused
    await recover_source(source, source.require_running(100))
    assert source.running(100) is None


async def test_a_target_whose_qemu_dies_leaves_the_guest_running_at_the_source(world: World) -> None:
    await begin(world)
    migration = world.migration()
    send = migration._send

    async def kill_target_qemu() -> None:
        guest = world.nodes["n2"].manager.running(100)
        await guest.process.kill()
        await send()

    migration._send = kill_target_qemu
    with pytest.raises(MigrationFailed):
        await migration.run()
    assert_still_at_source(world)


@pytest.mark.parametrize("moment", ["disks are in sync", "memory moves"])
async def test_a_target_that_loses_power_with_a_write_under_way_does_not_hold_the_guest(
    world: World, moment: str
) -> None:
    """The test simulates the power cut by sending SIGSTOP to the target's QEMU.

    To the source, both look the same: the connections stay open, but nothing answers.
    """
    await begin(world, "local")
    guest = world.nodes["n1"].manager.require_running(100)
    migration = world.migration(with_local_disks=True, rate_kib_s=64)
    reached = asyncio.Event()

    async def waiting() -> None:
        reached.set()
        await asyncio.get_running_loop().create_future()

    if moment == "disks are in sync":
        migration._send = waiting
    async with guest.monitor.listen("MIGRATION") as events:
        task = asyncio.create_task(migration.run())
        if moment == "disks are in sync":
            await asyncio.wait_for(reached.wait(), 20)
        else:
            await events.until(lambda event: event.data["status"] == "active", 20)
    target = world.nodes["n2"].manager.running(100)
    assert target is not None
    target.process.signal(signal.SIGSTOP)
    write = {"command-line": 'qemu-io -d scsi0 "aio_write -P 5 0 64k"'}
    assert not await guest.monitor.execute("human-monitor-command", write)
    world.peers.fail["abort"] = Unreachable("node 'n2' can't be reached")
    members = [msgspec.structs.replace(m, online=m.name == "n1") for m in world.shared.membership.members]
    world.shared.set_membership(msgspec.structs.replace(world.shared.membership, members=tuple(members)))
    with pytest.raises(MigrationFailed, match="'n2' is offline; it stays on 'n1'"):
        await asyncio.wait_for(task, 8)
    assert await guest.refresh() == "running"
    assert await guest.monitor.execute("query-block-jobs") == []
    assert not [name for name in await block_nodes.query_nodes(guest.monitor) if name.startswith("mirror")]
    flush = {"command-line": 'qemu-io -d scsi0 "read -P 5 0 64k"'}
    assert "failed" not in await guest.monitor.execute("human-monitor-command", flush)
    await target.process.kill()


async def test_cancelling_cleans_up_both_sides(world: World) -> None:
    await begin(world, "local")
    reached = world.log.wanted["sending the memory"] = asyncio.Event()
    task = asyncio.create_task(world.migration(with_local_disks=True, rate_kib_s=64).run())
    await asyncio.wait_for(reached.wait(), 20)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert_still_at_source(world)
    assert [p.name for p in (world.root / "local/images/100").iterdir()] == ["vm-100-disk-0.qcow2"]


async def test_the_target_runs_the_guest_when_the_source_dies_right_after_the_commit(world: World) -> None:
    await begin(world)
    migration = world.migration()
    world.peers.fail["resume"] = OSError("the source is dead and says nothing")
    await migration.run()
    guest = world.nodes["n2"].manager.running(100)
    async with guest.monitor.listen("RESUME") as events:
        if await guest.refresh() != "running":
            await events.next(10)
    assert await guest.refresh() == "running"


async def test_a_target_whose_qemu_dies_after_the_commit_does_not_wait_for_it_forever(world: World) -> None:
    await begin(world)
    migration = world.migration()
    commit = migration._commit

    async def kill_target_qemu() -> None:
        guest = world.nodes["n2"].manager.running(100)
        assert guest is not None
        await guest.process.kill()
        await commit()

    migration._commit = kill_target_qemu
    await migration.run()
    assert world.log.warnings
    async with asyncio.timeout(20):
        while world.nodes["n2"].incoming._sessions:
            await asyncio.sleep(0.02)


async def test_the_target_cleans_up_when_the_sources_lock_disappears(world: World) -> None:
    """The source's daemon dies before any memory is sent. After its restart, it only unlocks the guest."""
    await begin(world, "local")
    migration, reached, may_end = world.migration(with_local_disks=True), asyncio.Event(), asyncio.Event()

    async def dead() -> None:
        reached.set()
        await may_end.wait()

    migration._send = dead
    task = asyncio.create_task(migration.run())
    await asyncio.wait_for(reached.wait(), 20)
    watcher = world.nodes["n2"].incoming._sessions[100].watcher
    await world.nodes["n1"].manager.registry.edit(100, {}, frozenset({"lock"}), who="root@pam")
    await asyncio.wait_for(asyncio.shield(watcher), 10)
    assert world.nodes["n2"].incoming._sessions == {}
    assert [p.name for p in (world.root / "local/images/100").iterdir()] == ["vm-100-disk-0.qcow2"]
    may_end.set()
    with pytest.raises(MigrationFailed):
        await asyncio.wait_for(task, 30)


@pytest.mark.parametrize("moment", ["while memory moves", "guest stands still at both sides"])
async def test_the_next_daemon_resumes_the_guest_at_the_source(world: World, moment: str) -> None:
    await begin(world)
    node, migration, reached = world.nodes["n1"], world.migration(rate_kib_s=64), asyncio.Event()
    may_end = asyncio.Event()

    async def dead(*_: object) -> None:
        reached.set()
        await may_end.wait()
        raise NoQuorum("the daemon was dead all the time")

    if moment == "while memory moves":
        world.log.wanted["sending the memory"] = reached
    else:
        migration = world.migration()
        migration._commit = dead
    task = asyncio.create_task(migration.run())
    await asyncio.wait_for(reached.wait(), 20)
    migration._carry_out = dead  # nothing is undone
    await node.manager.detach()
    node.rebuild()
    await attach_all(node.manager)
    await recover_source(node.manager, node.manager.require_running(100))
    assert await node.manager.require_running(100).refresh() == "running"
    assert "lock:" not in world.shared.read("nodes/n1/qemu-server/100.conf").text
    assert world.shared.read("nodes/n2/qemu-server/100.conf") is None
    may_end.set()
    with pytest.raises(MigrationFailed):
        await asyncio.wait_for(task, 10)


async def test_a_stopped_guest_whose_source_daemon_died_is_unlocked_and_the_target_cleans_up(
    world: World,
) -> None:
    """The source's restarted daemon finds the migration's lock but no QEMU, and removes the lock.

    The target then gives up the migration and deletes its copy of the disk.
    """
    await create(world, "local", "")
    migration, is_hanging = world.migration(with_local_disks=True), asyncio.Event()

    async def hang() -> None:
        is_hanging.set()
        await asyncio.get_running_loop().create_future()

    migration._copy = hang
    task = asyncio.create_task(migration.run())
    await asyncio.wait_for(is_hanging.wait(), 20)
    target_copy = world.root / "local/images/100/vm-100-disk-1.qcow2"
    assert target_copy.exists()
    node = world.nodes["n1"]
    node.rebuild()
    await stopped_finisher(node.manager).finish(None)
    assert "lock:" not in world.shared.read("nodes/n1/qemu-server/100.conf").text
    async with asyncio.timeout(10):
        while target_copy.exists():
            await asyncio.sleep(0.02)
    assert (world.root / "local/images/100/vm-100-disk-0.qcow2").exists()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def die_before_the_commit(world: World) -> Migration:
    """Sends all memory, and then replaces the source's daemon with a new one that has not recovered yet."""
    node, migration = world.nodes["n1"], world.migration()

    async def exit_daemon() -> None:
        raise asyncio.CancelledError  # the event loop cancels all tasks at its end

    with pytest.MonkeyPatch.context() as patch, pytest.raises(asyncio.CancelledError):
        patch.setattr(migration, "_commit", exit_daemon)
        await migration.run()
    await node.manager.detach()
    node.rebuild()
    await attach_all(node.manager)
    async with asyncio.timeout(10):
        while await node.manager.require_running(100).refresh() == "finish-migrate":
            await asyncio.sleep(0.01)  # QEMU has no event for this change
    return migration


@pytest.mark.parametrize("step", ["_stop_sending", "settle"])
async def test_the_next_daemon_ends_its_qemu_if_the_commit_lands_late(
    world: World, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    await begin(world)
    migration = await die_before_the_commit(world)
    real = getattr(recovery, step)

    async def overtaken(*_: object) -> None:
        monkeypatch.setattr(recovery, step, real)
        await migration._commit()
        if step == "settle":
            raise OutcomeUnknown("the membership has changed")

    monkeypatch.setattr(recovery, step, overtaken)
    source = world.nodes["n1"].manager
    await recover_source(source, source.require_running(100))
    assert source.running(100) is None


@pytest.mark.parametrize("obstacle", ["no quorum", "no answer", "the unlock fails"])
async def test_the_recovery_repeats_the_clean_up_until_the_guest_runs_unlocked(
    world: World, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    hurry()
    await begin(world)
    await die_before_the_commit(world)
    node, membership = world.nodes["n1"], world.shared.membership
    guest, found = node.manager.require_running(100), node.services.get(FoundRunning)
    finishers = [found.finisher, found.migrations_finisher]
    assert all(finisher in node.services.get(Recovery).finishers for finisher in finishers)
    daemons_recovery, log = Recovery(node.store, finishers), world.log
    found.note([guest])
    with monkeypatch.context() as patch:
        if obstacle == "no quorum":
            world.shared.set_membership(msgspec.structs.replace(membership, quorate=False))
        elif obstacle == "no answer":
            patch.setattr(guest, "responsive", asyncio.Event())
            patch.setattr(guest.responsive, "set", lambda: None)  # the heartbeat still gets its answers
        else:
            patch.setattr(node.manager.registry, "edit", AsyncMock(side_effect=Conflict("changed")))
        await found.finisher.finish(None)
        await daemons_recovery.finish_now(log)
        assert await guest.refresh() == ("running" if obstacle == "the unlock fails" else "postmigrate")
        (pending,) = await daemons_recovery.pending()
        assert pending.text == "a migration of VM 100 was not completed"
        assert node.manager.gate.busy(100) is None
    world.shared.set_membership(membership)
    async with daemons_recovery.running(), asyncio.timeout(60):
        while node.manager.registry.lock(100):
            await asyncio.sleep(0.01)
    assert await guest.refresh() == "running" and await daemons_recovery.pending() == []


async def test_the_next_daemon_leaves_a_busy_guest_alone(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await begin(world)
    await die_before_the_commit(world)
    monkeypatch.setattr("kvorum.guests.model.gate.gate.BUSY_WAIT_S", 0.0)
    manager = world.nodes["n1"].manager
    guest = manager.require_running(100)
    async with manager.gate.hold(Operation(Kind.UNLOCK, 100, Origin.USER)):
        with pytest.raises(GuestLocked):
            await recover_source(manager, guest)
    assert await guest.refresh() == "postmigrate"


@pytest.mark.parametrize("paused", [True, False])
async def test_the_next_daemon_resumes_the_guest_unless_it_was_paused_before(
    world: World, paused: bool
) -> None:
    await begin(world)
    node = world.nodes["n1"]
    await node.manager.suspend(100)
    world.peers.fail["prepare"] = Unreachable("node 'n2' can't be reached")
    with pytest.raises(MigrationFailed):  # an earlier attempt must not count
        await world.migration().run()
    world.peers.fail.clear()
    if not paused:
        await node.manager.resume(100)
    await die_before_the_commit(world)
    guest = node.manager.require_running(100)
    await recover_source(node.manager, guest)
    assert (await guest.refresh() != "running") == paused
    await node.manager.resume(100)
    assert await guest.refresh() == "running"


@pytest.mark.parametrize("committed", [True, False])
async def test_an_unfinished_operation_does_not_resume_a_guest_whose_memory_was_sent(
    world: World, committed: bool
) -> None:
    """The guest may already run on the target."""
    await begin(world)
    node = world.nodes["n1"]
    guest = node.manager.require_running(100)
    node.manager.starter.update_record(guest, msgspec.structs.replace(guest.record, needs_resume=True))
    migration = await die_before_the_commit(world)
    if committed:
        await migration._commit()
    guest = node.manager.require_running(100)
    await resume_if_left_paused(node.manager, guest)
    assert await guest.refresh() == "postmigrate"


@pytest.mark.parametrize("needs_resume", [True, False])
async def test_the_target_resumes_a_paused_guest_if_its_source_still_had_to(
    world: World, needs_resume: bool
) -> None:
    await begin(world)
    manager = world.nodes["n1"].manager
    guest = manager.require_running(100)
    await guest.pause()
    manager.starter.update_record(guest, msgspec.structs.replace(guest.record, needs_resume=needs_resume))
    await world.migration().run()
    arrived = world.nodes["n2"].manager.require_running(100)
    assert await arrived.refresh() == ("running" if needs_resume else "paused")


@pytest.mark.xfail(strict=True, reason="a user's pause does not end the retries of a failed resume")
async def test_a_users_pause_outlasts_a_resume_that_is_still_due(world: World) -> None:
    await begin(world)
    manager = world.nodes["n1"].manager
    guest = manager.require_running(100)
    manager.starter.update_record(guest, msgspec.structs.replace(guest.record, needs_resume=True))
    await manager.suspend(100)
    await resume_if_left_paused(manager, guest)
    assert await guest.refresh() == "paused"


@pytest.mark.parametrize("ending", ["committed", "cancelled", "moved by hand"])
async def test_a_target_that_was_cut_off_for_long_boots_the_guest_only_after_a_commit(
    world: World, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    """The target sees the store's change only after it has given up and ended its QEMU."""
    monkeypatch.setattr(target_module, "ORPHAN_S", 0.05)
    hurry(10)
    await begin(world)
    migration = await die_before_the_commit(world)
    source, node = world.nodes["n1"].manager, world.nodes["n2"]
    session = node.incoming._sessions[100]
    await asyncio.wait_for(session.guest.process.ended.wait(), 10)
    await source.end(100, "migrated")
    if ending == "committed":
        await migration._commit()
    elif ending == "cancelled":
        await stopped_finisher(source).finish(None)
    else:
        rename = Rename("nodes/n1/qemu-server/100.conf", "nodes/n2/qemu-server/100.conf")
        await world.shared.transact([MakeDirectory("nodes/n2/qemu-server"), rename])
        members = [msgspec.structs.replace(m, online=m.name == "n2") for m in world.shared.membership.members]
        world.shared.set_membership(msgspec.structs.replace(world.shared.membership, members=tuple(members)))
    await asyncio.wait_for(session.watcher, 20)
    if ending == "committed":
        await assert_at_target(world)
    else:
        assert node.manager.running(100) is None


async def restart_target(world: World) -> None:
    """Starts the target's recovery anew, without a waiting QEMU, and waits until it has ended."""
    node = world.nodes["n2"]
    renames = node.services.get(Renames)
    node.incoming = target_module.Incoming(
        node.manager, node.storages, renames, node.paths.state, lambda: node.services.get(Copies)
    )
    await node.incoming.recover()
    await asyncio.wait_for(node.incoming._sessions[100].watcher, 20)
    await node.incoming.close()


async def test_a_target_that_was_cut_off_and_restarted_leaves_the_start_to_the_admin(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The restarted daemon can't tell a commit from a configuration that was moved and unlocked by hand."""
    monkeypatch.setattr(target_module, "ORPHAN_S", 0.05)
    hurry(10)
    await begin(world)
    migration = await die_before_the_commit(world)
    node = world.nodes["n2"]
    await asyncio.wait_for(node.incoming._sessions[100].guest.process.ended.wait(), 10)
    await node.incoming.close()
    await world.nodes["n1"].manager.end(100, "migrated")
    await migration._commit()
    await restart_target(world)
    assert node.manager.running(100) is None
    await node.manager.start(100)
    await assert_at_target(world)


async def test_a_template_gets_its_base_volumes_even_if_the_target_rebooted_after_the_commit(
    world: World,
) -> None:
    hurry(10)
    await create(world, "local")
    await world.nodes["n1"].templates.make(100, who="root@pam", log=world.log)
    node, migration = world.nodes["n2"], world.migration()
    commit = migration._commit

    async def rebooting() -> None:
        await node.incoming.close()
        await node.manager.end(100, "the node reboots")
        await commit()

    migration._commit = rebooting
    world.peers.fail["resume"] = Unreachable("node 'n2' can't be reached")
    await migration.run()
    await restart_target(world)
    base = node.manager.registry.config(100).disks["scsi0"].volume
    assert "base-100-disk" in base.name and node.storages.of(base).path(base).exists()


@pytest.mark.parametrize("confirms", [True, False])
async def test_the_log_reports_success_only_if_the_target_confirms(world: World, confirms: bool) -> None:
    await begin(world)
    if not confirms:
        world.peers.fail["resume"] = Unreachable("node 'n2' can't be reached")
    await world.migration().run()
    assert ("migration finished successfully" in world.log.text) == confirms
    assert ("run 'qm status 100' there" in world.log.text) != confirms
