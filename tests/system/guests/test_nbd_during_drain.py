"""Tests that a backup or a replication run can connect to a QEMU that is draining its disks."""

from __future__ import annotations

import json
import select
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import node_qemu
import pytest

from kvorum.blocks import nbd
from kvorum.blocks.nbd import NbdClient
from kvorum.blocks.nbd_handshake import open_export

DEADLINE_S = 30


class Qemu:
    """A QEMU that exports a disk. Its second disk is slow, so that a drain takes a while."""

    def __init__(self, process: subprocess.Popen[bytes], path: Path) -> None:
        self._process, self.path = process, path
        self.run("qmp_capabilities")
        self.run("nbd-server-start", addr={"type": "unix", "data": {"path": str(path)}})
        self.run("block-export-add", type="nbd", id="disk", node_name="disk")

    def run(self, command: str, **arguments: object) -> None:
        self.send(command, **arguments)
        self.await_answer()

    def send(self, command: str, **arguments: object) -> None:
        named = {name.replace("_", "-"): value for name, value in arguments.items()}
        self._process.stdin.write(json.dumps({"execute": command, "arguments": named}).encode())

    def await_answer(self) -> None:
        self.await_line(b'"return"')

    def await_line(self, word: bytes) -> None:
        while select.select([self._process.stdout], [], [], DEADLINE_S)[0]:
            line = self._process.stdout.readline()
            assert line and b'"error"' not in line, line
            if word in line:
                return
        pytest.fail("QEMU hangs")

    def begin_drain(self) -> None:
        self.run("human-monitor-command", command_line='qemu-io slow "aio_read -q 0 512"')
        self.send("stop")
        self.await_line(b'"STOP"')  # the drain follows this event


@pytest.fixture
def qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Qemu]:
    node_qemu.use(monkeypatch, tmp_path)
    command = [
        *("qemu-system-x86_64", "-machine", "none", "-nodefaults", "-display", "none", "-qmp", "stdio"),
        *("-blockdev", "null-co,node-name=disk,read-zeroes=on"),
        *("-drive", "if=none,id=slow,driver=null-co,latency-ns=2000000000"),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        try:
            yield Qemu(process, tmp_path / "nbd")
        finally:
            process.kill()


def test_a_drain_that_begins_during_a_handshake_ends(qemu: Qemu, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(connection: socket.socket, receive: Callable[[int], bytes], *names: str) -> object:
        monkeypatch.setattr(nbd, "open_export", open_export)
        connection.recv(1, socket.MSG_PEEK)  # QEMU has accepted the connection
        qemu.begin_drain()
        return open_export(connection, receive, *names)

    monkeypatch.setattr(nbd, "open_export", interrupted)
    with NbdClient(qemu.path, "disk") as client:
        assert client.read(0, 512) == bytes(512)
        qemu.await_answer()
