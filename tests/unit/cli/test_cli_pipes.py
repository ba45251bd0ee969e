"""Tests commands that read standard input or write a backup to standard output."""

from __future__ import annotations

import io
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.cli import backup_pipe, console
from kvorum.cli.failures import CommandFailure, UsageFailure
from kvorum.cli.main import local_node, main

MONITOR = f"/nodes/{local_node()}/qemu/100/monitor"


class Bytes(io.TextIOWrapper):
    """A fake standard input or output that holds bytes."""

    def __init__(self, content: bytes = b"") -> None:
        super().__init__(io.BytesIO(content))


@pytest.fixture(autouse=True)
def fake_node(api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVORUM_ROOT", str(tmp_path))
    monkeypatch.setattr(backup_pipe, "_TEMP_DIR", str(tmp_path))


def test_the_monitor_answers_each_line_until_quit(api, capsys, monkeypatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("info status\n\n info name \nquit\ninfo never\n"))
    api.answer(f"POST {MONITOR}", "VM status: running\r\n", "web")
    assert main("qm", ["monitor", "100"]) == 0
    assert capsys.readouterr().out.split() == ["VM", "status:", "running", "web"]
    assert [dict(pairs)["command"] for _, _, pairs in api.requests] == ["info status", "info name"]


def test_a_restore_reads_the_backup_from_standard_input(api, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("sys.stdin", Bytes(b"VMA content"))
    api.default_answer = ("200 OK", b'{"data":null}')
    read: list[bytes] = []
    monkeypatch.setattr(
        "kvorum.cli.main._Run._call",
        lambda run, entry, parameters, presentation: (
            read.append(Path(parameters["archive"]).read_bytes()) or 0
        ),
    )
    assert main("qmrestore", ["-", "100"]) == main("qm", ["create", "100", "--archive", "-"]) == 0
    assert read == [b"VMA content", b""]
    assert not list(tmp_path.glob("qmrestore-*"))


@pytest.mark.parametrize("name", ["vzdump-qemu-100.vma.zst", "vzdump-lxc-100.tar.zst"])
def test_a_backup_goes_to_standard_output_and_its_log_does_not(tmp_path, monkeypatch, name) -> None:
    out = Bytes()
    monkeypatch.setattr("sys.stdout", out)

    def run(parameters: backup_pipe.Parameters) -> int:
        (Path(str(parameters["dumpdir"])) / name).write_bytes(b"backup")
        (Path(str(parameters["dumpdir"])) / "vzdump-qemu-100.log").write_bytes(b"log")
        assert parameters.keys() == {"vmid", "dumpdir", "compress"} and parameters["compress"] == "0"
        return 0

    assert backup_pipe.write_backup({"vmid": ["100"], "stdout": "1", "storage": "nas"}, run) == 0
    assert out.buffer.getvalue() == b"backup"
    assert not list(tmp_path.glob("vzdump-*"))
    with pytest.raises(UsageFailure, match="one VM"):
        backup_pipe.write_backup({"all": "1", "stdout": "1"}, run)


def test_a_backup_to_standard_output_fails_if_the_vm_is_on_another_node(api, capsys) -> None:
    api.answer(f"POST /nodes/{local_node()}/vzdump", "OK")
    assert main("vzdump", ["100", "--stdout"]) == CommandFailure.exit_status
    assert "no backup of VM 100" in capsys.readouterr().err


def test_a_closed_pipe_fails_a_backup_but_not_a_list(api, capsys, monkeypatch) -> None:
    def follow(*_: object, **__: object) -> int:
        (Path(dict(api.requests[-1][2])["dumpdir"]) / "vzdump-qemu-100.vma").write_bytes(b"backup")
        return 0

    monkeypatch.setattr("kvorum.cli.follow.follow", follow)
    api.answer(f"POST /nodes/{local_node()}/vzdump", "UPID:n1:1:1:1:vzdump:100:root@pam:")
    api.answer("GET /access/users", [{"userid": "a@pve"}])
    for line, status in (("pveum user list", 0), ("vzdump 100 --stdout", CommandFailure.exit_status)):
        reading, writing = os.pipe()
        os.close(reading)
        with os.fdopen(writing, "w") as pipe, monkeypatch.context() as patch:
            patch.setattr("sys.stdout", pipe)
            program, *words = line.split()
            assert main(program, words) == status
        assert ("incomplete" in capsys.readouterr().err) is bool(status)


def test_a_list_of_vms_in_one_word_does_not_go_to_standard_output(api, capsys) -> None:
    assert main("vzdump", ["100,101", "--stdout"]) == UsageFailure.exit_status
    assert "give one VM id" in capsys.readouterr().err and not api.requests


def test_all_second_factors_are_deleted_unless_one_is_named(api, capsys) -> None:
    api.answer("GET /access/tfa/a%40pve", [{"id": "totp1"}, {"id": "recovery"}])
    api.default_answer = ("200 OK", json.dumps({"data": None}).encode())
    assert main("pveum", ["user", "tfa", "delete", "a@pve"]) == 0
    assert capsys.readouterr().out == "removed 'totp1'\nremoved 'recovery'\n"
    assert [verb for verb, _, _ in api.requests] == ["GET", "DELETE", "DELETE"]


@pytest.mark.parametrize(("text", "character"), [("^O", b"\x0f"), ("^]", b"\x1d"), ("none", b"")])
def test_the_character_that_ends_a_terminal(text: str, character: bytes) -> None:
    assert console.escape_character(text) == character
    with pytest.raises(UsageFailure, match="'O' is not a control character"):
        console.escape_character("O")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_command_that_is_ended_by_a_signal_leaves_no_backup_behind(tmp_path: Path, number: int) -> None:
    script = (
        "import signal, sys\n"
        "from kvorum.cli.backup_pipe import write_backup\n"
        f"signal.signal({number:d}, signal.SIG_DFL)\n"
        f"write_backup({{'vmid': ['100'], 'tmpdir': sys.argv[1]}}, lambda _: signal.raise_signal({number:d}))"
    )
    ended = subprocess.run([sys.executable, "-c", script, tmp_path], stdout=subprocess.DEVNULL, check=False)
    assert (ended.returncode, list(tmp_path.glob("vzdump-*"))) == (128 + number, [])
