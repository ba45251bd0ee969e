"""An HTTP client session for the lab's nodes that leaves no connection open."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator
from typing import Any

import aiohttp

from kvorum.devtools.lab import Lab

_CLOSE_S = 40.0
"""The time limit for all sockets to close. asyncio waits up to 30 s for the peer's TLS shutdown."""


@contextlib.asynccontextmanager
async def session(lab: Lab, **options: Any) -> AsyncIterator[aiohttp.ClientSession]:
    """Open a session that accepts any certificate and keeps no cookies. ``options`` go to aiohttp.

    The block ends only when all sockets are closed, because a websocket's TLS shutdown continues after
    aiohttp has closed the session. If the event loop ended first, the socket would be garbage-collected
    during another test.
    """
    tls = ssl.create_default_context()
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    sockets: list[socket.socket] = []

    def lab_socket(_: object) -> socket.socket:
        sockets.append(lab.socket())
        return sockets[-1]

    connector = aiohttp.TCPConnector(ssl=tls, socket_factory=lab_socket)
    async with aiohttp.ClientSession(
        connector=connector, cookie_jar=aiohttp.DummyCookieJar(), **options
    ) as client:
        yield client
    async with asyncio.timeout(_CLOSE_S):
        while any(
            sock.fileno() >= 0 for sock in sockets
        ):  # neither aiohttp nor asyncio has an event for this
            await asyncio.sleep(0.01)
