"""Tests choosing a node for a resource: by rules first, then by free memory, then by load."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.guests.placement.affinity import Constraints, NodeAffinity, ResourceAffinity, Rule, compile_rules
from kvorum.guests.placement.board import Board, Prefer, Scheduler
from kvorum.guests.placement.model import Usage
from kvorum.ha.model import Node, Resource, State, Status

GIB = 1 << 30


def board(
    where: Mapping[str, str],
    *,
    rules: tuple[Rule, ...] = (),
    sizes: Mapping[str, float] | None = None,
    scheduler: Scheduler | None = None,
    no_watchdog: tuple[str, ...] = (),
) -> Board:
    """Returns a board of three nodes with 16 GiB each. A resource has 4 GiB unless ``sizes`` lists it."""
    nodes = [
        Node(name, capacity=Usage(8, 16 * GIB), has_watchdog=name not in no_watchdog)
        for name in ("n1", "n2", "n3")
    ]
    size = dict.fromkeys((*where, "new"), 4.0) | dict(sizes or {})
    resources = {sid: Resource(sid, size=Usage(2, gib * GIB)) for sid, gib in size.items()}
    constraints = compile_rules(rules, ["n1", "n2", "n3"]) if rules else Constraints()
    placement = Board(nodes, resources, constraints, scheduler or Scheduler())
    for sid, node in where.items():
        placement.place(sid, Status(State.STARTED, node))
    return placement


LOST = Status(State.RECOVERY, "n9")


def test_the_node_with_the_fewest_resources_is_best() -> None:
    assert board({"a": "n1", "b": "n2"}).choose("new", LOST, Prefer.BEST) == "n3"


def test_a_node_without_enough_memory_is_the_last_resort() -> None:
    placement = board({"a": "n1", "b": "n1", "c": "n2", "d": "n3"}, sizes={"c": 10, "d": 12, "new": 8})
    assert placement.choose("new", LOST, Prefer.BEST) == "n1"
    assert board({"a": "n1"}, sizes={"new": 99}).choose("new", LOST, Prefer.BEST) == "n2"


def test_by_load_memory_counts_more_than_processors() -> None:
    sizes = {"a": 8, "b": 1, "c": 1, "d": 1}
    placement = board(
        {"a": "n1", "b": "n2", "c": "n2", "d": "n3"}, sizes=sizes, scheduler=Scheduler(by_load=True)
    )
    assert placement.choose("new", LOST, Prefer.BEST) == "n3"


def test_a_preferred_node_without_free_memory_is_used_once_it_has_some() -> None:
    rule = NodeAffinity("r", frozenset({"new"}), {"n1": 0})
    full = board({"a": "n1"}, rules=(rule,), sizes={"a": 15})
    on_n2 = Status(State.STARTED, "n2")
    assert full.choose("new", LOST, Prefer.BEST) == "n2"
    assert full.choose("new", on_n2, Prefer.CURRENT) == "n2"
    full.place("a", None)
    assert full.choose("new", on_n2, Prefer.CURRENT) == "n1"


def test_a_less_preferred_node_is_taken_where_a_partner_must_be_kept_away_from() -> None:
    rules = (
        NodeAffinity("r", frozenset({"new"}), {"n1": 2, "n2": 1}, strict=True),
        ResourceAffinity("s", frozenset({"new", "a"}), together=False),
    )
    assert board({"a": "n1"}, rules=rules).choose("new", LOST, Prefer.BEST) == "n2"


def test_guests_that_stay_together_go_to_a_node_with_memory_for_all() -> None:
    rule = ResourceAffinity("r", frozenset({"new", "b", "c"}), together=True)
    where = {"b": "n9", "c": "n9", "x": "n1", "y": "n2", "z": "n2"}
    placement = board(where, rules=(rule,), sizes={"x": 8, "y": 1, "z": 1})
    assert placement.choose("new", LOST, Prefer.BEST) == "n3"
    placement.place("new", Status(State.STARTED, "n2"))
    assert placement.choose("b", LOST, Prefer.BEST) == "n2"


def test_a_resource_that_moves_takes_memory_on_both_nodes() -> None:
    placement = board({"a": "n1"})
    placement.place("a", Status(State.MIGRATE, "n1", target="n2"))
    assert placement.choose("new", LOST, Prefer.BEST) == "n3"
    placement.place("a", Status(State.STARTED, "n2"))
    assert placement.choose("new", LOST, Prefer.BEST) == "n1"


def test_the_options_of_the_scheduler_are_read_whatever_people_write() -> None:
    written = {"ha": "dynamic", "ha-auto-rebalance": "yes", "ha-auto-rebalance-threshold": "25"}
    assert Scheduler.read(written) == Scheduler(True, True, auto_rebalance=True, threshold=0.25)
    invalid = {"ha": "clever", "ha-auto-rebalance-margin": "much", "ha-rebalance-on-start": "maybe"}
    assert Scheduler.read(invalid) == Scheduler()


def test_a_node_without_a_watchdog_gets_no_resource_even_if_it_is_empty_or_preferred() -> None:
    where, rule = {"a": "n1", "b": "n1", "c": "n2"}, NodeAffinity("r", frozenset({"new", "a"}), {"n3": 0})
    assert board(where, no_watchdog=("n3",)).choose("new", LOST, Prefer.BEST) == "n2"
    preferring = board(where, rules=(rule,), no_watchdog=("n3",))
    assert preferring.choose("new", LOST, Prefer.BEST) == "n2"
    assert preferring.choose("a", Status(State.STARTED, "n1"), Prefer.CURRENT) == "n1"


def test_a_resource_waits_if_no_allowed_node_has_a_watchdog() -> None:
    rule = NodeAffinity("r", frozenset({"new"}), {"n3": 0}, strict=True)
    assert board({}, rules=(rule,), no_watchdog=("n3",)).choose("new", LOST, Prefer.BEST) is None


def test_a_resource_is_not_driven_off_a_node_without_a_watchdog() -> None:
    placement = board({"a": "n3"}, no_watchdog=("n3",))
    assert placement.choose("a", Status(State.STARTED, "n3"), Prefer.CURRENT) == "n3"
