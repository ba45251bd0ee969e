"""Tests that every event of the manager has a message."""

from __future__ import annotations

import re
from pathlib import Path

from kvorum import ha
from kvorum.cli.output.ha import failover_message
from kvorum.ha.manager.sentences import loss_clause, sentence
from kvorum.ha.model import Event


def test_every_event_has_a_message_that_needs_only_its_fields() -> None:
    names = ("balance.py", "decisions.py", "round.py", "transitions.py")
    modules = [(Path(ha.__path__[0]) / "manager" / name).read_text() for name in names]
    calls = re.findall(r'\.log_event\(\s*"([a-z_]+)"((?:[^()]|\([^()]*\))*)\)', "\n".join(modules))
    assert len({kind for kind, _ in calls}) > 20
    for kind, arguments in calls:
        names = re.findall(r'(\w+)=|"(\w+)": ', arguments)
        facts = {name or key: "x" for name, key in names}
        if "**told" in arguments:
            facts |= {"node": "x"}
        assert not sentence(Event(kind, facts)).startswith(f"{kind}:"), (kind, facts)


def test_lists_are_read_as_lists() -> None:
    text = sentence(Event("start_all_nodes_tried", {"service": "vm:100", "nodes": ("n1", "n2")}))
    assert text.startswith("vm:100 failed to start on n1, n2 and ")


def test_a_failover_never_loses_zero_seconds() -> None:
    for lost_s, clause in ((0.0, "no write from before the failure"), (0.3, "the last 1 s before node n1")):
        assert clause in loss_clause(lost_s, "n1")
        assert clause in failover_message("vm:100", {"node": "n1", "point": 1, "lost": lost_s})


def test_a_damaged_disk_is_not_called_a_failed_node() -> None:
    clause = "the last 12 s before a disk on node n1 failed are lost"
    assert loss_clause(12.0, "n1", is_damaged=True) == clause
    assert f"at most {clause}" in failover_message(
        "vm:100", {"node": "n1", "point": 1, "lost": 12.0, "damaged": 1}
    )
