"""Starts the processes of ``worker``, and keeps a few for the next requests.

A process handles one request at a time, so killing it ends nothing else. Connecting takes far longer than a
request, so a process is used again if its request has succeeded.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import socket
import threading
import time

from kvorum.core.programs import DEVNULL, BlockingProcess
from kvorum.storage.kinds.rbd import worker

_COMMAND = ("/usr/bin/python3", "-I", worker.__file__)
_MAX_IDLE = 4
_MAX_AGE_S = 300.0
"""After this time, a new connection shows whether the key still works."""
_CHUNK_BYTES = 1 << 16


class Process:
    """One worker. ``connection`` stands for the cluster, the key and the pool that it uses."""

    def __init__(self, connection: str) -> None:
        self.connection = connection
        self._socket, other_end = socket.socketpair()
        with other_end:
            end = other_end.fileno()
            self._process = BlockingProcess(_COMMAND, stdin=end, stdout=end, stderr=DEVNULL)
        self._started_at = self._used_at = time.monotonic()

    @property
    def is_usable(self) -> bool:
        now = time.monotonic()
        is_young = now < self._started_at + _MAX_AGE_S and now < self._used_at + worker.IDLE_S / 2
        return is_young and self._process.poll() is None

    def ask_blocking(self, request: bytes, deadline_s: float) -> bytes:
        """Returns the answer to a request. Raises ``TimeoutError``, or another ``OSError`` after a crash."""
        self._socket.settimeout(deadline_s)
        self._socket.sendall(request + b"\n")
        answer = b""
        while not answer.endswith(b"\n"):
            answer += self._received(self._socket.recv(_CHUNK_BYTES))
        return answer

    async def ask(self, request: bytes) -> bytes:
        """Like ``ask_blocking``, but needs no thread and has no deadline."""
        loop, answer = asyncio.get_running_loop(), b""
        self._socket.setblocking(False)
        await loop.sock_sendall(self._socket, request + b"\n")
        while not answer.endswith(b"\n"):
            answer += self._received(await loop.sock_recv(self._socket, _CHUNK_BYTES))
        return answer

    def end(self) -> None:
        self._process.end()
        self._socket.close()

    def _received(self, chunk: bytes) -> bytes:
        if not chunk:
            raise ConnectionResetError
        self._used_at = time.monotonic()
        return chunk


_idle: list[Process] = []
_lock = threading.Lock()


def take(connection: str) -> Process:
    """Returns an idle process for a connection, or a new one. Pass it to ``keep``, or end it."""
    with _lock:
        for process in [process for process in _idle if not process.is_usable]:
            _idle.remove(process)
            process.end()
        with contextlib.suppress(StopIteration):
            _idle.remove(process := next(each for each in reversed(_idle) if each.connection == connection))
            return process
    return Process(connection)


def keep(process: Process) -> None:
    """Keep a process for the next request."""
    with _lock:
        _idle.append(process)
        if len(same := [each for each in _idle if each.connection == process.connection]) > _MAX_IDLE:
            _idle.remove(same[0])
            same[0].end()


@atexit.register
def end_idle() -> None:
    """End all idle processes."""
    with _lock:
        while _idle:
            _idle.pop().end()
