"""Looks after the connection to a repository's server, where restic does not.

restic never reconnects over SFTP, does not notice a silent SSH connection, and can't pin a certificate.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
import socket
import ssl
import threading
import time
import urllib.request
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from typing import Self

from kvorum.core import clock, outgoing_tls
from kvorum.core.connection_errors import describe
from kvorum.storage.kinds.restic.address import Server
from kvorum.storage.kinds.restic.failures import LineDown

PAUSES_S = (0, 1, 2, 4, 8, *[15] * 15)
"""The waits between the tries of a piece of work. Four minutes outlast a router's reboot."""
_PROGRESS_S = 1200.0
"""After a try of this length, the waits begin anew. restic saves its index every ten minutes."""
_HANDSHAKE_S = 2.0
_CHUNK_BYTES = 256 << 10
_innermost: ContextVar[_Tries | None] = ContextVar("innermost", default=None)


class _Tries:
    """Decides whether work begins anew after ``LineDown``.

    Only the outermost loop repeats, so that the tries of nested loops don't multiply. A new task inherits
    the context of the loop in which it begins, but is not part of that loop.
    """

    def __init__(self, pauses_s: Sequence[float], within_s: float, task: object = None) -> None:
        outer, self._task, self._has_ended = _innermost.get(), task, False
        is_nested = outer is not None and not outer._has_ended and task in (None, outer._task)
        self._pauses_s, self._within_s = () if is_nested else pauses_s, within_s
        self._first_began = self._began = time.monotonic()
        self.failures = 0
        """The number of tries that have failed since the last long one."""

    def __enter__(self) -> Self:
        self._token = _innermost.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended = True
        _innermost.reset(self._token)

    def pause_after(self, error: LineDown) -> float:
        """Returns the seconds until the next try. Raises ``error`` if there is none."""
        now = time.monotonic()
        self.failures = 1 if now - self._began > _PROGRESS_S else self.failures + 1
        if self.failures > len(self._pauses_s) or now - self._first_began > self._within_s:
            raise error
        self._began = now + (pause_s := self._pauses_s[self.failures - 1])
        return pause_s


def patiently[T](
    work: Callable[[], T],
    on_wait: Callable[[str], None] = lambda text: None,
    pauses_s: Sequence[float] = PAUSES_S,
    within_s: float = math.inf,
) -> T:
    """Returns the result of ``work``, which is repeated while the line is down. This call blocks.

    No try begins later than ``within_s`` after the first one.
    """
    with _Tries(pauses_s, within_s) as tries:
        while True:
            try:
                return work()
            except LineDown as error:
                pause_s = tries.pause_after(error)
                if tries.failures == 1:
                    on_wait(f"{error}; trying again")
            time.sleep(pause_s)


async def awaited_patiently[T](work: Callable[[], Awaitable[T]]) -> T:
    """Like ``patiently``, for the event loop."""
    with _Tries(PAUSES_S, math.inf, asyncio.current_task()) as tries:
        while True:  # own loop: the pauses grow, and end with the error
            try:
                return await work()
            except LineDown as error:
                await clock.sleep(tries.pause_after(error))


def ssh_command(server: Server, connect_s: int) -> str:
    """Returns the value of restic's option ``sftp.command``. This ssh ends after a minute of silence."""
    options = (
        "BatchMode=yes",
        f"ConnectTimeout={connect_s}",
        "ServerAliveInterval=15",
        "ServerAliveCountMax=4",
    )
    words = ["ssh", *(f"-o{option}" for option in options)]
    words += ["-p", str(server.port)] if server.port else []
    words += ["-l", server.user] if server.user else []
    return " ".join([*words, server.host, "-s", "sftp"])


def obstacle(server: Server, fingerprint: str, timeout_s: float) -> str:
    """Returns why restic can't connect to an HTTP server, or "". This call blocks.

    restic itself would try for minutes, and would not tell the certificate's fingerprint.
    """
    if not fingerprint and urllib.request.getproxies().get(server.scheme):
        return ""  # only the proxy can reach the server
    try:
        if server.scheme != "https":
            return _greet(server, timeout_s)
        try:
            found = _certificate(server, timeout_s, verify=not fingerprint)
        except ssl.SSLCertVerificationError as error:
            return f"{describe(error)}; {_how_to_pin(_certificate(server, timeout_s, verify=False))}"
    except (OSError, UnicodeError) as error:
        return f"can't connect to '{server.host}' on port {server.port} ({describe(error)})"
    return _mismatch(found, fingerprint) if fingerprint else ""


def other_certificate(server: Server, fingerprint: str) -> str:
    """Returns a sentence if the server shows another certificate than the pinned one. This call blocks."""
    with contextlib.suppress(OSError, UnicodeError):  # restic deals with a bad line
        return _mismatch(_certificate(server, _HANDSHAKE_S, verify=False), fingerprint)
    return ""


def _certificate(server: Server, timeout_s: float, *, verify: bool) -> bytes:
    with (
        socket.create_connection((server.host, server.port), timeout_s) as plain,
        outgoing_tls.context(verify=verify).wrap_socket(plain, server_hostname=server.host) as secure,
    ):
        return secure.getpeercert(binary_form=True) or b""


def _greet(server: Server, timeout_s: float) -> str:
    """Waits for any answer without TLS. This request needs neither a login nor the server's disks."""
    with socket.create_connection((server.host, server.port), timeout_s) as plain:
        plain.sendall(b"OPTIONS * HTTP/1.0\r\n\r\n")
        answer = plain.recv(4096)
    # rclone, like any server in Go, explains this mistake in its answer.
    if b" 400 " in answer[:16] and b"HTTPS" in answer:
        return f"'{server.host}' on port {server.port} expects TLS; write https:// instead of http://"
    return ""


def _mismatch(certificate: bytes, fingerprint: str) -> str:
    if outgoing_tls.has_fingerprint(certificate, fingerprint):
        return ""
    return f"the server's certificate is not the one in 'fingerprint'; {_how_to_pin(certificate)}"


def _how_to_pin(certificate: bytes) -> str:
    found = outgoing_tls.fingerprint_of(certificate)
    return f"if the server shows the fingerprint {found}, enter that as 'fingerprint'"


class PinnedTls:
    """Takes restic's connections on loopback, and passes them to the server with a pinned certificate.

    restic's ``--cacert`` also needs the server's name in the certificate, which a NAS rarely has. This relay
    adds no login, so it gives other users of the node nothing.
    """

    def __init__(self, server: Server, fingerprint: str) -> None:
        self._server, self._fingerprint = server, fingerprint
        self.refusal = ""
        """Why the latest connection was not passed on, if its certificate was another one."""
        self._tasks = set[asyncio.Task[object]]()
        listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = listener.getsockname()[1]
        threading.Thread(
            target=asyncio.run, args=(self._serve(listener),), name="restic", daemon=True
        ).start()

    async def _serve(self, listener: socket.socket) -> None:
        await (await asyncio.start_server(self._pass_on, sock=listener)).serve_forever()

    async def _pass_on(self, requests: asyncio.StreamReader, to_restic: asyncio.StreamWriter) -> None:
        if task := asyncio.current_task():  # asyncio would let the garbage collector end it
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        server, context = self._server, outgoing_tls.context(verify=False)
        with contextlib.suppress(OSError), contextlib.closing(to_restic):
            answers, to_server = await asyncio.open_connection(server.host, server.port, ssl=context)
            with contextlib.closing(to_server):
                certificate = to_server.get_extra_info("ssl_object").getpeercert(binary_form=True)
                self.refusal = refusal = _mismatch(certificate or b"", self._fingerprint)
                if not refusal:
                    await asyncio.gather(_copy(requests, to_server), _copy(answers, to_restic))


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError), contextlib.closing(target):
        while data := await source.read(_CHUNK_BYTES):
            target.write(data)
            await target.drain()


@functools.cache
def pinned_tls(server: Server, fingerprint: str) -> PinnedTls:
    """Returns this process's relay to a server."""
    return PinnedTls(server, fingerprint)
