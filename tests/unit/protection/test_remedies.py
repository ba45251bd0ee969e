"""Tests that each gap of a verdict has a command, and that the command exists."""

from __future__ import annotations

import json
import re
from importlib import resources

import pytest

from kvorum.protection.codes import Code, Level
from kvorum.protection.remedies import remedies

GAPS = [code for code in Code if code.declared.level is Level.GAP or "is a gap" in code.declared.meaning]
COMMANDS = json.loads(resources.files("kvorum.cli").joinpath("commands.json").read_text())["commands"]


@pytest.mark.parametrize("type", ["qemu", "lxc"])
@pytest.mark.parametrize("code", GAPS)
def test_each_gap_has_a_command(code: Code, type: str) -> None:
    finding = {"code": code.value, "level": "gap", "job": "night", "names": ["mp0 (/data)", "mp1 (/srv)"]}
    row = {"vmid": 100, "type": type, "backup": [], "replica": [], "ha": [], code.declared.part: [finding]}
    found = remedies([row | {"excluded": {"mp0": "local:100/a.raw,mp=/data,backup=0"}}])
    commands = [command for text in found for command in re.findall("'(.*?)'", text)]
    assert commands
    for command in commands:
        assert command.startswith("pvesh ") or any(f"{command} ".startswith(f"{name} ") for name in COMMANDS)
