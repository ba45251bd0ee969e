"""Provides the HTTP server and its connections. Even a malformed request gets its error as JSON.

The number of connections is limited, in total and per address, so that nobody can use up a daemon's memory.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from typing import Any

from aiohttp import web
from aiohttp.web_protocol import RequestHandler

from kvorum.api.access import network_of
from kvorum.server import replies
from kvorum.server.http_log import RateLimit

log = logging.getLogger(__name__)

MAX_CONNECTIONS = 8192
MAX_PER_NETWORK = 1024
"""The maximum number of connections from one IPv4 address or IPv6 /64 network.

The limit is high because many users may share one address behind a proxy or NAT.
"""


class Connection(RequestHandler):
    """The connection of one client."""

    __slots__ = ("opened",)
    opened: float
    """When the connection was ready for requests, by ``time.monotonic``."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Note the time, and begin to serve the connection."""
        self.opened = time.monotonic()
        super().connection_made(transport)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer a malformed request, or an error that no handler caught. Then close the connection."""
        default = super().handle_error(request, status, exc, message)
        text = replies.reason(message or "") if status < 500 else "internal server error"
        response = replies.reply({"data": None, "message": text}, default.status, text)
        response.force_close()
        return response


class Server(web.Server):
    """Creates the connections, and counts them per client network."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._networks: dict[RequestHandler, str] = {}
        self._per_network: Counter[str] = Counter()
        self._refusals = RateLimit()

    def connection_made(self, handler: RequestHandler, transport: asyncio.Transport) -> None:
        """Accept a connection, or close it at once if there are too many."""
        super().connection_made(handler, transport)
        if not (network := _network(transport)):
            return
        self._networks[handler] = network
        self._per_network[network] += 1
        if self._per_network[network] > MAX_PER_NETWORK:
            reason = f"it already has {MAX_PER_NETWORK} connections, which is the limit for one client"
        elif len(self._networks) > MAX_CONNECTIONS:
            reason = f"all clients together already have {MAX_CONNECTIONS} connections, which is the limit"
        else:
            return
        if (omitted := self._refusals.admit()) is not None:
            log.warning("closed a connection from %s: %s%s", network, reason, omitted)
        transport.abort()

    def connection_lost(self, handler: RequestHandler, exc: BaseException | None = None) -> None:
        """Stop counting the connection."""
        if network := self._networks.pop(handler, ""):
            self._per_network[network] -= 1
            if not self._per_network[network]:
                del self._per_network[network]
        super().connection_lost(handler, exc)

    def __call__(self) -> RequestHandler:
        return Connection(self, loop=self._loop, **self._kwargs)


def _network(transport: asyncio.BaseTransport) -> str:
    """Returns the network that a connection comes from, or "" for a local socket."""
    peer = transport.get_extra_info("peername")
    return network_of(str(peer[0])) if isinstance(peer, tuple) else ""
