"""Tests how HA rules combine, and which of them contradict each other."""

from __future__ import annotations

import pytest

from kvorum.guests.placement.affinity import (
    Group,
    NodeAffinity,
    ResourceAffinity,
    Rule,
    compile_rules,
    group_rules,
)
from kvorum.ha.model import Resource

NODES = ("n1", "n2", "n3")


def on(id: str, members: str, nodes: str, *, strict: bool = False) -> NodeAffinity:
    return NodeAffinity(id, frozenset(members.split()), dict.fromkeys(nodes.split(), 0), strict)


def together(id: str, members: str) -> ResourceAffinity:
    return ResourceAffinity(id, frozenset(members.split()), True)


def apart(id: str, members: str) -> ResourceAffinity:
    return ResourceAffinity(id, frozenset(members.split()), False)


def test_overlapping_rules_that_keep_together_are_one() -> None:
    constraints = compile_rules([together("x", "a b"), together("y", "b c"), together("z", "d e")], NODES)
    assert constraints.together["a"] == constraints.together["c"] == {"a", "b", "c"}
    assert constraints.together["d"] == {"d", "e"}


def test_a_members_rule_applies_to_all_that_run_with_it() -> None:
    constraints = compile_rules(
        [together("x", "a b"), together("y", "c d"), apart("z", "a c"), on("n", "a", "n1")], NODES
    )
    assert constraints.apart == {"a": {"c", "d"}, "b": {"c", "d"}, "c": {"a", "b"}, "d": {"a", "b"}}
    assert constraints.nodes.keys() == {"a", "b"}


def test_a_group_is_a_node_rule() -> None:
    members = [Resource("vm:1", group="g"), Resource("vm:2")]
    rules = group_rules([Group("g", {"n1": 1}, restricted=True), Group("empty", {"n1": 0})], members)
    assert rules == [NodeAffinity("ha-group-g", frozenset({"vm:1"}), {"n1": 1}, True)]


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        ([on("x", "a", "n1"), on("y", "a b", "n2")], "a has more than one node rule"),
        ([together("x", "a")], "needs at least two resources"),
        ([apart("x", "a b c d")], "keeps 4 resources apart, but the cluster only has 3 nodes"),
        ([together("x", "a b"), together("y", "b c"), apart("z", "a c")], "a, c must run on the same node"),
        ([together("x", "a b"), on("y", "a", "n1"), on("z", "b", "n2")], "different node rules"),
        ([apart("x", "a b"), on("y", "a b", "n1", strict=True)], "may only run on n1"),
    ],
)
def test_rules_that_contradict_each_other_are_left_out(rules: list[Rule], message: str) -> None:
    constraints = compile_rules([*rules, together("good", "v w")], NODES)
    assert [id for id, _ in constraints.conflicts] == sorted(rule.id for rule in rules)
    assert all(message in reason for _, reason in constraints.conflicts)
    assert constraints.together.keys() == {"v", "w"}
    assert not constraints.apart
    assert not constraints.nodes


def test_many_rules_that_keep_together_are_one_in_any_order() -> None:
    links = [together(f"t{number}", f"r{number} r{number + 1}") for number in range(400)]
    for rules in (links, links[::-1], links[::2] + links[1::2]):
        constraints = compile_rules([*rules, apart("x", "r0 r400"), together("other", "a b")], NODES)
        assert len(constraints.conflicts) == len(links) + 1
        assert constraints.together.keys() == {"a", "b"}
