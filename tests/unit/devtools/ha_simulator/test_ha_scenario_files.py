"""Tests the messages of ``kvorum ha simulate`` for invalid scenario files."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from kvorum.devtools.ha_simulator.command import ha
from kvorum.devtools.ha_simulator.commands import COMMAND_ARGUMENTS

GOOD: dict[str, Any] = {
    "nodes": {"n1": {"power": "on", "network": "on"}},
    "services": {"vm:100": {"node": "n1", "state": "started"}},
    "cmdlist": [[{"op": "power", "node": "n1", "value": "on"}]],
}


def simulate(path: Path, content: bytes) -> Result:
    path.write_bytes(content)
    return CliRunner().invoke(ha, ["simulate", str(path)])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_scenario_may_have_any_unicode_encoding(tmp_path: Path, encoding: str) -> None:
    result = simulate(tmp_path / "file", json.dumps(GOOD).encode(encoding))
    assert (result.exit_code, result.stderr) == (0, "")
    assert json.loads(result.stdout.splitlines()[-1])["services"]["vm:100"]["state"] == "started"


def test_an_unknown_field_is_named_and_ignored(tmp_path: Path) -> None:
    result = simulate(tmp_path / "file", json.dumps(GOOD | {"rulse": []}).encode())
    assert result.exit_code == 0
    assert "unknown field 'rulse'" in result.stderr and len(result.stderr.splitlines()) == 1


@pytest.mark.parametrize("content", [b"", b" \n", b"nodes: n1", b"[" * 100_000, b'{"a": "\xfc"}', b"[]"])
def test_other_content_gives_one_error_message(tmp_path: Path, content: bytes) -> None:
    result = simulate(tmp_path / "file", content)
    assert isinstance(result.exception, SystemExit)
    assert (result.exit_code, result.stdout, len(result.stderr.splitlines())) == (1, "", 1)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"nodes": None}, "has no 'nodes'"),
        ({"services": None}, "has no 'services'"),
        ({"cmdlist": None}, "has no 'cmdlist'"),
        ({"nodes": {}}, "has no nodes"),
        ({"nodes": {"n1": {"power": "ON"}}}, "Node n1: 'power' is 'ON'. Choose one of off, on."),
        ({"services": {"100": {}}}, "'100' is no resource"),
        ({"services": {"vm:100": {}}}, "Resource vm:100 has no 'node'"),
        ({"services": {"vm:100": {"node": "n1", "state": "on"}}}, "'state' is 'on'"),
        ({"services": {"vm:100": {"node": "n1", "max_restart": "many"}}}, "'max_restart' is 'many'"),
        ({"cmdlist": [["power n1 on"]]}, "Command 1 of batch 1 is 'power n1 on'"),
        ({"cmdlist": [{"op": "arm"}]}, "Batch 1 of 'cmdlist' is no list"),
        ({"cmdlist": [[], [{"op": "arm"}]]}, "Command 1 of batch 2: 'op' is 'arm'"),
        ({"cmdlist": [[{"op": "power", "node": "n9", "value": "on"}]]}, "'node' is 'n9'. Choose one of n1."),
        ({"cmdlist": [[{"op": "power", "node": "n1"}]]}, "(power) has no 'value'"),
        ({"cmdlist": [[{"op": "service_delete", "service": "vm:9"}]]}, "no resource 'vm:9'"),
        ({"cmdlist": [[{"op": "delay", "seconds": -1}]]}, "'seconds' is -1. Write a number from 0 on."),
        ({"rules": [{"id": "a", "type": "b"}]}, "Rule a: 'type' is 'b'"),
        ({"rules": [{"id": "a", "type": "node-affinity", "resources": ["vm:100"]}]}, "Rule a has no 'nodes'"),
        ({"datacenter": {"ha": {"shutdown_policy": "x"}}}, "datacenter, ha: 'shutdown_policy' is 'x'"),
    ],
)
def test_a_wrong_part_is_named(tmp_path: Path, change: dict[str, object], words: str) -> None:
    result = simulate(tmp_path / "file", json.dumps(GOOD | change).encode())
    assert result.exit_code == 1 and words in result.stderr
    assert (result.stdout, len(result.stderr.splitlines())) == ("", 1)


@pytest.mark.parametrize("op", [op for op, words in COMMAND_ARGUMENTS.items() if "service" in words])
@pytest.mark.parametrize("service", ["vm:100", "vm:9"])
@pytest.mark.parametrize("state", ["started", "enabled"])
def test_a_command_for_a_resource_runs_or_is_refused(
    tmp_path: Path, op: str, service: str, state: str
) -> None:
    command = {"op": op, "service": service, "state": state, "node": "n1", "target": "n1", "timeout": 0}
    scenario = GOOD | {"cmdlist": [[command | {"stats": []}]]}
    result = simulate(tmp_path / "file", json.dumps(scenario).encode())
    assert result.exception is None or f"there is no resource '{service}'" in result.stderr
