"""Tests the rules for orderly shutdowns that the simulation does not reach."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from kvorum.ha import agent
from kvorum.ha.agent import Agent, Leaving, Policy
from kvorum.ha.closing import BUSY, DONE, must_wait_for
from kvorum.ha.daemons import wire
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.departure import Departures
from kvorum.ha.fencing.heartbeat import Beat, Going, Incarnation
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import MOVING, ManagerStatus, Mode, Node, NodeState, Resource, State, Status
from kvorum.ha.outlook.admission import outlook

RUN = Incarnation(1, 1)
NODES = ("n1", "n2", "n3")
STATUS = ManagerStatus({"vm:1": Status(State.STARTED, "n1", "1")}, dict.fromkeys(NODES, NodeState.ONLINE))
RESOURCES = {"vm:1": Resource("vm:1", node="n1")}


@pytest.mark.parametrize(("going", "counts"), [(Going.NODE, True), (Going.DAEMON, False)])
def test_a_node_that_shuts_down_counts_as_leaving_until_its_vote_is_gone(going: Going, counts: bool) -> None:
    departures = Departures("n1", ["n2"], RUN, Timing(), 0)
    departures.receive_beat(Beat("n2", RUN, 1, {}, {}, going=going), 0)
    departures.apply_members(["n1", "n2"], 100)
    assert bool(departures.leavers(100)) is counts
    departures.apply_members(["n1"], 101)
    departures.apply_members(["n1", "n2"], 200)  # it has rebooted, and runs no LRM
    assert not departures.leavers(200)


def test_a_member_with_a_shutdown_record_counts_as_leaving_until_it_is_heard() -> None:
    departures = Departures("n1", ["n2", "n3"], RUN, Timing(), 0)
    departures.apply_shutdowns(["n1", "n2"], 1)
    assert list(departures.leavers(1)) == ["n2"]
    departures.receive_beat(Beat("n2", RUN, 1, {}, {}), 2)
    departures.apply_shutdowns(["n2"], 2)
    assert not departures.leavers(2)


def test_a_forgotten_shutdown_record_does_not_keep_the_watchdog_disarmed() -> None:
    departures = Departures("n1", ["n2"], RUN, Timing(), 0)
    for now in range(100):
        departures.apply_shutdowns(["n2"], now)
    assert not departures.leavers(100)


def test_a_heartbeat_with_more_or_fewer_fields_is_understood() -> None:
    beat = Beat("n1", RUN, 1, {}, {}, going=Going.DAEMON, spares={"n2": RUN})
    fields = msgspec.msgpack.decode(wire.encode(beat))
    assert wire.decode(msgspec.msgpack.encode([*fields, "of a later version"])) == beat
    assert wire.decode(msgspec.msgpack.encode(fields[:-3])) == Beat("n1", RUN, 1, {}, {})


@pytest.mark.parametrize(
    ("states", "sources", "waits"),
    [
        ({}, ["n1"], False),
        ({"n1": DONE}, ["n1"], False),
        ({"n1": BUSY}, ["n1"], True),
        ({"n1": BUSY}, [], False),
        ({"n1": BUSY, "n3": DONE}, [], True),
    ],
)
def test_a_node_waits_for_a_busy_node_that_needs_it_as_a_target_or_for_quorum(
    states: dict[str, bytes], sources: list[str], waits: bool
) -> None:
    votes = dict.fromkeys((*NODES, "n4", "n5"), 1)
    assert must_wait_for("n2", states, votes, sources, Ballot(1, votes)) == (["n1"] if waits else [])


def test_a_node_with_a_waiver_starts_nothing_and_claims_no_protection() -> None:
    waived = Agent("n1", has_waiver=True)
    assert agent.plan(waived, STATUS, RESOURCES, ()) == (waived, [])
    assert agent.plan(waived, STATUS, RESOURCES, {"vm:1"}) == (waived, [])


@pytest.mark.parametrize("policy", list(Policy))
def test_in_the_clusters_shutdown_only_the_policy_freeze_makes_guests_wait(policy: Policy) -> None:
    paused = agent.with_mode(Agent("n1", policy=policy, is_paused=True), STATUS)
    assert agent.plan(paused, STATUS, RESOURCES, ())[1] == []
    assert agent.needs_lease(paused, STATUS, {"vm:1"}) and not agent.needs_lease(paused, STATUS, ())
    freezes = policy is Policy.FREEZE
    assert paused.mode is (Mode.RESTART if freezes else Mode.ACTIVE)
    assert agent.leave(paused, Leaving.POWER_OFF, policy).mode is (Mode.RESTART if freezes else Mode.SHUTDOWN)
    assert agent.with_mode(replace(paused, is_paused=False), STATUS).mode is Mode.ACTIVE


@pytest.mark.parametrize("state", sorted(MOVING))
def test_an_lrm_that_stops_is_not_done_while_a_guest_moves_to_its_node(state: State) -> None:
    moving = replace(STATUS, resources={"vm:1": Status(state, "n1", "1", "n2", seen=True)})
    assert not agent.may_end(agent.leave(Agent("n2"), Leaving.RESTART, Policy.CONDITIONAL), moving, ())
    assert agent.may_end(agent.leave(Agent("n3"), Leaving.RESTART, Policy.CONDITIONAL), moving, ())


@pytest.mark.parametrize("is_member", [True, False])
def test_no_lagging_replica_replaces_intact_disks_while_their_node_cannot_run_the_guest(
    is_member: bool,
) -> None:
    lagging = {"vm:1": Resource("vm:1", node="n1", copies={"n2": 1.0}, lags={"n2": 5.0}, is_intact=True)}
    nodes = {name: Node(name) for name in NODES}
    states = {**STATUS.nodes, "n1": NodeState.MAINTENANCE}
    waiting = ManagerStatus({"vm:1": Status(State.RECOVERY, "n1", "1")}, states)
    leaving = {**nodes, "n1": Node("n1", is_member, silent=not is_member, mode=Mode.MAINTENANCE)}
    decisions = decide(waiting, Facts(leaving, lagging))
    if is_member:
        # The node is asked to hand the guest over with its newest data, and goes off before it does.
        assert [(each.target, each.point) for each in decisions.takeovers] == [("n1", None)]
        off = Facts({**nodes, "n1": Node("n1", False, silent=True, off=True, mode=Mode.MAINTENANCE)}, lagging)
        for _ in range(3):
            decisions = decide(decisions.status, off)
            assert not decisions.takeovers
    assert not decisions.takeovers
    assert "fence-confirm" in decisions.waiting["vm:1"].sentence
    assert [each.target for each in decide(waiting, Facts(nodes, lagging)).takeovers] == ["n1"]
    assert not outlook(STATUS, Facts(nodes, lagging), "n1").moves
