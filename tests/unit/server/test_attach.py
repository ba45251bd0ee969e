"""Tests ``pct exec`` through two nodes' daemons. A script stands in for lxc-attach."""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import struct
import sys
import termios
from asyncio.subprocess import PIPE, Process
from pathlib import Path
from typing import Any

import pytest
from server_fixtures import Cluster, cluster, page, ticket_key  # noqa: F401

from kvorum.core import attach_messages, lxc_commands
from kvorum.guests.lifecycle.container_runner import ContainerRunner

CLIENT = """
import sys
from kvorum.cli import containers, guest_node, main
guest_node._locate = lambda *_: ("200", "n2")
containers._running = lambda *_: 200
sys.exit(main.main("pct", sys.argv[1:]))
"""


class Pct:
    def __init__(self, cluster: Cluster, folder: Path) -> None:  # noqa: F811
        self.cluster, self.folder = cluster, folder

    async def start(self, script: str, **streams: Any) -> Process:
        environment = {**os.environ, "KVORUM_ROOT": str(self.folder / "n1"), "WORD": "caf\udce9"}
        streams = {"stdin": PIPE, "stdout": PIPE, "stderr": PIPE, **streams}
        words = ("exec", "200", "--", "sh", "-c", script)
        return await asyncio.create_subprocess_exec(
            sys.executable, "-c", CLIENT, *words, env=environment, cwd=self.folder, **streams
        )


@pytest.fixture
def pct(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Pct:  # noqa: F811
    # Tests that a shell runs in the background ignore SIGINT, and their programs would inherit that.
    (program := tmp_path / "lxc-attach").write_text('#!/bin/sh\nshift 4\nexec env --default-signal "$@"\n')
    program.chmod(0o755)
    monkeypatch.setattr(lxc_commands, "PROGRAMS", str(tmp_path))
    monkeypatch.setattr(ContainerRunner, "require", lambda self, vmid: None)
    return Pct(cluster, tmp_path)


async def test_input_outputs_variables_and_the_exit_status_pass_unchanged(pct: Pct) -> None:
    data = os.urandom(3 * attach_messages.WINDOW * attach_messages.CHUNK_BYTES)
    command = await pct.start('cat; echo "$WORD $PWD" >&2; exit 7')
    assert await command.communicate(data) == (data, b"caf\xe9 %s\n" % bytes(pct.folder))
    assert command.returncode == 7


async def test_neither_unread_input_nor_a_child_in_the_background_holds_up_the_end(pct: Pct) -> None:
    with Path("/dev/zero").open("rb") as endless:
        command = await pct.start("yes >&2 & echo done; kill -TERM $$", stdin=endless)
        assert (await command.communicate())[0] == b"done\n"
    assert command.returncode == 128 + signal.SIGTERM


async def test_a_terminal_passes_its_keys_and_its_size(pct: Pct) -> None:
    master, slave = os.openpty()
    loop, screen = asyncio.get_running_loop(), asyncio.StreamReader()
    loop.add_reader(master, lambda: screen.feed_data(os.read(master, 4096)))
    try:
        fcntl.ioctl(master, termios.TIOCSWINSZ, struct.pack("4H", 30, 90, 0, 0))
        script = "trap 'stty size' WINCH; trap 'exit 3' INT; stty size; while :; do read line; done"
        command = await pct.start(script, stdin=slave, stdout=slave, stderr=slave)
        await screen.readuntil(b"30 90")
        fcntl.ioctl(master, termios.TIOCSWINSZ, struct.pack("4H", 40, 100, 0, 0))
        command.send_signal(signal.SIGWINCH)
        await screen.readuntil(b"40 100")
        os.write(master, b"\x03")
        assert await command.wait() == 3
        assert termios.tcgetattr(slave)[3] & termios.ECHO
    finally:
        loop.remove_reader(master)
        os.close(master)
        os.close(slave)


async def test_the_program_is_hung_up_when_the_command_dies(pct: Pct) -> None:
    os.mkfifo(fifo := pct.folder / "fifo")
    command = await pct.start("trap 'echo hung up >fifo; exit' HUP; echo ready; read line")
    assert command.stdout and await command.stdout.readline() == b"ready\n"
    command.kill()
    assert await asyncio.to_thread(fifo.read_text) == "hung up\n"
    await command.communicate()


async def test_a_closed_pipe_is_no_success(pct: Pct) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    command = await pct.start("yes", stdout=writer)
    os.close(writer)
    await command.communicate()
    assert command.returncode == 128 + signal.SIGPIPE


async def test_a_closed_input_is_an_empty_one(pct: Pct) -> None:
    command = await pct.start("cat", stdin=None, preexec_fn=lambda: os.close(0))
    assert await asyncio.wait_for(command.communicate(), 20) == (b"", b"")
    assert command.returncode == 0


async def test_a_lost_connection_is_an_error(pct: Pct) -> None:
    command = await pct.start("echo ready; read line")
    assert command.stdout and command.stderr and await command.stdout.readline() == b"ready\n"
    await pct.cluster.end()
    assert (
        await command.stderr.read() == b"lost the connection to node 'n2'; check what the command has done\n"
    )
    await command.communicate()
    assert command.returncode == 255
