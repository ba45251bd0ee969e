"""Tests the HA daemons' code in scenarios with small simulated clusters."""

from __future__ import annotations

import pytest
from ha_world import all_on, run


def test_a_guest_starts_elsewhere_when_its_node_is_cut_off() -> None:
    ends, moves, fenced = run({"vm:1": {"node": "n3"}, "vm:2": {"node": "n1"}}, ["network n3 off"])
    assert ends == {"vm:1": "started n2", "vm:2": "started n1"}
    assert (moves, fenced) == (["vm:1 n3>n2"], ["n3"])


def test_a_guest_starts_elsewhere_when_the_managers_own_node_dies() -> None:
    ends, _, fenced = run({"vm:1": {"node": "n1"}}, ["power n1 off"])
    assert (ends, fenced) == ({"vm:1": "started n2"}, ["n1"])


def test_a_node_without_ha_guests_is_not_fenced() -> None:
    assert run({"vm:1": {"node": "n1"}}, ["network n3 off"]) == ({"vm:1": "started n1"}, [], [])


@pytest.mark.parametrize(
    ("policy", "action", "end"),
    [
        ("conditional", "shutdown", "started n1"),
        ("conditional", "reboot", "started n3"),
        ("freeze", "shutdown", "freeze n3"),
        ("failover", "shutdown", "started n1"),
        ("migrate", "shutdown", "started n1"),
        ("migrate", "reboot", "started n3"),
    ],
)
def test_the_shutdown_policy_decides_about_the_guests(policy: str, action: str, end: str) -> None:
    datacenter = {"ha": {"shutdown_policy": policy}}
    assert run({"vm:1": {"node": "n3"}}, [f"{action} n3"], datacenter=datacenter)[0]["vm:1"] == end


def test_guests_stay_on_their_nodes_across_a_full_cluster_shutdown() -> None:
    datacenter = {"ha": {"shutdown_policy": "migrate"}}
    off = [f"shutdown {node}" for node in ("n1", "n2", "n3")]
    ends, moves, fenced = run({"vm:1": {"node": "n2"}}, off, all_on(), datacenter=datacenter)
    assert (ends, moves, fenced) == ({"vm:1": "started n2"}, [], [])


def test_maintenance_empties_a_node_and_brings_its_guests_back() -> None:
    guests = {"vm:1": {"node": "n3"}, "ct:2": {"node": "n3"}}
    ends, moves, _ = run(guests, ["maintenance n3"], ["end-maintenance n3"])
    assert ends == {"vm:1": "started n3", "ct:2": "started n3"}
    assert sorted(moves) == ["ct:2 n1>n3", "ct:2 n3>n1", "vm:1 n2>n3", "vm:1 n3>n2"]


def test_a_start_that_fails_is_tried_again_then_elsewhere_then_given_up() -> None:
    # The id's second digit says how often the start fails: four times for fa:140, nine times for fa:190.
    guest = {"node": "n1", "max_restart": 1, "max_relocate": 2}
    assert run({"fa:140": guest})[:2] == ({"fa:140": "started n3"}, ["fa:140 n1>n2", "fa:140 n2>n3"])
    assert run({"fa:190": guest})[0] == {"fa:190": "error n3"}


def test_guests_that_are_kept_apart_are_recovered_to_different_nodes() -> None:
    rule = {"id": "r", "type": "resource-affinity", "affinity": "negative", "resources": ["vm:1", "vm:2"]}
    guests = {"vm:1": {"node": "n1"}, "vm:2": {"node": "n3"}, "vm:3": {"node": "n2"}}
    ends, _, _ = run(guests, ["network n3 off"], rules=[rule])
    assert ends["vm:2"] == "started n2"


def test_guests_that_are_kept_together_follow_each_other() -> None:
    rule = {"id": "r", "type": "resource-affinity", "affinity": "positive", "resources": ["vm:1", "vm:2"]}
    guests = {"vm:1": {"node": "n1"}, "vm:2": {"node": "n1"}}
    ends, _, _ = run(guests, ["migrate vm:1 n2"], rules=[rule])
    assert set(ends.values()) == {"started n2"}


def test_a_guest_waits_for_a_node_that_its_strict_rule_allows() -> None:
    rule = {"id": "r", "type": "node-affinity", "resources": ["vm:1"], "nodes": {"n3": 0}, "strict": True}
    power_on = "power n3 on"
    assert run({"vm:1": {"node": "n3"}}, ["network n3 off"], rules=[rule])[0] == {"vm:1": "recovery n3"}
    assert run({"vm:1": {"node": "n3"}}, ["network n3 off"], [power_on], rules=[rule])[0] == {
        "vm:1": "started n3"
    }


def test_nothing_is_recovered_while_ha_is_disarmed() -> None:
    disarm, arm, dead = "disarm n1 freeze", "arm n1", "power n3 off"
    assert run({"vm:1": {"node": "n3"}}, [disarm], [dead])[:2] == ({"vm:1": "freeze n3"}, [])
    assert run({"vm:1": {"node": "n3"}}, [disarm], [arm], [dead])[0] == {"vm:1": "started n1"}


def test_a_guest_that_ha_did_not_protect_waits_until_its_node_is_known_to_be_off() -> None:
    add = "add vm:1 n3"
    assert run({"vm:2": {"node": "n1"}}, ["network n3 off"], [add])[0]["vm:1"] == "fence n3"
    power_cycle = ["power n3 off", "power n3 on"]
    assert run({"vm:2": {"node": "n1"}}, ["network n3 off"], [add], power_cycle)[0]["vm:1"].startswith(
        "started"
    )


def test_a_guest_that_was_being_created_when_its_node_died_is_not_recovered() -> None:
    lock = "lock vm:1 create"
    assert run({"vm:1": {"node": "n3"}}, [lock], ["network n3 off"])[:2] == ({"vm:1": "error n3"}, [])


@pytest.mark.parametrize(("strict", "last_resort"), [(False, ["vm:100 n3>n2"]), (True, [])])
def test_a_negative_rule_uses_its_nodes_only_as_a_last_resort(strict: bool, last_resort: list[str]) -> None:
    rule = {"id": "away", "type": "node-affinity", "resources": ["vm:100"], "affinity": "negative"}
    rules = [{**rule, "nodes": {"n1": 0, "n2": 0}, "strict": strict}]
    services = {"vm:100": {"node": "n1"}, "vm:101": {"node": "n1"}}
    assert run(services, ["network n3 off"], rules=rules).moves == ["vm:100 n1>n3", *last_resort]
