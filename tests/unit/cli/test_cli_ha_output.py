"""Tests the output of ``ha-manager``."""

from __future__ import annotations

import pytest

from kvorum.cli.arguments import Presentation
from kvorum.cli.failures import CommandFailure
from kvorum.cli.main import main
from kvorum.cli.output import ha, plain, result_warnings
from kvorum.cli.table import Table

PRESENTATION = Presentation()


def test_ha_manager_status_is_a_line_for_each_part() -> None:
    assert ha.status([{"type": "quorum", "status": "OK"}], PRESENTATION) == "quorum OK\n"
    lost = [
        {"type": "quorum", "status": "No quorum!", "node": "n1"},
        {"type": "service", "status": "vm:100 (n1, started)"},
    ]
    assert ha.status(lost, PRESENTATION) == "quorum No quorum on node 'n1'!\nservice vm:100 (n1, started)\n"


def test_ha_manager_config_has_each_resource_with_its_settings() -> None:
    rows = [
        {"sid": "vm:101", "type": "vm", "state": "started", "failback": True},
        {"sid": "vm:100", "type": "vm"},
    ]
    assert ha.sections(rows, PRESENTATION) == "vm:100\n\nvm:101\n\tfailback 1\n\tstate started\n\n"
    groups = [{"group": "fast", "type": "group", "nodes": "n1,n2"}]
    assert ha.sections(groups, PRESENTATION) == "group: fast\n\tnodes n1,n2\n\n"


def test_the_group_of_a_resource_and_of_a_rule_is_a_setting() -> None:
    assert (
        ha.sections([{"sid": "vm:100", "type": "vm", "group": "g"}], PRESENTATION) == "vm:100\n\tgroup g\n\n"
    )
    rule = {"rule": "ha-group-g", "type": "node-affinity", "nodes": "n1", "kvorum-group": "g"}
    assert ha.sections([rule], PRESENTATION) == "node-affinity: ha-group-g\n\tgroup g\n\tnodes n1\n\n"


def test_ha_manager_status_ends_with_the_full_record_when_asked_for() -> None:
    rows = [{"type": "quorum", "status": "OK"}, {"type": "full", "full": {"manager_status": {}}}]
    assert ha.status(rows, PRESENTATION) == 'quorum OK\nfull cluster state:\n{\n   "manager_status" : {}\n}\n'


def test_a_move_lists_dependent_guests_and_fails_for_blocking_ones() -> None:
    answer: dict[str, object] = {"sid": "vm:100", "requested-node": "n2", "comigrated-resources": ["vm:101"]}
    assert ha.move(answer, PRESENTATION) == "vm:101 moves to n2 too.\n"
    answer["blocking-resources"] = [{"sid": "vm:102", "cause": "resource-affinity"}]
    with pytest.raises(CommandFailure, match="vm:100 can't move to n2: vm:102 is there"):
        ha.check_move(answer)


@pytest.mark.parametrize("more", [[], ["--quiet"], ["--output-format", "json"]])
def test_a_blocked_move_fails_in_every_format(api, monkeypatch: pytest.MonkeyPatch, more: list[str]) -> None:
    monkeypatch.setenv("KVORUM_ROOT", str(api.socket.parents[1]))
    answer = {"sid": "100", "requested-node": "n2", "blocking-resources": [{"sid": "vm:102"}]}
    api.answer("POST /cluster/ha/resources/100/migrate", answer)
    assert main("ha-manager", ["migrate", "100", "n2", *more]) == 255
    assert main("pvesh", ["create", "/cluster/ha/resources/100/migrate", "--node", "n2", *more]) == 255
    assert len(api.requests) == 2


def test_warnings_of_an_added_resource_are_printed_apart_from_the_output() -> None:
    entry = Table.load().entry("ha-manager", "add")
    assert plain.nothing({"warnings": ["Two nodes."]}, PRESENTATION) == ""
    assert result_warnings(entry, {"warnings": ["Two nodes."]}) == ["WARN: Two nodes."]
    assert result_warnings(entry, None) == []


@pytest.mark.parametrize(("program", "label"), [("qm", "VM 100"), ("pct", "CT 100")])
def test_a_lists_line_about_a_pause_names_its_guest(program: str, label: str) -> None:
    rows = [{"vmid": 100, "kvorum-trouble": "paused by HA", "kvorum-ha-paused": 1}]
    assert result_warnings(Table.load().entry(program, "list"), rows) == [f"{label} is paused by HA"]


def test_a_rule_without_effect_is_reported_apart_from_the_output() -> None:
    entry = Table.load().entry("ha-manager", "rules config")
    rows = [{"rule": "apart", "type": "resource-affinity", "kvorum-trouble": "Two nodes are too few."}]
    assert ha.sections(rows, PRESENTATION) == "resource-affinity: apart\n\n"
    assert result_warnings(entry, rows) == ["Rule 'apart' has no effect: Two nodes are too few."]


def test_ha_manager_status_reports_problems_apart_from_the_output() -> None:
    entry = Table.load().entry("ha-manager", "status")
    rows = [{"type": "lrm", "status": "n2 (unable to read lrm status)", "kvorum-trouble": "HA does not run."}]
    assert result_warnings(entry, rows) == ["HA does not run."]
    guest = {"type": "service", "sid": "vm:100", "kvorum-trouble": "No other node has enough memory left."}
    assert result_warnings(entry, [guest]) == ["vm:100: No other node has enough memory left."]
    named = "If n1 fails, vm:100 can't start elsewhere."
    assert result_warnings(entry, [{**guest, "kvorum-trouble": named}]) == [named]


def test_ha_manager_outlook_shows_the_outcome_for_each_guest() -> None:
    guests = [
        {"vmid": 100, "target": "n2"},
        {"vmid": 101, "cause": "unmanaged", "reason": "It is not under HA."},
    ]
    rows = [
        {"node": "n1", "quorate": True, "guests": guests, "shutdown": "recover", "reboot": "wait"},
        {"node": "n2", "quorate": True, "guests": [], "shutdown": "move", "reboot": "move"},
    ]
    assert ha.outlook(rows, PRESENTATION).splitlines() == [
        "If n1 fails:",
        "\t100 starts on n2",
        "\t101 stays off. It is not under HA.",
        "\tat a shutdown: its HA guests start on other nodes",
        "\tat a reboot: its HA guests wait until it is back",
        "If n2 fails:",
        "\tno guest is running there",
        "\tat a shutdown: its HA guests move to other nodes first",
        "\tat a reboot: its HA guests move to other nodes first",
    ]


def test_ha_manager_outlook_names_resets_stopped_guests_and_the_data_at_risk() -> None:
    replica = {"job": "100-0", "point": 1e9, "behind": 12.3, "complete": 0}
    row = {
        "node": "n2",
        "guests": [{"vmid": 100, "target": "n3", "replica": replica}],
        "stopped": [{"vmid": 101, "target": "n3", "replica": replica | {"complete": 1}}, {"vmid": 102}],
        "resets": [{"node": "n1", "guests": [200, 201]}],
        "shutdown": "wait",
        "reboot": "wait",
    }
    _, reset, _, at_risk, *stopped = ha.outlook([row], PRESENTATION).splitlines()[:-2]
    assert reset == "\tn1 is reset by its watchdog, with its guests 200, 201"
    assert at_risk.endswith("which is 12 s ago.")
    assert stopped == [
        "\t101 is off, and moves to n3",
        "\t\tIts replica has everything.",
        "\toff, and not available until it is back: 102",
    ]


def test_ha_manager_outlook_names_the_pauses_and_why_a_node_is_reset_instead() -> None:
    row = {
        "node": "n3", "guests": [], "shutdown": "wait", "reboot": "wait",
        "resets": [{"node": "n1", "guests": [200], "reason": "It has a NAS."}],
        "pauses": [{"node": "n2", "guests": [100, 101]}],
    }  # fmt: skip
    assert ha.outlook([row], PRESENTATION).splitlines()[1:4] == [
        "\tn1 is reset by its watchdog, with its guests 200",
        "\t\tIt can't pause its HA guests. It has a NAS.",
        "\tn2 pauses its HA guests 100, 101",
    ]
