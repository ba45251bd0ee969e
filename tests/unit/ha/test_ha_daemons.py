"""Tests that one node's LRM, manager and pvedaemon agent keep a guest in its requested state."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import time
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from driven_clock import elapse, hurry
from ha_node import FAST, World, cancelled_at_the_end, until
from ha_node import world as world
from msgspec import structs

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.reconciler import TICK_S, running
from kvorum.ha import closing
from kvorum.ha.agent import Leaving
from kvorum.ha.daemons import agent as agent_module
from kvorum.ha.daemons import (
    disk_check,
    late_resets,
    lease_losses,
    leaving,
    run_state,
    waivers,
    wire,
)
from kvorum.ha.daemons import lrm as lrm_module
from kvorum.ha.daemons.cluster import Cluster
from kvorum.ha.daemons.crm import Crm
from kvorum.ha.daemons.guard import Guard
from kvorum.ha.daemons.lrm import Lrm
from kvorum.ha.fencing import departure, watchdogs
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.heartbeat import Beat, Incarnation
from kvorum.ha.fencing.lease import Lease
from kvorum.ha.manager import status_file
from kvorum.ha.manager.orders import ArmOrder, MaintenanceOrder, ResourceOrder
from kvorum.ha.model import Disarm, ManagerStatus, Mode, State, Status, Stop
from kvorum.ha.problems import reset_problems, watchdog_problems
from kvorum.ha.settings.changes import queue_order, read_status
from kvorum.ha.status import reports
from kvorum.ha.status.reports import lrm_reports
from kvorum.replication.records import announcement
from kvorum.store import Delete, Expect, Operation, Store

Patch = pytest.MonkeyPatch


async def test_a_guest_is_started_restarted_and_stopped_as_requested(world: World) -> None:
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        assert world.device.received[0] == "feed 1"
        world.guests.change(100, False)  # it crashes
        await until(lambda: world.guests.started == {100})
        assert world.guests.starts == 2
        await world.configure("vm: 100\n\tstate stopped\n")
        await until(lambda: not world.guests.started and world.state() is State.STOPPED)
        await until(lambda: world.device.received[-1] == "close")


async def test_without_a_watchdog_no_guest_is_started(world: World) -> None:
    world.device.path.unlink()
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.state() is State.STARTED)
        await asyncio.sleep(0.5)
        assert world.guests.starts == 0


async def test_a_slow_watchdog_is_armed_only_after_the_store_has_its_time(
    world: World, monkeypatch: Patch
) -> None:
    transact, attempts, has_quorum = world.store.transact, list[object](), False

    async def without_quorum_for_the_record(operations: Sequence[Operation], *args: Any, **more: Any) -> int:
        if not has_quorum and any(operation.path == late_resets.path("n1") for operation in operations):
            attempts.append(operations)
            raise NoQuorum("no quorum")
        return await transact(operations, *args, **more)

    monkeypatch.setattr(world.store, "transact", without_quorum_for_the_record)
    monkeypatch.setattr(watchdogs, "PUNCTUAL", frozenset())
    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: lrm._needs_lease)
        attempts.clear()
        await until(lambda: len(attempts) > 5)
        assert (world.device.connections, world.guests.starts) == (0, 0)
        has_quorum = True
        await until(lambda: world.guests.started == {100})
        assert late_resets.read(world.store, ["n1"])["n1"].reset_s == 2
        beat = wire.decode(world.store.published(lrm_module.BEAT)["n1"])
        assert beat is not None and beat.fenced == FAST.fenced + 1
    monkeypatch.undo()
    async with world.running():
        await until(lambda: late_resets.read(world.store, ["n1"]) == {})


async def test_the_lease_is_longer_while_heartbeats_come_only_through_the_store(
    world: World, monkeypatch: Patch
) -> None:
    published, transact, numbers, refused = world.store.published, world.store.transact, count(1), []

    def with_peer(key: str) -> Any:
        beat = Beat("n2", Incarnation(1, 1), next(numbers), {}, {})
        return {**published(key), "n2": wire.encode(beat)} if key == lrm_module.BEAT else published(key)

    def own_beat() -> Any:
        return wire.decode(published(lrm_module.BEAT)["n1"])

    async def refusing(operations: Sequence[Operation], *args: Any, **more: Any) -> int:
        if len(refused) < 5 and any(each.path == late_resets.path("n1") for each in operations):
            refused.append(own_beat().fenced)
            raise NoQuorum("no quorum")
        return await transact(operations, *args, **more)

    cluster = Cluster(Ballot(1, {"n1": 2, "n2": 1}), pause_s=0.1)
    monkeypatch.setattr(lrm_module, "read_cluster", lambda store: cluster)
    monkeypatch.setattr(world.store, "published", with_peer)
    monkeypatch.setattr(world.store, "transact", refusing)
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100} and "n1" in lrm_reports(world.store))
        await until(lambda: own_beat().fenced > FAST.fenced and own_beat().misses_datagrams)
        assert refused == [FAST.fenced] * 5
        record = late_resets.read(world.store, ["n1"])["n1"]
        assert FAST.wait_for(record.reset_s) == pytest.approx(own_beat().fenced)
        assert [each.code for each in await watchdog_problems(world.store)] == ["heartbeat-port-closed"]


@pytest.mark.parametrize("stored", [b'{"reset": 333, "reason": "Patient.", "extension": 328}', None])
async def test_a_long_lease_of_the_previous_run_keeps_its_record_and_is_not_renewed(
    world: World, stored: bytes | None
) -> None:
    """The previous release has such leases. Its record may be lost too."""
    for folder in (world.paths.run, world.paths.state):
        folder.mkdir(parents=True)
    run_state.save_run(world.paths.run, run_state.Run(1, 1, time.monotonic() + 300, True, 1.0))
    if stored:
        await world.store.write(late_resets.path("n1"), stored.decode())

    def record() -> Any:
        return late_resets.read(world.store, ["n1"]).get("n1")

    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        await until(lambda: record() and record().reason == late_resets.INHERITED)
        assert record().extension_s == 328
        beat = wire.decode(world.store.published(lrm_module.BEAT)["n1"])
        assert beat is not None and beat.fenced == FAST.fenced


@pytest.mark.parametrize("returns", [False, True])
async def test_the_next_boot_knows_whether_a_lost_network_has_reset_the_node(
    world: World, monkeypatch: Patch, returns: bool
) -> None:
    published, numbers, is_connected = world.store.published, count(1), True

    def with_peer(key: str) -> Any:
        own = wire.decode(published(key).get("n1", b"")) if key == lrm_module.BEAT else None
        if own is None or not is_connected:
            return published(key)
        beat = Beat("n2", Incarnation(1, 1), next(numbers), {"n1": (own.incarnation, own.number)}, {})
        return {**published(key), "n2": wire.encode(beat)}

    monkeypatch.setattr(lrm_module, "read_cluster", lambda store: Cluster(Ballot(1, {"n1": 1, "n2": 1})))
    monkeypatch.setattr(world.store, "published", with_peer)
    monkeypatch.setattr(Guard, "_is_overdue", lambda self, lease: False)
    note = world.paths.state / lease_losses.LOSS
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        is_connected = False
        await until(note.exists)
        is_connected = returns
        await until(lambda: note.exists() != returns)
    assert await reset_problems(world.store, world.paths.state) == []
    (world.paths.run / run_state.RUN).unlink()
    async with world.lrm_running():
        problems = await reset_problems(world.store, world.paths.state)
    assert [each.code for each in problems] == ([] if returns else ["reset-by-watchdog"])


async def test_a_node_whose_lease_ended_while_the_lrm_was_paused_is_reset_at_once(world: World) -> None:
    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        (watchdog,), liveness = lrm._guard.armed.values(), lrm._liveness
        assert liveness is not None
        feed = watchdog.feed

        def feed_after_a_pause() -> None:
            liveness.lease.until = 0.0
            feed()

        watchdog.feed = feed_after_a_pause  # type: ignore[method-assign]
        await until(lambda: "feed 0" in world.device.received)
        await lrm.leave()
    assert world.device.received[-1] == "feed 0"


async def test_a_node_whose_system_disk_takes_no_writes_is_reset(world: World, monkeypatch: Patch) -> None:
    monkeypatch.setattr(disk_check, "INTERVAL_S", 0.05)
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        assert "feed 0" not in world.device.received
        monkeypatch.setattr(disk_check, "WRITE_TIMEOUT_S", 0.3)
        file = world.paths.state / disk_check.FILE
        while not file.is_dir():
            file.unlink(missing_ok=True)
            with contextlib.suppress(FileExistsError):  # a running check has created the file again
                file.mkdir()
        await until(lambda: "feed 0" in world.device.received)


async def test_a_node_that_has_waited_long_for_its_lease_is_not_reset(
    world: World, monkeypatch: Patch
) -> None:
    monkeypatch.setattr(Lease, "holds", lambda self, now: False)
    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: lrm._needs_lease)
        lrm._guard.disk._succeeded_at -= (
            2 * disk_check.WRITE_TIMEOUT_S
        )  # as after a long wait for the other nodes
        heartbeat = world.store.published(lrm_module.BEAT).get("n1")
        await until(lambda: world.store.published(lrm_module.BEAT).get("n1") != heartbeat)
        heartbeat = world.store.published(lrm_module.BEAT).get(
            "n1"
        )  # the first may be from an earlier second
        await until(lambda: world.store.published(lrm_module.BEAT).get("n1") != heartbeat)
        monkeypatch.undo()
        await until(lambda: world.guests.started == {100} or "feed 0" in world.device.received)
        assert not lrm._guard.is_resetting


async def test_where_the_system_disk_takes_no_write_no_guest_is_started(world: World) -> None:
    (world.paths.state / disk_check.FILE).mkdir(parents=True)
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.device.received != [])
        await asyncio.sleep(0.3)
        assert world.guests.starts == 0


async def test_a_full_disk_is_no_reason_to_reset_a_node(world: World, monkeypatch: Patch) -> None:
    def full(*args: object, **more: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        monkeypatch.setattr(run_state, "save_run", full)
        monkeypatch.setattr(run_state, "save_ballots", full)
        line_count = len(world.device.received)
        await until(lambda: len(world.device.received) > line_count + 5)
        assert {"close", "feed 0"}.isdisjoint(world.device.received)


async def test_a_guest_that_never_starts_is_given_up_until_it_is_disabled(world: World) -> None:
    world.guests.fails = True
    async with world.running():
        await world.configure("vm: 100\n\tmax_restart 1\n\tmax_relocate 0\n")
        await until(lambda: world.state() is State.ERROR)
        assert world.guests.starts == 2
        await until(lambda: any("stops trying" in line for line in world.log))
        await world.configure("vm: 100\n\tstate disabled\n")
        await until(lambda: world.state() is State.STOPPED)


async def test_a_start_waits_for_the_operation_that_holds_the_guest(world: World, monkeypatch: Patch) -> None:
    hurry(20)
    world.guests.is_busy = True
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.refusals > 2 or world.guests.starts > 0)
        assert world.guests.starts == 0
        world.guests.is_busy = False
        await until(lambda: world.guests.started == {100})


@pytest.mark.parametrize("other", ["holds it", "has started it"])
async def test_a_start_that_another_operation_overtakes_has_not_failed(
    world: World, monkeypatch: Patch, other: str
) -> None:
    async def overtaken(vmid: int, log: TaskLog) -> None:
        world.guests.is_busy = other == "holds it"
        world.guests.change(vmid, other == "has started it")
        raise KvorumError("another operation was first")

    finish = Mock(wraps=agent_module.decisions.finish)
    hurry(20)
    monkeypatch.setattr(agent_module.decisions, "finish", finish)
    monkeypatch.setattr(world.guests, "start", overtaken)
    async with world.running():
        await world.configure("vm: 100\n\tmax_restart 0\n\tmax_relocate 0\n")
        await until(lambda: world.guests.refusals > 2 or bool(world.guests.started) or finish.called)
        world.guests.change(100, True)
        await until(
            lambda: world.state() is State.ERROR or read_status(world.store).resources["vm:100"].running
        )
    finish.assert_not_called()


async def test_a_node_that_is_switched_off_stops_its_guests_and_announces_its_shutdown(
    world: World, monkeypatch: Patch
) -> None:
    async def power_off() -> Leaving:
        return Leaving.POWER_OFF

    monkeypatch.setattr(lrm_module, "detect_exit_reason", power_off)
    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        await lrm.leave()
        assert world.guests.is_going and not world.guests.started
        assert not waivers.read(world.store, ["n1"])


async def test_without_a_manager_an_lrm_disarms_only_after_the_store_has_its_waiver(
    world: World, monkeypatch: Patch
) -> None:
    transact, refusals, has_quorum = world.store.transact, list[object](), False

    async def without_quorum_for_waivers(operations: Sequence[Operation], *args: Any, **more: Any) -> int:
        version = await transact(operations, *args, **more)
        if not has_quorum and any(operation.path == waivers.path("n1") for operation in operations):
            refusals.append(operations)
            raise OutcomeUnknown("the node's copy shows the write, but the others may not have it")
        return version

    monkeypatch.setattr(departure, "FREEZE_WAIT_S", 0.1)
    monkeypatch.setattr(world.store, "transact", without_quorum_for_waivers)
    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: world.state() is State.STARTED and world.guests.started == {100})
        with monkeypatch.context() as patch:
            patch.setattr(Crm, "_is_leader", lambda self: False)
            leaving = asyncio.create_task(lrm.leave())
            await until(lambda: len(refusals) > 3)
            assert "close" not in world.device.received
            has_quorum = True
            await leaving
            await until(lambda: world.device.received[-1] == "close")
            assert waivers.read(world.store, ["n1"])["n1"].leavers == ("n1",)
            assert (world.state(), world.guests.started) == (State.STARTED, {100})
    async with world.running():
        await until(lambda: not waivers.read(world.store, ["n1"]) and world.device.received[-1] != "close")
        assert world.guests.starts == 1


async def test_a_waiver_stays_until_the_store_confirms_that_the_guests_need_none(
    world: World, monkeypatch: Patch
) -> None:
    transact, refusals = world.store.transact, list[object]()

    def disarmed(store: Store) -> ManagerStatus:
        status = read_status(store)
        resources = {sid: replace(entry, seen=False) for sid, entry in status.resources.items()}
        return replace(status, resources=resources, disarm=Disarm(freeze=False, complete=True))

    async def unconfirmed(operations: Sequence[Operation], expect: Sequence[Expect] = (), **more: Any) -> int:
        if not operations and any(entry.path == status_file.FILE for entry in expect):
            refusals.append(expect)
            raise NoQuorum("the other nodes are away")
        return await transact(operations, expect, **more)

    def asked_again() -> bool:
        world.guests.change(100, True)  # the agent looks at the record again
        return len(refusals) > 3

    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: world.state() is State.STARTED and world.guests.started == {100})
        monkeypatch.setattr(Crm, "_is_leader", lambda self: False)
        monkeypatch.setattr(lrm, "_leavers", lambda: ["n2"])
        await until(lambda: waivers.read(world.store, ["n1"]) and world.device.received[-1] == "close")
        version = world.store.read(waivers.path("n1")).version
        monkeypatch.setattr(world.store, "transact", unconfirmed)
        monkeypatch.setattr(agent_module, "read_status", disarmed)
        await until(asked_again)
        assert world.store.read(waivers.path("n1")).version == version
        monkeypatch.setattr(world.store, "transact", transact)
        await until(lambda: asked_again() and not waivers.read(world.store, ["n1"]))


@pytest.mark.parametrize("reason", [Leaving.REBOOT, Leaving.POWER_OFF])
async def test_a_node_that_shuts_down_stays_armed_while_a_guest_is_arriving(
    world: World, monkeypatch: Patch, reason: Leaving
) -> None:
    async def detect() -> Leaving:
        return reason

    monkeypatch.setattr(lrm_module, "detect_exit_reason", detect)
    hurry(20)
    monkeypatch.setattr(Crm, "_is_leader", lambda self: False)
    arriving = ManagerStatus({"vm:100": Status(State.MIGRATE, "n2", "1", "n1", seen=True)})
    await world.store.write(status_file.FILE, status_file.render_status(arriving, "n2", 1))
    await world.configure("vm: 100\n")
    world.guests.is_busy = True
    async with world.running() as lrm:
        await until(lambda: bool(world.device.received))
        leaving = asyncio.create_task(lrm.leave())
        await until(lambda: leaving.done() or world.guests.refusals > 5)
        assert not leaving.done() and "close" not in world.device.received
        world.guests.is_busy = False
        await leaving


async def test_the_clusters_shutdown_disarms_no_node_on_which_a_rollback_may_start_a_guest(
    world: World, monkeypatch: Patch
) -> None:
    hurry(20)
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        await world.store.publish(closing.CLUSTER_KEY, closing.BUSY)
        world.guests.is_busy = True
        world.guests.change(100, False)
        await until(lambda: "close" in world.device.received or world.guests.refusals > 5)
        assert "close" not in world.device.received
        world.guests.is_busy = False
        await until(lambda: "close" in world.device.received)


@pytest.mark.parametrize("mode", [Mode.RESTART, Mode.SHUTDOWN])
async def test_no_guest_moves_to_a_node_whose_lrm_is_leaving(
    world: World, monkeypatch: Patch, mode: Mode
) -> None:
    hurry(20)
    await world.store.publish(reports.LRM, reports.encode(reports.LrmReport("active", mode, 1)))
    with pytest.raises(KvorumError, match="is not ready"):
        await world.agent()._wait_until_protected("n1")


async def test_a_restarted_lrm_takes_up_its_guests_and_their_lease(world: World) -> None:
    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        await lrm.leave()
        assert world.state() is State.FREEZE
        await until(lambda: world.device.received[-1] == "close")
    async with world.running():
        await until(lambda: world.state() is State.STARTED and world.device.connections == 2)
        assert world.guests.starts == 1


async def test_guests_are_protected_again_when_only_the_lrm_was_restarted(world: World) -> None:
    async with contextlib.AsyncExitStack() as first:
        lrm = await first.enter_async_context(world.lrm_running())
        async with world.others_running():
            await world.configure("vm: 100\n")
            await until(lambda: world.guests.started == {100})
            await lrm.leave()
            await first.aclose()
            async with world.lrm_running():
                await until(lambda: world.state() is State.STARTED)
                await until(lambda: world.device.connections > 1 and world.device.received[-1] != "close")
                assert world.guests.starts == 1


async def test_an_lrm_that_ends_in_maintenance_leaves_its_guest_running_and_its_watchdog_disarmed(
    world: World,
) -> None:
    async with world.running() as lrm:
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        await queue_order(world.store, MaintenanceOrder("n1", True), who="root@pam")
        await until(lambda: lrm_reports(world.store)["n1"].mode is Mode.MAINTENANCE)
        await lrm.leave()
        assert world.state() is State.FREEZE
        await until(lambda: world.device.received[-1] == "close")
    async with world.running():
        await until(lambda: world.state() is State.STARTED and world.device.connections == 2)
        assert world.guests.starts == 1


async def test_a_guest_outside_of_ha_is_left_alone(world: World) -> None:
    world.guests.started = {100, 200}
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.state() is State.STARTED)
        await world.store.transact([Delete("ha/resources.cfg")])
        await until(lambda: world.state() is None)
        assert (world.guests.started, world.guests.starts) == ({100, 200}, 0)


async def test_a_guest_that_ha_ignores_counts_in_the_load_of_its_node(world: World) -> None:
    world.guests.started = {100}
    await world.configure("vm: 100\n\tstate ignored\n")
    async with world.running():
        await until(lambda: "n1" in lrm_reports(world.store))
        assert lrm_reports(world.store)["n1"].unmanaged_usage.memory == 64 << 20


async def test_the_watchdog_stays_armed_until_the_store_confirms_that_ha_is_disarmed(
    world: World, monkeypatch: Patch
) -> None:
    def disarmed(store: Store) -> ManagerStatus:
        status = read_status(store)
        resources = {sid: replace(entry, seen=False) for sid, entry in status.resources.items()}
        return replace(status, resources=resources, disarm=Disarm(freeze=False, complete=True))

    async def without_quorum(
        operations: Sequence[Operation], expect: Sequence[Expect] = (), **more: Any
    ) -> int:
        if not operations and any(entry.path == status_file.FILE for entry in expect):
            raise NoQuorum("the other nodes are away")
        return await transact(operations, expect, **more)

    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        transact = world.store.transact
        monkeypatch.setattr(world.store, "transact", without_quorum)
        monkeypatch.setattr(agent_module, "read_status", disarmed)
        world.guests.change(100, True)  # the agent looks at the record again
        before = len(world.device.received)
        await until(lambda: len(world.device.received) > before + 20)
        assert "close" not in world.device.received
        monkeypatch.setattr(world.store, "transact", transact)
        await until(lambda: world.device.received[-1] == "close")
        assert world.guests.started == {100}


async def test_a_node_without_quorum_stays_armed_for_a_guest_that_has_to_start(world: World) -> None:
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        world.store.set_membership(structs.replace(world.store.membership, quorate=False))
        world.guests.fails = True
        world.guests.change(100, False)
        before = len(world.device.received)
        await until(lambda: len(world.device.received) > before + 5)
        assert "close" not in world.device.received


async def test_after_arming_a_guest_counts_as_protected_only_with_a_watchdog(world: World) -> None:
    async with world.running():
        await world.configure("vm: 100\n")
        await until(
            lambda: world.guests.started == {100} and read_status(world.store).resources["vm:100"].seen
        )
        await queue_order(world.store, ArmOrder(Disarm(freeze=False)), who="root@pam")
        await until(lambda: read_status(world.store).disarm == Disarm(freeze=False, complete=True))
        await until(lambda: world.device.received[-1] == "close")
        world.device.path.unlink()
        await queue_order(world.store, ArmOrder(None), who="root@pam")
        await until(lambda: lrm_reports(world.store)["n1"].mode is Mode.ACTIVE)
        status = read_status(world.store).resources["vm:100"]
        assert status.uid not in lrm_reports(world.store)["n1"].results
        assert not status.seen


def test_each_start_is_a_new_incarnation_and_each_boot_a_later_one(tmp_path: Path) -> None:
    state, run = tmp_path / "state", tmp_path / "run"
    run.mkdir()
    first, second = run_state.begin(state, run), run_state.begin(state, run)
    assert second.incarnation > first.incarnation and second.boot == first.boot
    (run / run_state.RUN).unlink()
    assert run_state.begin(state, run).incarnation > second.incarnation


async def test_the_lrm_sleeps_when_the_last_resource_is_gone(world: World) -> None:
    async with world.running() as lrm:
        assert not lrm._needs_heartbeats()
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        assert lrm._needs_heartbeats()
        await world.configure("")
        await until(lambda: world.state() is None and not lrm._needs_heartbeats())
        assert world.store.read("ha/manager_status") is not None
        await until(lambda: world.device.received[-1] == "close")
        await world.configure("vm: 100\n")
        await until(lambda: world.state() is State.STARTED)


@pytest.mark.parametrize(
    ("jobs", "reason"),
    [
        ("7 poweroff.target start waiting\n8 shutdown.target start waiting", Leaving.POWER_OFF),
        ("7 reboot.target start waiting\n8 shutdown.target start waiting", Leaving.REBOOT),
        ("7 kexec.target start waiting\n8 shutdown.target start waiting", Leaving.REBOOT),
        ("7 soft-reboot.target start waiting\n8 shutdown.target start waiting", Leaving.REBOOT),
        ("7 pve-ha-lrm.service restart running", Leaving.RESTART),
    ],
)
async def test_the_reason_of_the_end_is_known_although_the_signal_reached_systemctl_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, jobs: str, reason: Leaving
) -> None:
    program, call_log = tmp_path / "systemctl", tmp_path / "asked"
    program.write_text(
        f"#!/bin/sh\n[ -e {call_log} ] || {{ touch {call_log}; kill -TERM $$; }}\necho '{jobs}'\n"
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert await leaving.detect_exit_reason() is reason


@pytest.mark.parametrize("timeout", [None, 3600])
async def test_a_stop_cuts_a_hanging_shutdown_short(
    world: World, monkeypatch: Patch, timeout: int | None
) -> None:
    timeouts: list[int | None] = []

    async def deaf(vmid: int, timeout: int | None, log: TaskLog) -> None:
        assert not world.guests.is_busy
        timeouts.append(timeout)
        if timeout == 0:
            world.guests.change(vmid, False)
            return
        world.guests.is_busy = True
        try:
            await asyncio.Event().wait()
        finally:
            world.guests.is_busy = False

    monkeypatch.setattr(world.guests, "stop", deaf)
    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100})
        if timeout is None:
            await world.configure("vm: 100\n\tstate stopped\n")
        else:
            await queue_order(world.store, ResourceOrder("vm:100", Stop(timeout)), who="root@pam")
        await until(lambda: timeouts != [])
        await queue_order(world.store, ResourceOrder("vm:100", Stop(0)), who="root@pam")
        await until(lambda: world.state() is State.STOPPED)
    assert (timeouts, world.guests.started) == ([timeout, 0], set())


async def test_a_protected_node_stays_active_while_the_store_confirms_a_change(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_confirm, confirm = asyncio.Event(), Lrm._confirm_with_store
    states, report = set(), agent_module.GuestAgent._report

    async def noting(agent: Any, *arguments: Any) -> None:
        is_denied = not agent._grant.until
        await report(agent, *arguments)
        if is_denied:
            states.add(lrm_reports(world.store)["n1"].state)

    async def slowly(lrm: Lrm) -> None:
        await may_confirm.wait()
        await confirm(lrm)

    async with world.running():
        await world.configure("vm: 100\n")
        await until(lambda: world.guests.started == {100} and world.state() is State.STARTED)
        monkeypatch.setattr(Lrm, "_confirm_with_store", slowly)
        monkeypatch.setattr(agent_module.GuestAgent, "_report", noting)
        await world.configure("vm: 100\n\tcomment changed\n")
        await until(lambda: bool(states))
        may_confirm.set()
        assert states == {"active"}


async def test_without_ha_the_agent_has_no_timer_and_still_finds_a_new_lrm(world: World) -> None:
    async with running(world.agent().reconciler):
        await elapse(60)
        assert not clock.current()._alarms
        async with world.lrm_running():
            await until(lambda: "n1" in lrm_reports(world.store))


@pytest.mark.parametrize("news", ["file", "report", "replicas", "membership"])
async def test_the_manager_rests_until_there_is_news(world: World, news: str) -> None:
    store, report = world.store, reports.LrmReport("idle", Mode.ACTIVE, 1)
    store.keep_published(reports.LRM, reports.encode(report))
    await world.configure("vm: 100\n\tstate stopped\n")
    crm = Crm(store, world.paths.run / "none", on_event=lambda event: None)
    rounds = crm._round = AsyncMock(wraps=crm._round)
    async with cancelled_at_the_end(crm.run()):
        await elapse(3 * TICK_S + 1 - clock.now() % TICK_S)
        rounds.reset_mock()
        store.keep_published(reports.LRM, reports.encode(msgspec.structs.replace(report, timestamp=2)))
        await elapse(5)
        assert not rounds.called
        if news == "file":
            await store.write("storage.cfg", "")
        elif news == "report":
            store.keep_published(reports.LRM, None)
        elif news == "replicas":
            store.publish_for("n2", announcement.KEY, announcement.EMPTY)
        else:
            store.set_membership(store.membership)
        await elapse(0)
        assert rounds.called
