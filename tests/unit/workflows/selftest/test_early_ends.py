"""Tests when a drill is refused or called off, and what a stopped self-test reports."""

from __future__ import annotations

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.core.errors import KvorumError
from kvorum.ha.model import Mode
from kvorum.store import Member, Membership
from kvorum.workflows.rolling_update.record import State
from kvorum.workflows.selftest import drill, failure, obstacles, report, task
from kvorum.workflows.selftest.steps import Pulse

PULSE = Pulse("first", 0, 0, 0, {}, [])


@pytest.fixture
def ctx(monkeypatch):
    """A healthy cluster, seen from n1. One object is the context and all of its services."""
    members = tuple(Member(f"n{id}", id, f"192.0.2.{id}", True, 1) for id in (1, 2, 3))
    ctx = Mock(store=MemoryStore("n1", Membership("home", members, True, 1)), all_running=list, running=list)
    ctx.service.return_value, ctx.identity.name = ctx, "root@pam"
    ctx.config().entries, ctx.situation().armed = [], set()
    ctx.status, ctx.lrm = Mock(resources={}, maintenance=()), Mock(watchdog=Mock(problem=""))
    for name, fake in {
        "present_shape": AsyncMock(return_value=(None, True)),
        "survivors": Mock(return_value=Mock(quorate=True, resets=(), pauses=())),
        "has_ha": lambda store: True,
        "read_status": lambda store: ctx.status,
        "lrm_reports": lambda store: {"n2": ctx.lrm},
        "fragility": AsyncMock(return_value=""),
        "ceph_needs": AsyncMock(return_value=""),
        "_only_copies": AsyncMock(return_value=set()),
        "local_addresses": lambda: ["192.0.2.1"],
    }.items():
        monkeypatch.setattr(obstacles, name, fake)
    return ctx


async def refusal(ctx) -> str:
    return " ".join(await obstacles.in_cluster(ctx, "n2", needs_ha=True) + await obstacles.on_this_node(ctx))


async def test_a_storages_server_must_not_fail(ctx):
    ctx.config().entries = [nas := Mock(id="nas", options={"server": "192.0.2.9"}, disabled=False)]
    assert not await refusal(ctx)
    nas.options["server"] = "192.0.2.1"
    assert "server of storage 'nas'" in await refusal(ctx)


async def test_only_a_running_update_is_an_obstacle(ctx, monkeypatch):
    for state in State:
        monkeypatch.setattr(obstacles.stored, "read_usable", Mock(return_value=Mock(state=state)))
        assert ("An update of the cluster" in await refusal(ctx)) == (state is State.RUNNING)


async def test_a_backup_is_an_obstacle_and_a_console_is_none(ctx):
    ctx.running = lambda: [Mock(upid=Mock(type=type, id="100")) for type in ("vzdump", "vncproxy")]
    assert await refusal(ctx) == "n1 runs the task 'vzdump'. Wait for its end."


async def test_a_requested_or_begun_maintenance_is_an_obstacle(ctx):
    ctx.status.maintenance = {"n2"}
    assert "n2 is in maintenance" in await refusal(ctx)
    ctx.status.maintenance, ctx.lrm.mode = (), Mode.MAINTENANCE
    assert "n2 is in maintenance" in await refusal(ctx)


async def test_a_stopped_guest_under_ha_is_an_obstacle(ctx):
    ctx.status.resources = {"vm:100": Mock(locations={"n1"}), "vm:101": Mock(locations={"n3"})}
    assert await refusal(ctx) == "HA would take VM 100 away from n1. Migrate that first."


@pytest.mark.parametrize("cause", ["Ceph", "QDevice"])
async def test_a_new_obstacle_calls_the_power_cut_off(ctx, monkeypatch, cause):
    async def ask(ctx, node, step, *rest):
        return PULSE if step.action == "pulse" else await obstacles.on_this_node(ctx)

    monkeypatch.setattr(drill, "ask", ask)
    monkeypatch.setattr(drill, "RECHECK_S", 0.001)
    if cause == "Ceph":
        obstacles.fragility.side_effect = ["", "OSD_DOWN"]
    else:
        obstacles.survivors.side_effect = [Mock(resets=(), pauses=()), Mock(quorate=False)]
    session = Mock(ctx=ctx, store=ctx.store, save=AsyncMock())
    with pytest.raises(drill.CalledOff, match=f"leave node 'n2' on: .*{cause}"):
        await drill.Drill(session, "pull-plug", "n2", iter(()))._fail(failure.Sightings(PULSE, 0))
    assert "leave node 'n2' on" in session.log.line.call_args[0][0]


@pytest.mark.parametrize("answer", [KvorumError("silent"), Pulse("second", 0, 0, 0, {}, [])])
async def test_what_the_cut_has_caused_is_no_obstacle(ctx, monkeypatch, answer):
    obstacles.survivors().quorate = False
    monkeypatch.setattr(drill, "ask", AsyncMock(side_effect=[answer]))
    waiting = drill.Drill(Mock(ctx=ctx), "pull-plug", "n2", iter(()))
    assert not await waiting._new_obstacles(failure.Sightings(PULSE, 0))


async def test_a_stopped_self_test_says_so_first_and_lists_what_is_missing(ctx, monkeypatch):
    async def survey(session, node):
        session.facts["n1"] = Mock(used_ids={}, bridges={}, hardware={})

    async def trials(session, vmids):
        session.add(report.Place("run", "n1", "local").row("ran", ms=1))
        time.monotonic.return_value = 22
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    time, lines = Mock(time=lambda: 0, monotonic=Mock(return_value=0)), []
    ctx.sparing = contextlib.nullcontext
    monkeypatch.setattr(task, "LAST_SAVE_S", None)
    monkeypatch.setattr("kvorum.workflows.selftest.session.time", time)
    monkeypatch.setattr(task.chosen, "holding", lambda *_: [Mock(id="local")])
    for name, fake in {"_survey": survey, "_probe": AsyncMock(), "_trials": trials}.items():
        monkeypatch.setattr(task, name, fake)
    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(task.run(ctx, "default", "", Mock(line=lines.append)))
    stored = report.read(ctx.store)
    missing = {row.check for row in stored.rows if row.code == "interrupted"}
    assert missing >= {"kvm", "backup", "clean-up"} and not missing & {"run", "node"}
    assert lines[1:] == report.table(stored).splitlines()
    assert lines[1].startswith("NOT FINISHED") and "22 s" in lines[1]
    assert lines[-2].startswith("NOT FINISHED: 1 passed")
    assert report.table(stored, is_running=True).startswith("STILL RUNNING")


async def test_a_power_cut_that_is_called_off_is_no_fault_of_fencing_and_no_success(ctx, monkeypatch):
    async def survey(session, node):
        session.facts["n1"] = Mock(used_ids={}, bridges={}, hardware={})

    ctx.sparing = contextlib.nullcontext
    monkeypatch.setattr(task.chosen, "holding", lambda *_: [])
    for name, fake in {"_survey": survey, "_probe": AsyncMock(), "_await_clean_up": AsyncMock()}.items():
        monkeypatch.setattr(task, name, fake)
    monkeypatch.setattr(drill.Drill, "run", AsyncMock(side_effect=drill.CalledOff("it was shut down")))
    with pytest.raises(KvorumError, match="called off, so repeat the test: it was shut down"):
        await task.run(ctx, "pull-plug", "n2", Mock())
    assert [row.result for row in report.read(ctx.store).rows if row.check == "fencing"] == ["not-tested"]
