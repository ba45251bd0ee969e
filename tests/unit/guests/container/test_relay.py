"""Tests the relay between a client and a server that the test plays itself."""

from __future__ import annotations

import contextlib
import socket
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

from kvorum.core import programs
from kvorum.guests.container.volumes import relay_main

WRITE, FLUSH, EIO, ENOSPC = 1, 3, 5, 28


def request(kind: int, cookie: int, data: bytes = b"") -> bytes:
    return struct.pack(">IHHQQI", 0x25609513, 0, kind, cookie, 0, len(data)) + data


def reply(cookie: int, error: int = 0) -> bytes:
    return struct.pack(">IIQ", 0x67446698, error, cookie)


def expect(receiver: socket.socket, data: bytes) -> None:
    with receiver.makefile("rb", buffering=0) as file:
        assert b"".join(file.read(1) for _ in data) == data


def passes(sender: socket.socket, receiver: socket.socket, data: bytes) -> None:
    sender.sendall(data)
    expect(receiver, data)


@contextlib.contextmanager
def relayed(folder: Path) -> Iterator[tuple[socket.socket, socket.socket, subprocess.Popen[bytes]]]:
    """Yields the kernel's and QEMU's socket after the handshake, and the relay."""
    with contextlib.ExitStack() as stack:
        front, back = (
            stack.enter_context(socket.create_server(str(folder / name), family=socket.AF_UNIX))
            for name in "ab"
        )
        command = programs.script(relay_main.__file__, str(front.fileno()), f"{folder}/b", f"{folder}/1")
        process = stack.enter_context(subprocess.Popen(command, pass_fds=[front.fileno()]))
        stack.callback(process.kill)
        (kernel := stack.enter_context(socket.socket(socket.AF_UNIX))).connect(f"{folder}/a")
        back.settimeout(30)
        qemu = stack.enter_context(back.accept()[0])
        for each in (kernel, qemu):
            each.settimeout(30)
        passes(qemu, kernel, bytes(18))
        passes(kernel, qemu, bytes(4) + struct.pack(">8xIII3s2x", 7, 9, 3, b"mp0"))
        passes(qemu, kernel, struct.pack(">8xIII", 7, 1, 0))
        yield kernel, qemu, process


def test_no_write_follows_a_held_one_that_has_failed(tmp_path: Path) -> None:
    (holds := tmp_path / "1.holds").touch()
    with relayed(tmp_path) as (kernel, qemu, _):
        passes(kernel, qemu, write := request(WRITE, 1, b"data"))
        qemu.sendall(reply(1, ENOSPC))
        passes(kernel, qemu, request(FLUSH, 2))
        passes(qemu, kernel, reply(2))
        assert (tmp_path / "1.full-mp0").exists()
        holds.unlink()
        expect(qemu, write)
        passes(qemu, kernel, reply(1, ENOSPC))
        kernel.sendall(request(WRITE, 3, b"later") + request(FLUSH, 4))
        expect(kernel, reply(3, EIO) + reply(4, EIO))


def test_a_relay_that_drops_a_connection_by_itself_ends_so_that_it_is_replaced(tmp_path: Path) -> None:
    with relayed(tmp_path) as (_, qemu, process):
        qemu.sendall(reply(9))
        assert process.wait(30) == 1
