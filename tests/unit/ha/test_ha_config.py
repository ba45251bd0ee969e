"""Tests reading hand-written resources.cfg, rules.cfg and groups.cfg, and editing them line by line."""

from __future__ import annotations

import pytest

from kvorum.core.errors import KvorumError
from kvorum.guests.placement.affinity import Group, NodeAffinity, ResourceAffinity
from kvorum.ha.model import Request, Resource
from kvorum.ha.settings.config import GROUPS, RESOURCES, RULES, HaFile, groups, resources, rules

WRITTEN = """\
# our machines
vm: 100
\tstate started
\tgroup  prefer-n1
\tmax_restart 3

ct: 101
  state enabled
  max_relocate many
  colour blue

vm: 102
\tstate stopt
vm: 100
\tstate disabled
vm: web
"""


def test_each_resource_is_read_whatever_is_wrong_with_others() -> None:
    parsed = resources(HaFile.parse(RESOURCES, WRITTEN))
    assert parsed.entries == {
        "vm:100": Resource("vm:100", max_restart=3, group="prefer-n1"),
        "ct:101": Resource("ct:101"),
        "vm:102": Resource("vm:102", Request.IGNORED),
    }
    messages = "\n".join(map(str, parsed.problems))
    assert "line 9: max_relocate: 'many' is not a whole number; using 1" in messages
    assert "line 10: colour: it is unknown" in messages
    assert "line 13: state: 'stopt' is not one of started, stopped, disabled, ignored" in messages
    assert "line 14: 'vm:100'" in messages or "line 14: '100' is defined twice" in messages
    assert "'web' is not a VM id" in messages


def test_an_edit_leaves_all_other_lines_alone() -> None:
    file = HaFile.parse(RESOURCES, WRITTEN)
    assert file.render() == WRITTEN
    changed = file.changed("vm:100", {"state": "stopped", "comment": "web"}, ["group"])
    expected = WRITTEN.replace("\tstate started\n\tgroup  prefer-n1\n", "\tstate stopped\n", 1)
    assert changed.render() == expected.replace("max_restart 3\n", "max_restart 3\n\tcomment web\n", 1)
    added = file.added("vm", "103", {"state": "started"})
    assert added.render() == f"{WRITTEN}\nvm: 103\n\tstate started\n"
    assert added.removed("vm:103").render() == WRITTEN


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"state": "running"}, "vm:100: state: 'running' is not one of"),
        ({"max_restart": "-1"}, "vm:100: max_restart: '-1' is not a whole number"),
        ({"colour": "blue"}, "vm:100: colour: it is unknown"),
    ],
)
def test_an_edit_refuses_wrong_values(settings: dict[str, str], message: str) -> None:
    with pytest.raises(KvorumError, match=message):
        HaFile.parse(RESOURCES, WRITTEN).changed("vm:100", settings)


def test_an_edit_of_an_unknown_or_duplicate_entry_is_refused() -> None:
    file = HaFile.parse(RESOURCES, WRITTEN)
    with pytest.raises(KvorumError, match="no such resource 'vm:7'"):
        file.removed("vm:7")
    with pytest.raises(KvorumError, match="'vm:100' is already in ha/resources"):
        file.added("vm", "100", {})


def test_rules_are_read_with_their_priorities_and_short_ids() -> None:
    text = """\
node-affinity: home
\tresources vm:100,101
\tnodes n1:2,n2
\tstrict 1
resource-affinity: spread
\tresources vm:100; ct:101
\taffinity negative
resource-affinity: off
\tresources vm:100,vm:101
\taffinity positive
\tdisable
resource-affinity: odd
\tresources vm:100,vm:101
"""
    parsed = rules(HaFile.parse(RULES, text))
    assert parsed.entries == {
        "home": NodeAffinity("home", frozenset({"vm:100", "vm:101"}), {"n1": 2, "n2": 0}, True),
        "spread": ResourceAffinity("spread", frozenset({"vm:100", "ct:101"}), False),
    }
    assert ["use positive" in str(problem) for problem in parsed.problems] == [True]


def test_a_rule_needs_its_resources_and_nodes() -> None:
    with pytest.raises(KvorumError, match="nodes: it is missing or empty"):
        HaFile.parse(RULES, "").added("node-affinity", "home", {"resources": "vm:100"})


def test_groups_are_read() -> None:
    text = "group: prefer-n1\n\tnodes n1:2,n2:1\n\tnofailback 1\n\trestricted 0\n"
    parsed = groups(HaFile.parse(GROUPS, text))
    assert parsed.entries == {"prefer-n1": Group("prefer-n1", {"n1": 2, "n2": 1}, failback=False)}
