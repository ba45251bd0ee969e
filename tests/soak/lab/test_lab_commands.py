"""Tests the ``kvorum lab`` commands on a running lab."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

CAP_SYS_TIME = 25


def _kvorum(lab: Lab, *argv: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [Path(sys.executable).with_name("kvorum"), "lab", "--dir", lab.places.state.parent, *argv],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_exec_passes_input_output_and_exit_status_on(lab: Lab) -> None:
    result = _kvorum(
        lab, "exec", "n2", "--", "sh", "-c", "cat; hostname; echo wrong >&2; exit 7", stdin="in\n"
    )
    assert (result.stdout, result.stderr, result.returncode) == ("in\nn2\n", "wrong\n", 7)


def test_a_command_killed_by_a_signal_exits_with_128_plus_the_signal(lab: Lab) -> None:
    assert _kvorum(lab, "exec", "n1", "--", "sh", "-c", "kill -KILL $$").returncode == 128 + 9


def test_shell_runs_as_root_and_returns_the_last_exit_status(lab: Lab) -> None:
    result = _kvorum(lab, "shell", "n3", stdin="id -un; pwd; hostname; exit 5\n")
    assert (result.stdout, result.returncode) == ("root\n/root\nn3\n", 5)


def test_status_gives_the_same_facts_as_json_and_as_text(lab: Lab) -> None:
    lab.cut("n3")
    status = json.loads(_kvorum(lab, "status", "--json").stdout)
    machine = {m["name"]: m for m in status["machines"]}
    assert machine["n1"]["addresses"] == ["198.18.10.1", "198.18.11.1", "198.18.12.1"]
    assert {name: m["state"] for name, m in machine.items()} == {
        "n1": "running",
        "n2": "running",
        "n3": "cut",
    }
    assert status["password"] == lab.password
    assert {"page", "faults", "lossy"} <= status.keys()
    output = _kvorum(lab, "status").stdout
    assert all(word in output for word in ("n1", "198.18.10.1", "running", "cut", lab.password))


def test_the_journal_is_shown_also_of_a_machine_that_is_off(lab: Lab) -> None:
    lab.exec("n2", ["sh", "-c", "echo seen before the cut | systemd-cat; journalctl --sync"], check=True)
    lab.cut("n2")
    assert "seen before the cut" in _kvorum(lab, "log", "n2", "-n", "50").stdout


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (("up",), "already up"),
        (("exec", "n9", "true"), "no machine 'n9'"),
        (("log", "n9"), "no machine 'n9'"),
        (("power", "n1"), "n1 is running"),
        (("thaw", "n1"), "n1 is running, not frozen"),
        (("partition", "n1"), "n1"),
    ],
)
def test_an_impossible_command_fails_with_a_one_line_error(
    lab: Lab, argv: tuple[str, ...], message: str
) -> None:
    result = _kvorum(lab, *argv)
    assert result.returncode == 1
    assert message in result.stderr
    assert result.stderr.count("\n") == 1
    assert result.stdout == ""


def test_no_process_in_a_node_may_set_the_clock_even_through_exec(lab):
    """Check that processes in a node lack CAP_SYS_TIME.

    The test does not try to set the clock, because a successful attempt would change the host's clock.
    """
    for process in ("1", "self"):
        text = lab.exec("n1", ["cat", f"/proc/{process}/status"]).stdout
        for name in ("CapPrm", "CapEff", "CapBnd", "CapAmb", "CapInh"):
            (line,) = (line for line in text.splitlines() if line.startswith(name))
            assert not int(line.split()[1], 16) >> CAP_SYS_TIME & 1, f"{name} of {process}"
