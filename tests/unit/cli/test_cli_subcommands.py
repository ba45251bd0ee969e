"""Tests that a node's commands run as subcommands of ``kvorum``."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from kvorum.cli import subcommands
from kvorum.cli.kvorum import main
from kvorum.core.paths import Paths


@pytest.mark.parametrize("program", subcommands.programs())
def test_each_command_is_listed_and_its_usage_names_kvorum(program: str) -> None:
    runner = CliRunner(env={"KVORUM_ROOT": None})
    assert f"\n  {program} " in runner.invoke(main, ["--help"]).output
    result = runner.invoke(main, [program, "--help"])
    assert result.exit_code == 0 and result.output.startswith(f"USAGE: kvorum {program}")


def test_the_usage_after_a_mistake_names_kvorum() -> None:
    result = CliRunner(env={"KVORUM_ROOT": None}).invoke(main, ["qm", "start"])
    assert result.exit_code == 255 and "\nkvorum qm start <vmid>" in result.output


def test_a_user_is_told_to_start_the_node_in_the_default_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    result = CliRunner(env={"KVORUM_ROOT": None, "XDG_DATA_HOME": str(tmp_path)}).invoke(main, ["qm", "list"])
    assert result.exit_code == 255
    assert f"{tmp_path}/kvorum/run/pvedaemon.sock; start 'kvorum serve'" in result.output


@pytest.mark.parametrize("command", ["status", "nodes"])
def test_pvecm_does_not_take_the_machines_cluster_for_that_of_kvorum_serve(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = Paths.under(tmp_path / "installed")
    installed.corosync.mkdir(parents=True)
    (installed.corosync / "corosync.conf").touch()
    monkeypatch.setattr(Paths, "system", lambda: installed)
    result = CliRunner(env={"KVORUM_ROOT": str(tmp_path / "served")}).invoke(main, ["pvecm", command])
    assert result.exit_code != 0 and "is this node part of a cluster?" in result.output


@pytest.mark.parametrize("tool", ["lab", "ha"])
def test_without_the_developers_tools_their_commands_say_where_they_are(
    tool: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert f"\n  {tool} " in CliRunner().invoke(main, ["--help"]).output
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    assert f"\n  {tool} " not in CliRunner().invoke(main, ["--help"]).output
    result = CliRunner().invoke(main, [tool, "--help"])
    assert result.exit_code == 2 and "run it in a clone" in result.output
