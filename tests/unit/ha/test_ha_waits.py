"""Tests that the manager reports why each resource waits."""

from __future__ import annotations

import pytest

from kvorum.guests.placement.affinity import NodeAffinity, compile_rules
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Decisions, Facts
from kvorum.ha.manager.waits import Cause, Wait
from kvorum.ha.model import ManagerStatus, Mode, Node, NodeState, Resource, Result, State, Status
from kvorum.ha.status.reports import CrmReport, Lost, encode, truncate_waiting
from kvorum.store.api import VALUE_BYTES

NOW = 1_000.0
ONLY_N1 = compile_rules([NodeAffinity("only", frozenset({"vm:1"}), {"n1": 0}, strict=True)], ("n1", "n2"))


def decided(status: Status, n1: Node, state: NodeState = NodeState.ONLINE) -> Decisions:
    """Returns the manager's decisions for a guest that may run only on node n1."""
    record = ManagerStatus({"vm:1": status}, {"n1": state, "n2": NodeState.ONLINE})
    facts = Facts({"n1": n1, "n2": Node("n2")}, {"vm:1": Resource("vm:1", node="n1")}, ONLY_N1, now=NOW)
    return decide(record, facts)


@pytest.mark.parametrize(
    ("status", "n1", "state", "cause"),
    [
        (Status(State.STARTED, "n1", seen=True), Node("n1", member=False), NodeState.UNKNOWN, Cause.AWAY),
        (
            Status(State.FENCE, "n1", seen=True),
            Node("n1", member=False, silent=True),
            NodeState.FENCE,
            Cause.FENCING,
        ),
        (
            Status(State.FENCE, "n1"),
            Node("n1", member=False, silent=True, fenced=True),
            NodeState.FENCE,
            Cause.UNPROTECTED,
        ),
        (
            Status(State.RECOVERY, "n1", seen=True),
            Node("n1", member=False, silent=True, fenced=True),
            NodeState.UNKNOWN,
            Cause.RULES,
        ),
        (
            Status(State.STARTED, "n1", seen=True, running=True),
            Node("n1", mode=Mode.MAINTENANCE),
            NodeState.MAINTENANCE,
            Cause.MAINTENANCE,
        ),
        (Status(State.FREEZE, "n1"), Node("n1", member=False), NodeState.UNKNOWN, Cause.AGENT),
        (Status(State.ERROR, "n1"), Node("n1"), NodeState.ONLINE, Cause.ERROR),
    ],
)
def test_a_waiting_resource_has_its_reason(status: Status, n1: Node, state: NodeState, cause: Cause) -> None:
    assert decided(status, n1, state).waiting["vm:1"].cause is cause


def test_a_resource_whose_move_failed_waits_until_the_next_try() -> None:
    moving = Status(State.MIGRATE, "n1", "7", "n2", seen=True, running=True, maintenance_node="n1")
    record = ManagerStatus({"vm:1": moving}, {"n1": NodeState.MAINTENANCE, "n2": NodeState.ONLINE})
    n1 = Node("n1", mode=Mode.MAINTENANCE, results={"7": Result.FAILED})
    decisions = decide(
        record, Facts({"n1": n1, "n2": Node("n2")}, {"vm:1": Resource("vm:1", node="n1")}, now=NOW)
    )
    assert decisions.waiting["vm:1"] == Wait(Cause.RETRY, "Its move failed, and HA will try again.", 1010)
    assert decisions.next_round_at == 1010


def test_the_report_of_a_node_lost_with_many_guests_can_be_published() -> None:
    node = "n" * 63
    lost = {f"vm:{number}": Status(State.FENCE, node) for number in range(100, 1100)}
    resources = {sid: Resource(sid, node=node) for sid in lost}
    facts = Facts({node: Node(node, member=False, silent=True, fenced=True), "n2": Node("n2")}, resources)
    waiting = decide(ManagerStatus(lost, {node: NodeState.FENCE}), facts).waiting
    assert len(waiting) == len(lost)
    report = encode(CrmReport(int(NOW), {node: Lost(int(NOW))}, truncate_waiting(waiting)))
    assert len(report) < VALUE_BYTES / 1.5


def test_a_resource_that_is_as_requested_waits_for_nothing() -> None:
    assert decided(Status(State.STARTED, "n1", seen=True, running=True), Node("n1")).waiting == {}
