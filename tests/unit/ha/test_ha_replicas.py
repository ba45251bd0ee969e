"""Tests that HA runs a guest with local disks only on a node that has the disks or a complete replica."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from kvorum.guests.placement.affinity import Constraints, NodeAffinity, ResourceAffinity, compile_rules
from kvorum.guests.placement.board import Scheduler
from kvorum.guests.placement.model import Usage
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Decisions, Facts
from kvorum.ha.manager.waits import Cause as Waits
from kvorum.ha.model import ManagerStatus, Mode, Node, NodeState, Resource, Result, State, Status
from kvorum.ha.outlook.admission import Cause, outlook

NODES = ("n1", "n2", "n3")


def lost(copies: Mapping[str, float] | None, constraints: Constraints | None = None) -> Decisions:
    """Returns the manager's decisions after the guest's node n1 was fenced."""
    status = ManagerStatus({"vm:1": Status(State.FENCE, "n1", seen=True)}, {"n1": NodeState.FENCE})
    nodes = {"n1": Node("n1", member=False, silent=True, fenced=True), "n2": Node("n2"), "n3": Node("n3")}
    resource = Resource("vm:1", node="n1", copies=copies)
    return decide(status, Facts(nodes, {"vm:1": resource}, constraints or Constraints()))


@pytest.mark.parametrize(
    ("copies", "target"),
    [
        ({"n2": 1.0}, "n2"),
        ({"n3": 1.0}, "n3"),
        ({"n2": 1.0, "n3": 2.0}, "n3"),
        ({"n2": 2.0, "n3": 1.0}, "n2"),
    ],
)
def test_a_guest_is_recovered_on_the_node_with_the_newest_restore_point(
    copies: dict[str, float], target: str
) -> None:
    (takeover,) = lost(copies).takeovers
    assert (takeover.target, takeover.point) == (target, copies[target])


@pytest.mark.parametrize("copies", [{"n2": 1.0}, None], ids=["replica", "shared storage"])
@pytest.mark.parametrize("is_leaving", [False, True])
def test_a_node_in_maintenance_is_the_last_resort_unless_it_shuts_down(copies, is_leaving: bool) -> None:
    nodes = {"n1": Node("n1"), "n2": Node("n2", mode=Mode.MAINTENANCE, is_leaving=is_leaving)}
    states = {"n1": NodeState.ONLINE, "n2": NodeState.MAINTENANCE}
    status = ManagerStatus({"vm:1": Status(State.STARTED, "n1", seen=True)}, states, frozenset({"n2"}))
    resources = {"vm:1": Resource("vm:1", node="n1", copies=copies)}
    assert decide(status, Facts(nodes, resources)).status.resources == status.resources
    predicted = outlook(status, Facts(nodes, resources), "n1")
    assert predicted.stays("vm:1"), "a maintenance of n1 would not move it to n2"
    nodes["n1"] = Node("n1", member=False, silent=True, fenced=True)
    moves = {each.sid: each.target for each in decide(status, Facts(nodes, resources)).takeovers}
    assert predicted.moves == moves == ({} if is_leaving else {"vm:1": "n2"})
    assert bool(predicted.shortages) == is_leaving


def test_a_guest_waits_while_no_node_with_a_replica_is_online() -> None:
    for copies in ({}, {"n9": 5.0}):
        decisions = lost(copies)
        assert decisions.takeovers == ()
        assert decisions.waiting["vm:1"].cause is Waits.REPLICA


def test_a_node_that_is_back_continues_with_its_own_disks() -> None:
    status = ManagerStatus({"vm:1": Status(State.RECOVERY, "n1", seen=True)}, {"n1": NodeState.ONLINE})
    nodes = {name: Node(name) for name in NODES}
    (takeover,) = decide(
        status, Facts(nodes, {"vm:1": Resource("vm:1", node="n1", copies={"n2": 1.0})})
    ).takeovers
    assert (takeover.target, takeover.point) == ("n1", None)


@pytest.mark.parametrize("before", [NodeState.FENCE, NodeState.UNKNOWN, NodeState.MAINTENANCE])
@pytest.mark.parametrize("ordered", [{"n1"}, ()], ids=["lasting", "ended while the node was away"])
def test_a_guest_keeps_its_latest_data_if_its_node_returns_in_maintenance(before, ordered) -> None:
    states = {"n1": before, "n2": NodeState.ONLINE}
    state = State.FENCE if before is NodeState.FENCE else State.RECOVERY
    status = ManagerStatus({"vm:1": Status(state, "n1", seen=True)}, states, frozenset(ordered))
    nodes = {"n1": Node("n1", off=True, mode=Mode.MAINTENANCE), "n2": Node("n2")}
    facts = Facts(nodes, {"vm:1": Resource("vm:1", node="n1", copies={"n2": 1.0})})
    first = decide(status, facts)
    second = decide(first.status, facts)
    assert [(takeover.target, takeover.point) for takeover in first.takeovers + second.takeovers] == [
        ("n1", None)
    ]
    assert second.status.resources["vm:1"].target == "n2"


def test_no_guest_is_recovered_on_a_node_that_returns_in_maintenance() -> None:
    states = {"n1": NodeState.UNKNOWN, "n2": NodeState.UNKNOWN, "n3": NodeState.ONLINE}
    status = ManagerStatus({"vm:1": Status(State.RECOVERY, "n1", seen=True)}, states)
    nodes = {
        "n1": Node("n1", member=False, silent=True, fenced=True),
        "n2": Node("n2", mode=Mode.MAINTENANCE),
        "n3": Node("n3"),
    }
    facts = Facts(nodes, {"vm:1": Resource("vm:1", node="n1", copies={"n2": 2.0, "n3": 1.0})})
    assert [takeover.target for takeover in decide(status, facts).takeovers] == ["n3"]


def test_guests_with_replicas_wait_for_a_lost_node_that_has_just_restarted() -> None:
    nodes = {"n1": Node("n1", off=True), "n2": Node("n2", member=False, silent=True, fenced=True)}
    fence = {"vm:1": Status(State.FENCE, "n1", seen=True), "vm:2": Status(State.FENCE, "n2", seen=True)}
    status = ManagerStatus(fence, {"n1": NodeState.FENCE, "n2": NodeState.FENCE, "n3": NodeState.ONLINE})
    resources = {
        "vm:1": Resource("vm:1", node="n1", copies={"n3": 1.0}),
        "vm:2": Resource("vm:2", node="n2", copies={"n1": 2.0, "n3": 1.0}),
    }
    facts = Facts({**nodes, "n3": Node("n3")}, resources)
    first = decide(status, facts)
    takeovers = decide(first.status, facts).takeovers
    assert first.takeovers == ()
    assert [(takeover.sid, takeover.target, takeover.point) for takeover in takeovers] == [
        ("vm:1", "n1", None),
        ("vm:2", "n1", 2.0),
    ]


def test_other_guests_do_not_wait_for_a_node_that_has_just_restarted() -> None:
    fence = {"vm:1": Status(State.FENCE, "n1", seen=True)}
    status = ManagerStatus(fence, {"n1": NodeState.FENCE, "n3": NodeState.ONLINE})
    nodes = {"n1": Node("n1", off=True), "n3": Node("n3")}
    (takeover,) = decide(status, Facts(nodes, {"vm:1": Resource("vm:1", node="n1")})).takeovers
    assert takeover.target == "n3"


def test_a_rule_is_stronger_than_a_newer_restore_point() -> None:
    rule = NodeAffinity("r", frozenset({"vm:1"}), {"n1": 0, "n2": 0}, strict=True)
    (takeover,) = lost({"n2": 1.0, "n3": 2.0}, compile_rules((rule,), NODES)).takeovers
    assert takeover.target == "n2"


def running(copies: Mapping[str, float] | None, *, node: str, preferred: str) -> Status:
    """Returns a guest's status after one round of the manager.

    The guest runs on ``node``, and a rule prefers the node ``preferred``.
    """
    rule = NodeAffinity("r", frozenset({"vm:1"}), {preferred: 0})
    running = Status(State.STARTED, node, "1", seen=True, running=True)
    before = ManagerStatus({"vm:1": running}, number=1)
    nodes = {name: Node(name, results={"1": Result.OK}) for name in NODES}
    facts = Facts(nodes, {"vm:1": Resource("vm:1", node=node, copies=copies)}, compile_rules((rule,), NODES))
    return decide(before, facts).status.resources["vm:1"]


def test_a_guest_returns_to_the_node_that_it_prefers_once_its_replica_there_is_complete() -> None:
    assert running({}, node="n2", preferred="n1").state is State.STARTED
    assert running({"n1": 1.0}, node="n2", preferred="n1").target == "n1"


def test_balancing_moves_guests_that_stay_together_only_to_a_node_with_all_their_replicas() -> None:
    size = Usage(1, 1)
    resources = {
        "vm:1": Resource("vm:1", node="n1", size=size),
        "vm:2": Resource("vm:2", node="n1", size=size, copies={"n3": 1.0}),
    }
    nodes = {name: Node(name, capacity=Usage(8, 8)) for name in NODES}
    nodes["n1"] = Node("n1", capacity=Usage(8, 8), unmanaged_usage=Usage(4, 4))
    status = ManagerStatus(dict.fromkeys(resources, Status(State.STARTED, "n1", seen=True, running=True)))
    rules = compile_rules((ResourceAffinity("r", frozenset(resources), together=True),), NODES)
    facts = Facts(nodes, resources, rules, Scheduler(by_load=True, auto_rebalance=True, hold=1))
    assert [entry.target for entry in decide(status, facts).status.resources.values()] == ["n3", "n3"]


def test_the_outlook_names_a_missing_replica() -> None:
    def cause_for(copies: Mapping[str, float]) -> str | None:
        nodes = {name: Node(name) for name in NODES}
        status = ManagerStatus({"vm:1": Status(State.STARTED, "n1", seen=True)})
        facts = Facts(nodes, {"vm:1": Resource("vm:1", node="n1", copies=copies)})
        shortage = outlook(status, facts, "n1").shortages.get("vm:1")
        return shortage.code if shortage is not None else None

    assert cause_for({}) is Cause.REPLICA
    assert cause_for({"n3": 1.0}) is None


def test_a_guest_with_too_old_replicas_would_migrate_only_to_a_node_that_its_rule_allows() -> None:
    old = dict.fromkeys(("n2", "n3"), 900.0)
    resource = Resource("vm:1", node="n1", copies=old, lags=old, max_replica_age=60)
    rules = compile_rules([NodeAffinity("r", frozenset({"vm:1"}), {"n1": 0, "n3": 0}, strict=True)], NODES)
    facts = Facts({name: Node(name) for name in NODES}, {"vm:1": resource}, rules)
    predicted = outlook(ManagerStatus({"vm:1": Status(State.STARTED, "n1", seen=True)}), facts, "n1")
    assert (predicted.moves, predicted.target("vm:1"), predicted.stays("vm:1")) == ({}, "n3", "")
