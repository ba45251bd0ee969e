"""Runs the scenarios in ha_cases.txt, which cover every command, requested state, rule and policy of HA.

Each block of that file lists the guests with their nodes, the commands, and the expected result. ``prefer``
and ``only`` are node affinity rules, with priorities. Each ``then`` line is a batch of commands, followed by
a pause. There are three nodes unless ``size`` sets another number.
"""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path
from typing import Any

import pytest
from ha_world import Outcome, run

CASES = (Path(__file__).parent / "ha_cases.txt").read_text().split("\n\n")


def rule(number: int, text: str) -> dict[str, Any]:
    """Returns the rule for a line such as ``prefer vm:1 n2=1 n3=2`` or ``apart vm:1 vm:2``."""
    kind, *words = text.split()
    common: dict[str, Any] = {"id": f"rule{number}", "resources": [word for word in words if "=" not in word]}
    if kind in ("together", "apart"):
        affinity = "positive" if kind == "together" else "negative"
        return common | {"type": "resource-affinity", "affinity": affinity}
    return common | {"type": "node-affinity", "strict": kind == "only", "nodes": priorities(words)}


def priorities(words: list[str]) -> dict[str, int]:
    return {word.partition("=")[0]: int(word.partition("=")[2]) for word in words if "=" in word}


def group(words: list[str]) -> dict[str, Any]:
    """Returns the group for the words of a line such as ``g n2=2 n3=1 nofailback restricted``."""
    flags = {flag: flag in words for flag in ("nofailback", "restricted")}
    return {"id": words[0], "nodes": priorities(words), **flags}


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.strip().partition("\n")[0])
def test_each_case_has_its_expected_outcome(case: str) -> None:
    fields = defaultdict[str, list[str]](list)
    for line in case.strip().splitlines()[1:]:
        key, _, value = line.strip().partition(": ")
        fields[key].append(value)
    guests = {}
    for entry in fields["guests"][0].split(", "):
        sid, node, *settings = entry.split()
        guests[sid] = {"node": node, **dict(setting.split("=") for setting in settings)}
    groups = [group(entry.split()) for entry in fields["group"]]
    outcome = run(
        guests,
        *([] if batch == "wait" else batch.split(", ") for batch in fields["then"]),
        rules=[rule(*entry) for entry in enumerate(fields["rule"])],
        groups=groups,
        size=int("".join(fields["size"]) or 3),
        datacenter={"ha": {"shutdown_policy": "".join(fields["policy"]) or "conditional"}},
    )
    ends = dict(entry.split(" ", 1) for entry in fields["ends"][0].split(", "))
    moves, fenced = (
        [word for line in fields[key] for word in line.split(", ")] for key in ("moves", "fenced")
    )
    assert outcome == Outcome(ends, moves, fenced)
