"""Tests the command ``kvorum ha simulate``."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from kvorum.devtools.ha_simulator import command
from kvorum.devtools.ha_simulator.command import ha
from kvorum.devtools.ha_simulator.walk import Shape


def test_random_failures_are_the_same_for_the_same_seed() -> None:
    words = ["simulate", "--faults", "random", "--seed", "3", "--hours", "0.02"]
    first, second = (CliRunner().invoke(ha, words) for _ in range(2))
    assert first.exit_code == 0, first.output
    assert first.output == second.output
    assert json.loads(first.output.splitlines()[-1])["kind"] == "final"


def test_a_scenario_or_faults_are_needed() -> None:
    assert "--faults random" in CliRunner().invoke(ha, ["simulate"]).output


def test_each_option_reaches_the_simulated_cluster(monkeypatch) -> None:
    shapes = []
    monkeypatch.setattr(command, "walk", lambda seed, seconds, shape: shapes.append(shape))
    for option in ("--qdevice", "--fence-agents", "--replicas", "--obstacles"):
        CliRunner().invoke(ha, ["simulate", "--faults", "random", option])
    assert shapes == [
        Shape(3, 6, device=True),
        Shape(3, 6, agents=True),
        Shape(3, 6, replicas=True),
        Shape(3, 6, obstacles=True),
    ]


@pytest.mark.parametrize("option", ["--qdevice", "--fence-agents", "--replicas", "--obstacles"])
@pytest.mark.parametrize("nodes", ["1", "2"])
def test_each_option_works_in_the_smallest_clusters(nodes: str, option: str) -> None:
    words = ["simulate", "--faults", "random", "--hours", "0.02", "--nodes", nodes, option]
    result = CliRunner().invoke(ha, words, catch_exceptions=False)
    assert json.loads(result.output.splitlines()[-1])["kind"] == "final"
