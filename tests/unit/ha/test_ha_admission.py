"""Tests HA's check that the remaining nodes have enough capacity if one node fails.

The check uses the real placement code.
"""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from kvorum.core.findings import Finding
from kvorum.guests.placement.affinity import NodeAffinity, ResourceAffinity, Rule, compile_rules
from kvorum.guests.placement.board import Scheduler
from kvorum.guests.placement.model import Usage
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import ManagerStatus, Node, Request, Resource, Result, State, Status
from kvorum.ha.outlook.admission import Cause, admission, outlook

GIB = 1 << 30


def cluster(
    guests: dict[str, tuple[str, float]], *rules: Rule, memory: float = 16, nodes: int = 3
) -> tuple[ManagerStatus, Facts]:
    """Returns a cluster with running guests. ``guests`` gives each guest's node and its memory in GiB."""
    names = [f"n{number}" for number in range(1, nodes + 1)]
    resources = {
        sid: Resource(sid, node=node, size=Usage(1, size * GIB)) for sid, (node, size) in guests.items()
    }
    facts = Facts(
        {name: Node(name, capacity=Usage(8, memory * GIB)) for name in names},
        resources,
        compile_rules(rules, names),
        Scheduler(by_load=True),
    )
    status = ManagerStatus()
    for _ in range(20):
        decided = decide(status, facts).status
        if decided == status:
            break
        status = decided
        homes = {sid: entry.target or entry.node for sid, entry in status.resources.items()}
        results = {entry.uid: Result.OK for entry in status.resources.values()}
        facts = replace(
            facts,
            nodes={name: replace(node, results=results) for name, node in facts.nodes.items()},
            resources={sid: replace(entry, node=homes[sid]) for sid, entry in resources.items()},
        )
    return status, facts


def test_a_cluster_with_capacity_for_all_guests_is_fine() -> None:
    status, facts = cluster({"vm:1": ("n1", 6), "vm:2": ("n2", 6), "vm:3": ("n3", 6)})
    assert admission(status, facts) == ()
    assert outlook(status, facts, "n1").moves == {"vm:1": "n2"}


def test_guests_that_no_node_can_take_are_named_with_the_reason() -> None:
    status, facts = cluster({"vm:1": ("n1", 10), "vm:2": ("n2", 8), "vm:3": ("n3", 12)})
    shortages = {loss.node: dict(loss.shortages) for loss in admission(status, facts)}
    shortage = Finding(Cause.MEMORY, "No other node has enough memory left. n2 has the most: 8 GiB.")
    assert shortages["n1"] == {"vm:1": shortage}
    assert shortages.keys() == {"n1", "n2", "n3"}


@pytest.mark.parametrize(
    ("rule", "message"),
    [
        (NodeAffinity("r", frozenset({"vm:1"}), {"n1": 0}, strict=True), "Its rules allow no other node"),
        (ResourceAffinity("r", frozenset({"vm:1", "vm:2", "vm:3"}), together=False), "keeps it apart from"),
    ],
)
def test_a_rule_that_leaves_no_node_is_the_reason(rule: Rule, message: str) -> None:
    status, facts = cluster({"vm:1": ("n1", 1), "vm:2": ("n2", 1), "vm:3": ("n3", 1)}, rule)
    assert message in outlook(status, facts, "n1").shortages["vm:1"].message


def test_a_guest_that_is_off_needs_no_memory_and_a_disabled_one_stays() -> None:
    status, facts = cluster({"vm:1": ("n1", 99), "vm:2": ("n1", 99)})
    requests = {"vm:1": Request.STOPPED, "vm:2": Request.DISABLED}
    resources = {sid: replace(resource, request=requests[sid]) for sid, resource in facts.resources.items()}
    forecast = outlook(status, replace(facts, resources=resources), "n1")
    assert (forecast.moves.keys(), forecast.shortages) == ({"vm:1"}, {})


def test_a_guest_that_the_manager_has_not_seen_yet_counts() -> None:
    _, facts = cluster({"vm:1": ("n1", 20)})
    assert outlook(ManagerStatus(), facts, "n1").shortages.keys() == {"vm:1"}


@pytest.mark.parametrize("seed", range(60))
def test_the_outlook_matches_a_real_failure_of_the_node(seed: int) -> None:
    rng = random.Random(seed)
    nodes = rng.randint(2, 6)
    names = [f"n{number}" for number in range(1, nodes + 1)]
    guests = {f"vm:{100 + n}": (rng.choice(names), rng.randint(1, 6)) for n in range(rng.randint(1, 14))}
    rules: list[Rule] = []
    for n in range(rng.randint(0, 3)):
        members = frozenset(rng.sample(sorted(guests), min(len(guests), 2)))
        chosen = dict.fromkeys(rng.sample(names, rng.randint(1, nodes)), 0)
        rules.append(
            NodeAffinity(f"r{n}", members, chosen, rng.random() < 0.5)
            if rng.random() < 0.5
            else ResourceAffinity(f"r{n}", members, rng.random() < 0.5)
        )
    status, facts = cluster(guests, *rules, nodes=nodes)
    if any(entry.state is not State.STARTED for entry in status.resources.values()):
        return
    for name in names:
        dead = replace(facts.nodes[name], member=False, silent=True, fenced=True)
        decided = decide(status, replace(facts, nodes={**facts.nodes, name: dead}))
        moves = {entry.sid: entry.target for entry in decided.takeovers}
        assert outlook(status, facts, name).moves == moves, f"seed {seed}, {name}"


def test_a_resource_in_error_is_left_alone() -> None:
    status, facts = cluster({"vm:1": ("n1", 1)})
    failed = ManagerStatus({"vm:1": Status(State.ERROR, "n1")}, status.nodes)
    assert outlook(failed, facts, "n1").moves == {}


def test_a_node_without_a_watchdog_is_no_matter_of_rules() -> None:
    status, facts = cluster({"vm:1": ("n1", 6)}, nodes=2)
    booting = replace(facts, nodes={**facts.nodes, "n2": replace(facts.nodes["n2"], has_watchdog=False)})
    assert outlook(status, booting, "n1").shortages["vm:1"].code is Cause.ALONE
