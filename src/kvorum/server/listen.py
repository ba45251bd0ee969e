"""Opens the sockets of a daemon."""

from __future__ import annotations

import grp
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from ssl import SSLContext

from aiohttp import web

from kvorum.core.errors import KvorumError
from kvorum.server import http_log
from kvorum.server.connection import Server

type Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

MAX_REQUEST_LINE = 64 << 10
"""The bytes of a request's first line. The query of a plan for many guests lists thousands of ids."""
KEEPALIVE_S = 75.0
"""Seconds after which a connection is closed if no complete request header has arrived.

This covers idle connections and clients that send the header very slowly (slowloris).
"""
CLOSING_S = 1.5
"""Seconds after which a stopping daemon aborts unfinished responses, such as streams.

Keep this short, because all clients have to wait while the daemon restarts.
"""
BACKLOG = 1024
GROUP = "www-data"


class PortTaken(KvorumError):
    """The port is in use, or this user may not use it."""


@asynccontextmanager
async def on_unix_socket(handler: Handler, path: Path) -> AsyncIterator[None]:
    """Serve a unix socket to which root and the group www-data can connect."""
    sock = _bind_unix_socket(path)
    try:
        async with _serving(handler, sock, None):
            yield
    finally:
        with suppress(FileNotFoundError):
            os.unlink(path)  # noqa: PTH108  # one system call, on a tmpfs


def _bind_unix_socket(path: Path) -> socket.socket:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    old_umask = os.umask(0o177)  # nobody can connect before the group is set
    try:
        sock.bind(str(path))
    except OSError as error:
        sock.close()
        raise KvorumError(f"can't listen on '{path}': {error.strerror}") from None
    finally:
        os.umask(old_umask)
    if os.geteuid() == 0:
        with suppress(KeyError):
            os.chown(path, 0, grp.getgrnam(GROUP).gr_gid)
        path.chmod(0o660)
    return sock


@asynccontextmanager
async def on_port(handler: Handler, port: int, context: SSLContext, address: str = "") -> AsyncIterator[None]:
    """Serve HTTPS on ``address`` and ``port``. An empty ``address`` means all IPv6 and IPv4 addresses.

    Raises ``PortTaken``.
    """
    sock = _bind_port(port, address)
    async with _serving(handler, sock, context):
        yield


def _bind_port(port: int, address: str) -> socket.socket:
    try:
        if address:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            return socket.create_server((address, port), family=family, backlog=BACKLOG)
        if socket.has_dualstack_ipv6():
            try:
                return socket.create_server(
                    ("", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=BACKLOG
                )
            except OSError:
                pass  # IPv6 is disabled, so use only IPv4
        return socket.create_server(("", port), backlog=BACKLOG)
    except OSError as error:
        raise PortTaken(f"can't listen on port {port}: {os.strerror(error.errno or 0)}") from None


@asynccontextmanager
async def _serving(handler: Handler, sock: socket.socket, context: SSLContext | None) -> AsyncIterator[None]:
    server = Server(
        handler,
        access_log=None,
        keepalive_timeout=KEEPALIVE_S,
        logger=http_log.logger,
        max_line_size=MAX_REQUEST_LINE,
    )
    # Halve the timeout, because aiohttp waits twice: before and after it ends the handlers' input.
    runner = web.ServerRunner(server, handle_signals=False, shutdown_timeout=CLOSING_S / 2)
    await runner.setup()
    try:
        await web.SockSite(runner, sock, ssl_context=context, backlog=BACKLOG).start()
        yield
    finally:
        await runner.cleanup()
