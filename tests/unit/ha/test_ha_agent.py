"""Tests the LRM's actions for the guests of its node."""

from __future__ import annotations

from dataclasses import replace

from kvorum.ha.agent import (
    FREE_RETRIES,
    Action,
    Agent,
    Job,
    Leaving,
    Policy,
    finish,
    leave,
    may_end,
    needs_lease,
    plan,
)
from kvorum.ha.model import Disarm, ManagerStatus, Mode, NodeState, Resource, Result, State, Status

SID = "vm:100"


def record(state: State, **more: object) -> ManagerStatus:
    return ManagerStatus({SID: Status(state, "n1", "u", **more)})  # type: ignore[arg-type]


HERE = {SID: Resource(SID, node="n1", max_restart=1)}
AWAY = {SID: Resource(SID, node="n2")}
START = Job(Action.START, SID, "u")


def test_a_guest_that_ended_is_started_again() -> None:
    agent, jobs = plan(Agent("n1"), record(State.STARTED), HERE, [])
    assert jobs == [START]
    agent, jobs = plan(finish(agent, START, True, HERE), record(State.STARTED), HERE, [SID])
    assert (jobs, agent.results) == ([], {"u": Result.OK})
    assert plan(agent, record(State.STARTED), HERE, [])[1] == [START]


def test_a_start_is_repeated_as_often_as_allowed_and_then_reported() -> None:
    agent = finish(Agent("n1"), START, False, HERE)
    assert plan(agent, record(State.STARTED), HERE, [])[1] == [START]
    agent = finish(agent, START, False, HERE)
    assert agent.results == {"u": Result.FAILED}
    assert plan(agent, record(State.STARTED), HERE, [])[1] == []


def test_a_guest_whose_configuration_is_elsewhere_is_ended_before_that_is_reported() -> None:
    agent, jobs = plan(Agent("n1"), record(State.STARTED), AWAY, [SID])
    assert [job.action for job in jobs] == [Action.STOP]
    assert agent.results == {}
    assert plan(agent, record(State.STARTED), AWAY, [])[0].results == {"u": Result.WRONG_NODE}


def test_a_move_that_is_done_is_not_repeated() -> None:
    status = record(State.MIGRATE, target="n2")
    assert plan(Agent("n1"), status, HERE, [SID])[1] == [Job(Action.MIGRATE, SID, "u", "n2")]
    agent, jobs = plan(Agent("n1"), status, AWAY, [])
    assert (jobs, agent.results) == ([], {"u": Result.WRONG_NODE})


def test_a_node_needs_a_lease_while_a_guest_runs_on_it_or_moves_to_it() -> None:
    agent = Agent("n1")
    assert needs_lease(agent, record(State.STARTED), [])
    assert needs_lease(agent, record(State.STOPPED), [SID])
    assert needs_lease(Agent("n2"), record(State.MIGRATE, target="n2"), [])
    assert not needs_lease(agent, record(State.STOPPED), [])
    assert not needs_lease(Agent("n3"), record(State.STARTED), [])


def test_a_node_is_not_disarmed_while_the_manager_counts_on_its_watchdog() -> None:
    def mode(**more: object) -> Mode:
        status = replace(record(State.STARTED, **more), disarm=Disarm(freeze=False))
        return plan(Agent("n1"), status, HERE, [SID])[0].mode

    assert mode(seen=True) is Mode.ACTIVE
    assert mode(seen=False) is Mode.DISARM


def test_a_daemon_that_restarts_waits_until_its_guests_are_frozen_and_lets_them_run() -> None:
    agent = leave(Agent("n1"), Leaving.RESTART, Policy.CONDITIONAL)
    assert agent.mode is Mode.RESTART
    assert not may_end(agent, record(State.STARTED), [SID])
    assert may_end(agent, record(State.FREEZE), [SID])


def test_a_node_that_goes_off_stops_its_guests_first() -> None:
    agent, jobs = plan(
        leave(Agent("n1"), Leaving.POWER_OFF, Policy.FAILOVER), record(State.STARTED), HERE, [SID]
    )
    assert [job.action for job in jobs] == [Action.STOP]
    assert not may_end(agent, record(State.STARTED), [SID])
    assert may_end(agent, record(State.STARTED), [])


def test_a_guest_that_ha_no_longer_knows_or_whose_configuration_is_missing_runs_on() -> None:
    for resources in ({}, {SID: Resource(SID, node="")}):
        for state in (State.STARTED, State.REQUEST_START, State.FREEZE):
            assert plan(Agent("n1"), record(state), resources, [SID])[1] == []


def test_a_move_that_has_not_begun_does_not_keep_a_node_from_restarting() -> None:
    agent = leave(Agent("n1"), Leaving.REBOOT, Policy.CONDITIONAL)
    status = record(State.MIGRATE, target="n2")
    agent, jobs = plan(agent, status, HERE, [SID])
    assert [job.action for job in jobs] == [Action.STOP] and not agent.results
    assert plan(agent, status, HERE, [])[0].results == {"u": Result.IGNORED}


def in_maintenance(state: State, **more: object) -> ManagerStatus:
    return replace(record(state, **more), nodes={"n2": NodeState.ONLINE}, maintenance=frozenset({"n1"}))


def test_a_node_in_maintenance_is_disarmed_like_any_other() -> None:
    disarmed_view = replace(in_maintenance(State.STARTED, seen=True), disarm=Disarm(freeze=False))
    assert plan(Agent("n1"), disarmed_view, HERE, [SID])[0].mode is Mode.MAINTENANCE
    frozen = replace(in_maintenance(State.FREEZE), disarm=Disarm(freeze=True))
    assert not needs_lease(plan(Agent("n1"), frozen, HERE, [SID])[0], frozen, [SID])


def test_a_daemon_that_restarts_in_maintenance_has_the_remaining_guests_frozen() -> None:
    agent = leave(Agent("n1", Mode.MAINTENANCE), Leaving.RESTART, Policy.CONDITIONAL)
    assert plan(agent, in_maintenance(State.STARTED), HERE, [SID])[0].mode is Mode.RESTART
    assert plan(agent, in_maintenance(State.STOPPED), HERE, [])[0].mode is Mode.MAINTENANCE


def test_a_node_that_reboots_in_maintenance_stops_a_guest_that_may_run_nowhere_else() -> None:
    agent = leave(Agent("n1", Mode.MAINTENANCE), Leaving.REBOOT, Policy.CONDITIONAL)
    agent, jobs = plan(agent, in_maintenance(State.STARTED, maintenance_node="n1"), HERE, [SID])
    assert (agent.mode, jobs) == (Mode.RESTART, [Job(Action.STOP, SID, "")])
    assert may_end(agent, in_maintenance(State.FREEZE), [])


def test_a_node_that_reboots_in_maintenance_waits_for_guests_that_may_still_move() -> None:
    agent = leave(Agent("n1", Mode.MAINTENANCE), Leaving.REBOOT, Policy.CONDITIONAL)
    for status in (
        in_maintenance(State.STARTED),
        in_maintenance(State.MIGRATE, maintenance_node="n1", target="n2"),
        in_maintenance(State.STARTED, maintenance_node="n1", failed_moves=1),
    ):
        assert plan(agent, status, HERE, [SID])[0].mode is Mode.MAINTENANCE


def test_a_start_that_fails_for_a_passing_reason_is_repeated_but_not_for_ever() -> None:
    agent = Agent("n1")
    for _ in range(FREE_RETRIES):
        agent = finish(agent, START, False, HERE, try_again=True)
    assert not agent.failures and not agent.results
    assert finish(agent, START, True, HERE) == finish(Agent("n1"), START, True, HERE)
    assert finish(agent, START, False, HERE, try_again=True).failures == {SID: 1}
