"""Connects ``pct exec``, ``pct enter`` and ``pct console`` to a container on another node.

``core/attach_messages.py`` has the protocol. This module speaks the websocket's protocol (RFC 6455) itself,
because importing aiohttp takes several times as long as the whole command.
"""

from __future__ import annotations

import contextlib
import json
import os
import queue
import select
import signal
import socket
import termios
import threading
import tty
from binascii import b2a_base64
from collections.abc import Mapping
from typing import Any

from kvorum.cli.client import Client, form, quote
from kvorum.cli.failures import CommandFailure
from kvorum.core import attach_messages as messages

_BINARY, _CLOSE, _PING, _PONG = 2, 8, 9, 10
_SILENCE_S = 120.0
"""The node sends a ping every 30 s."""
_DESCRIPTORS = {messages.DATA: 1, messages.ERRORS: 2}


def attach(client: Client, node: str, vmid: int, request: Mapping[str, object]) -> int:
    """Run ``request`` with this process's input and output, and return the program's exit status.

    Raises ``CommandFailure`` if the connection ends before the program.
    """
    path = f"/nodes/{quote(node)}/lxc/{vmid}"
    offer: Any = client.call("POST", f"/kvorum{path}/attach")
    query = form({"port": str(offer["port"]), "vncticket": offer["ticket"]})
    size = _size() if all(map(os.isatty, range(3))) else None
    with contextlib.ExitStack() as stack:
        connection = stack.enter_context(socket.socket(socket.AF_UNIX))
        connection.settimeout(_SILENCE_S)
        try:
            connection.connect(str(client.path))
            session = _Session(connection, node, f"/api2/json{path}/vncwebsocket?{query}")
        except OSError as error:
            raise CommandFailure(f"can't connect to node '{node}': {error}") from None
        session.send(json.dumps({**request, "size": size}).encode())
        if size is not None:
            stack.callback(termios.tcsetattr, 0, termios.TCSADRAIN, termios.tcgetattr(0))
            tty.setraw(0, termios.TCSANOW)
            signal.signal(signal.SIGWINCH, lambda *_: session.events.put(messages.SIZE))
        return session.run()


def _size() -> tuple[int, int]:
    size = os.get_terminal_size(1)
    return size.columns, size.lines


class _Session:
    """One websocket. Threads read it and the input, so pings get their answer while the output blocks."""

    def __init__(self, connection: socket.socket, node: str, path: str) -> None:
        """Open the websocket. Raises ``OSError``."""
        self._connection = connection
        self._node = node
        self._reader = connection.makefile("rb")
        self._sending = threading.Lock()
        self._window = threading.Semaphore(messages.WINDOW)
        self.events: queue.SimpleQueue[bytes | CommandFailure] = queue.SimpleQueue()
        head = (
            f"GET {path} HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {b2a_base64(os.urandom(16)).decode().strip()}"
        )
        connection.sendall(f"{head}\r\n\r\n".encode())
        status = self._reader.readline().decode(errors="replace").strip().partition(" ")[2]
        if not status.startswith("101"):
            raise ConnectionError(status or "pvedaemon has ended")
        while self._reader.readline().strip():
            pass

    def run(self) -> int:
        for work in (self._listen, self._pass_input):
            threading.Thread(target=work, daemon=True).start()
        try:
            while isinstance(event := self.events.get(), bytes):
                kind, data = event[:1], event[1:]
                if kind == messages.EXIT:
                    return int(data)
                if kind == messages.SIZE:
                    self.send(messages.SIZE + b"%d %d" % _size())
                    continue
                while data:
                    select.select([], [_DESCRIPTORS[kind]], [])  # the caller may have made it non-blocking
                    data = data[os.write(_DESCRIPTORS[kind], data) :]
                self.send(messages.ACKNOWLEDGED)
            raise event
        except BrokenPipeError:  # the program has not finished, so it ends as it would on this node
            return 128 + signal.SIGPIPE
        finally:
            self.send((1000).to_bytes(2), _CLOSE)
            with contextlib.suppress(OSError):
                self._connection.shutdown(socket.SHUT_RDWR)

    def send(self, data: bytes, opcode: int = _BINARY) -> None:
        """Send one frame. Its mask is zero, because no proxy can lie on a Unix socket."""
        if len(data) < 126:
            length = bytes([0x80 | len(data)])
        else:
            length = (
                b"\xfe" + len(data).to_bytes(2) if len(data) < 1 << 16 else b"\xff" + len(data).to_bytes(8)
            )
        with self._sending, contextlib.suppress(OSError):  # ``_listen`` reports a lost connection
            self._connection.sendall(bytes([0x80 | opcode]) + length + bytes(4) + data)

    def _listen(self) -> None:
        reason = ""
        with contextlib.suppress(OSError):
            while (frame := self._receive())[0] != _CLOSE:
                opcode, data = frame
                if opcode == _PING:
                    self.send(data, _PONG)
                elif data == messages.ACKNOWLEDGED:
                    self._window.release()
                elif opcode == _BINARY:
                    self.events.put(data)
            reason = frame[1][2:].decode(errors="replace")
        lost = f"lost the connection to node '{self._node}'; check what the command has done"
        self.events.put(CommandFailure(reason or lost))

    def _receive(self) -> tuple[int, bytes]:
        """Returns a frame's opcode and data. pvedaemon never splits a message."""
        first, length = self._read(2)
        if length >= 126:
            length = int.from_bytes(self._read(2 if length == 126 else 8))
        return first & 0x0F, self._read(length)

    def _read(self, count: int) -> bytes:
        if len(data := self._reader.read(count)) < count:
            raise ConnectionResetError
        return data

    def _pass_input(self) -> None:
        data = b"-"
        while data:
            self._window.acquire()
            try:
                select.select([0], [], [])
                data = os.read(0, messages.CHUNK_BYTES)
            except OSError:  # such as the input that nohup gives
                data = b""
            self.send(messages.DATA + data)
