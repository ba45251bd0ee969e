"""Tests decisions of the manager that the scenarios can't cover."""

from __future__ import annotations

import pytest

from kvorum.guests.placement.affinity import NodeAffinity, compile_rules
from kvorum.ha.agent import Agent, plan
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.orders import OffOrder, ResourceOrder
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import (
    Disarm,
    ManagerStatus,
    Mode,
    Node,
    NodeState,
    Request,
    Resource,
    Result,
    State,
    Status,
    Stop,
)


def test_a_guest_whose_move_ended_before_its_node_died_belongs_to_the_target() -> None:
    # The target is offline too and may be running the guest, so no other node may take it over yet.
    status = ManagerStatus(
        {"vm:1": Status(State.MIGRATE, "n1", "1", "n2", seen=True)}, {"n1": NodeState.ONLINE}
    )
    nodes = {
        "n1": Node("n1", member=False, silent=True, fenced=True),
        "n2": Node("n2", member=False),
        "n3": Node("n3"),
    }
    decided = decide(status, Facts(nodes, {"vm:1": Resource("vm:1", node="n2")}))
    assert decided.takeovers == ()
    assert decided.status.resources["vm:1"].node == "n2"


def test_an_unprotected_guest_starts_elsewhere_when_its_node_is_confirmed_off() -> None:
    status = ManagerStatus({"vm:1": Status(State.FENCE, "n1", "1")}, {"n1": NodeState.FENCE})
    nodes = {"n1": Node("n1", member=False, silent=True, fenced=True), "n2": Node("n2")}
    resources = {"vm:1": Resource("vm:1", node="n1")}
    assert decide(status, Facts(nodes, resources)).takeovers == ()
    confirmed = decide(status, Facts(nodes, resources, orders=[OffOrder("n1")]))
    assert [(takeover.sid, takeover.target) for takeover in confirmed.takeovers] == [("vm:1", "n2")]
    waits = ManagerStatus({"vm:1": Status(State.FREEZE, "n1", "1")}, {"n1": NodeState.UNKNOWN})
    assert decide(waits, Facts(nodes, resources)).takeovers == ()
    frozen = decide(waits, Facts(nodes, resources, orders=[OffOrder("n1")]))
    assert [takeover.target for takeover in frozen.takeovers] == ["n2"]
    refused = decide(status, Facts(nodes, resources, orders=[OffOrder("n2")]))
    assert (refused.takeovers, refused.events[-1].facts) == ((), {"reason": "Node n2 is not lost."})


def test_a_move_that_fails_is_repeated_less_and_less_often() -> None:
    rule = NodeAffinity("home", frozenset({"vm:1"}), {"n2": 0})
    constraints = compile_rules([rule], ["n1", "n2"])
    resources = {"vm:1": Resource("vm:1", node="n1")}
    status, now, moves = ManagerStatus(), 1000.0, []
    for _ in range(8):
        results = {entry.uid: Result.FAILED for entry in status.resources.values() if entry.target}
        nodes = {name: Node(name, results=results) for name in ("n1", "n2")}
        decided = decide(status, Facts(nodes, resources, constraints, now=now))
        status = decided.status
        if status.resources["vm:1"].state is State.MIGRATE:
            moves.append(now)
        now = decided.next_round_at or now
    assert moves == [1000.0, 1010.0, 1030.0, 1070.0]


@pytest.mark.parametrize("state", [State.REQUEST_START, State.MIGRATE, State.FREEZE, State.STOPPED])
def test_an_order_to_stop_is_not_lost_while_a_guest_is_in_another_state_than_started(state: State) -> None:
    status = ManagerStatus({"vm:1": Status(state, "n1", "1", "n2" if state is State.MIGRATE else "")})
    nodes = {name: Node(name) for name in ("n1", "n2")}
    facts = Facts(nodes, {"vm:1": Resource("vm:1", node="n1")}, orders=[ResourceOrder("vm:1", Stop(0))])
    assert decide(status, facts).requests == {"vm:1": Request.STOPPED}


def test_a_frozen_guest_is_managed_again_on_a_node_in_maintenance() -> None:
    status = ManagerStatus(
        {"vm:1": Status(State.FREEZE, "n1", "1")}, {"n1": NodeState.MAINTENANCE}, frozenset({"n1"})
    )
    facts = Facts({"n1": Node("n1", mode=Mode.MAINTENANCE)}, {"vm:1": Resource("vm:1", node="n1")})
    after = decide(status, facts).status.resources["vm:1"]
    assert (after.state, after.seen) == (State.STARTED, False)


@pytest.mark.parametrize("before", [NodeState.MAINTENANCE, NodeState.UNKNOWN])
@pytest.mark.parametrize("mode", [Mode.MAINTENANCE, Mode.RESTART, Mode.DISARM])
def test_no_guest_returns_to_a_node_before_its_maintenance_ends(before: NodeState, mode: Mode) -> None:
    displaced = Status(State.STARTED, "n2", "1", maintenance_node="n1")
    status = ManagerStatus({"vm:1": displaced}, {"n1": before, "n2": NodeState.ONLINE}, frozenset({"n1"}))
    nodes = {"n1": Node("n1", mode=mode), "n2": Node("n2")}
    assert decide(status, Facts(nodes, {"vm:1": Resource("vm:1", node="n2")})).status.resources == {
        "vm:1": displaced
    }


@pytest.mark.parametrize(
    ("node", "complete"),
    [
        (Node("n1", mode=Mode.MAINTENANCE), False),
        (Node("n1", mode=Mode.DISARM), True),
        (Node("n1", member=False, mode=Mode.MAINTENANCE), True),
    ],
)
def test_disarming_waits_for_a_node_in_maintenance_that_is_up(node: Node, complete: bool) -> None:
    status = ManagerStatus({}, {"n1": NodeState.MAINTENANCE}, frozenset({"n1"}), Disarm(freeze=True))
    facts = Facts({"n1": node, "n2": Node("n2", mode=Mode.DISARM)}, {})
    assert decide(status, facts).status.disarm == Disarm(freeze=True, complete=complete)


def test_a_resource_without_a_guest_waits_for_its_configuration() -> None:
    nodes = {"n1": Node("n1")}
    decided = decide(ManagerStatus(), Facts(nodes, {"vm:1": Resource("vm:1")}))
    assert (decided.status.resources, decided.takeovers) == ({}, ())
    assert "fence_begin" not in [event.kind for event in decided.events]
    decisions = decide(decided.status, Facts(nodes, {"vm:1": Resource("vm:1", node="n1")}))
    assert decisions.status.resources["vm:1"].state is State.STARTED


@pytest.mark.parametrize("state", [State.STARTED, State.REQUEST_STOP])
@pytest.mark.parametrize("runs", [True, False])
def test_the_manager_settles_when_a_configuration_was_removed(state: State, runs: bool) -> None:
    status, resources = ManagerStatus({"vm:1": Status(state, "n1", "u")}), {"vm:1": Resource("vm:1")}
    records = []
    for _ in range(3):
        agent, _ = plan(Agent("n1"), status, resources, ["vm:1"] if runs else [])
        status = decide(status, Facts({"n1": Node("n1", results=agent.results)}, resources)).status
        records.append(status)
    assert records[-1] == records[-2]
    assert ("vm:1" in status.resources) is runs
