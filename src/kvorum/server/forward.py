"""Streams API requests to pvedaemon over a Unix socket, or to another node over TLS."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from pathlib import Path
from ssl import SSLContext, SSLError

import aiohttp
from aiohttp import hdrs, web
from multidict import CIMultiDict, CIMultiDictProxy

from kvorum.core.connection_errors import describe
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import DeadlineExceeded, KvorumError, Unreachable
from kvorum.server.credentials import FORWARDED_FOR
from kvorum.server.liveness import LivenessProbe
from kvorum.server.node_addresses import listed_nodes
from kvorum.server.sockets import (
    MAX_MESSAGE_BYTES,
    exchange,
    is_websocket_request,
    protocols,
    websocket_response,
)
from kvorum.store import Store

FORWARDED = "Kvorum-Forwarded"
"""The header that marks a request as forwarded, so that it is not forwarded again.

Its value is the name of the forwarding node.
"""

CONNECT_TIMEOUT_S = 1.5
UNACKNOWLEDGED_MS = 1300
"""How long sent data may stay unacknowledged before a connection counts as dead, in milliseconds.

With this limit, a client gets an error within 3 s if the other node has lost power. The open connection fails
after 1.3 s. aiohttp may then retry once, which fails after another 1.5 s (``CONNECT_TIMEOUT_S``). Without the
limit, the client would wait two minutes for the response to time out.
"""
IDLE_TIMEOUT_S = 2.0
"""How long an idle connection to another node stays open, in seconds.

The time must be shorter than a reboot. After a power failure, the other node would answer a request on the
old connection with a TCP reset. This node could not tell whether the request had arrived, and some requests
must not be repeated.
"""
ANSWER_TIMEOUT_S = 120.0
PORT = 8006

_FOR_FILES = aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT_S, connect=CONNECT_TIMEOUT_S, sock_read=7200)
"""A restore of single files may have to read through a whole archive before its next byte."""
_MAX_BUFFERED_BYTES = 256 << 10
"""An answer up to this size is forwarded in one piece."""

_HOP_BY_HOP = frozenset(
    {
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
        "host",
        "expect",
        FORWARDED.lower(),
        FORWARDED_FOR.lower(),
    }
)


class DaemonForwarder:
    """Forwards requests from pveproxy to pvedaemon."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._session: aiohttp.ClientSession | None = None

    async def forward(
        self, request: web.BaseRequest, address: str, body: bytes | None = None
    ) -> web.StreamResponse:
        """Forward a request to pvedaemon. Pass ``body`` if the request's body was already read.

        ``address`` is the client's address, which is sent in ``X-Forwarded-For``.

        Raises ``KvorumError`` if pvedaemon is not running.
        """
        if self._session is None:
            self._session = _session(aiohttp.UnixConnector(str(self._path), limit=0))
        try:
            extra_headers = {FORWARDED_FOR: address or "unknown"}
            if FORWARDED in request.headers:  # pvedaemon decides where a request with an API token goes
                extra_headers[FORWARDED] = request.headers[FORWARDED]
            if is_websocket_request(request):
                return await _relay_websocket(self._session, request, "http://pvedaemon", extra_headers)
            return await _relay(self._session, request, "http://pvedaemon", extra_headers, body=body)
        except aiohttp.ClientConnectorError:
            raise KvorumError(
                "pvedaemon does not answer on this node; see 'systemctl status pvedaemon'"
            ).because(ErrorCode.DAEMON_DOWN) from None
        except TimeoutError:
            raise DeadlineExceeded(f"pvedaemon did not answer within {ANSWER_TIMEOUT_S:g} s") from None
        except aiohttp.ClientError as error:
            raise KvorumError(f"pvedaemon did not complete its answer: {describe(error)}") from None

    async def close(self) -> None:
        """Close the connections."""
        if self._session is not None:
            await self._session.close()


class NodeForwarder:
    """Forwards requests to port 8006 of other nodes.

    A node's certificate must contain the name ``NODE.nodes.kvorum``.
    """

    def __init__(self, store: Store, client_context: Callable[[], SSLContext], port: int = PORT) -> None:
        self._store = store
        self._client_context = client_context
        self._port = port
        self._session: aiohttp.ClientSession | None = None
        self._liveness = LivenessProbe(self._probe)

    async def forward(
        self,
        request: web.BaseRequest,
        node: str,
        extra_headers: Mapping[str, str],
        *,
        body: bytes | None = None,
        raw_path: str = "",
    ) -> web.StreamResponse:
        """Forward a request to ``node`` with ``extra_headers`` added.

        Pass ``body`` if the request's body was already read. ``raw_path`` replaces its path and query.

        If the node dies, raises ``Unreachable`` (595) within 3 s, even in the middle of the request. Raises
        ``DeadlineExceeded`` (596) if the node answers too slowly, and ``KvorumError`` if the node is unknown.
        """
        base, address = self.address(node)
        relay = (
            _relay_websocket
            if is_websocket_request(request)
            else partial(_relay, body=body, raw_path=raw_path)
        )
        try:
            return await relay(
                self.session(),
                request,
                base,
                {FORWARDED: self._store.node, **extra_headers},
                liveness_check=self._liveness.awaiting(node, address),
                ssl=self._client_context(),
                server_hostname=server_name(node),
            )
        except (aiohttp.ClientConnectorError, aiohttp.ServerTimeoutError, TimeoutError) as error:
            raise unreachable(node, address, error) from None
        except aiohttp.ClientError as error:
            raise Unreachable(
                f"node '{node}' ({address}) did not complete its answer: {describe(error)}"
            ).because(ErrorCode.NODE_UNREACHABLE, node=node) from None
        except Unreachable as error:
            if request.transport is None or request.transport.is_closing():
                raise ConnectionResetError(str(error)) from None  # too late to send an error response
            raise

    async def _probe(self, node: str) -> None:
        """Open and close a test connection to the node's pveproxy. Raises ``OSError`` if that fails."""
        _, address = self.address(node)
        try:
            _, writer = await asyncio.open_connection(
                address, self._port, ssl=self._client_context(), server_hostname=server_name(node)
            )
        except SSLError:
            return  # a node with a wrong certificate is alive
        writer.transport.abort()

    def address(self, node: str) -> tuple[str, str]:
        """Returns the base URL and the address of a node.

        Raises ``KvorumError`` if the node does not exist.
        """
        address = listed_nodes(self._store).get(node)
        if not address:
            raise KvorumError(f"no such cluster node '{node}'")
        return f"https://{f'[{address}]' if ':' in address else address}:{self._port}", address

    def session(self) -> aiohttp.ClientSession:
        """Returns the HTTP session for other nodes, which keeps connections open for later requests."""
        if self._session is None:
            self._session = _session(
                aiohttp.TCPConnector(
                    limit=0,
                    limit_per_host=32,
                    ttl_dns_cache=60,
                    keepalive_timeout=IDLE_TIMEOUT_S,
                    socket_factory=_socket_with_user_timeout,
                )
            )
        return self._session

    async def close(self) -> None:
        """Close the connections."""
        if self._session is not None:
            await self._session.close()


def _socket_with_user_timeout(address: aiohttp.AddrInfoType) -> socket.socket:
    """Returns a TCP socket that fails soon after the other side has died (tcp(7), TCP_USER_TIMEOUT)."""
    sock = socket.socket(*address[:3])
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS)
    return sock


def server_name(node: str) -> str:
    """Returns the TLS server name (SNI) to use when connecting to ``node``.

    If a client asks for this name, the node presents its node certificate. Other clients get the certificate
    of the web interface, which may be a different one.
    """
    return f"{node}.nodes.kvorum"


def unreachable(node: str, address: str, error: Exception) -> KvorumError:
    """Convert a failed connection to a node into an ``Unreachable`` or ``DeadlineExceeded`` error."""
    if isinstance(error, aiohttp.SocketTimeoutError):
        return DeadlineExceeded(
            f"node '{node}' ({address}) did not answer within {ANSWER_TIMEOUT_S:g} s"
        ).because(ErrorCode.NODE_UNREACHABLE, node=node)
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return Unreachable(
            f"node '{node}' ({address}) shows no certificate of this cluster: {describe(error)}"
        )
    if isinstance(error, aiohttp.ClientConnectorError):
        return Unreachable(f"can't reach node '{node}' ({address}): {describe(error)}").because(
            ErrorCode.NODE_UNREACHABLE, node=node
        )
    return Unreachable(f"can't reach node '{node}' ({address}) within {CONNECT_TIMEOUT_S:g} s").because(
        ErrorCode.NODE_UNREACHABLE, node=node
    )


def _session(connector: aiohttp.BaseConnector) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(
        connector=connector,
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),
        skip_auto_headers=(hdrs.USER_AGENT, hdrs.ACCEPT_ENCODING, hdrs.ACCEPT, hdrs.CONTENT_TYPE),
        timeout=aiohttp.ClientTimeout(
            total=None, sock_connect=CONNECT_TIMEOUT_S, connect=CONNECT_TIMEOUT_S, sock_read=ANSWER_TIMEOUT_S
        ),
    )


async def _relay(
    session: aiohttp.ClientSession,
    request: web.BaseRequest,
    base: str,
    extra_headers: Mapping[str, str],
    *,
    liveness_check: AbstractAsyncContextManager[None] = nullcontext(),  # noqa: B008  # it has no state
    ssl: SSLContext | bool = True,
    server_hostname: str | None = None,
    body: bytes | None = None,
    raw_path: str = "",
) -> web.StreamResponse:
    """Send a request on to the server at ``base``, and stream its response back to the client.

    The context manager ``liveness_check`` aborts the transfer if that server dies.
    """
    from yarl import URL

    async with (
        liveness_check,
        session.request(
            request.method,
            URL(base + (raw_path or request.raw_path), encoded=True),
            headers=_end_to_end(request.headers, extra_headers),
            data=body if body is not None else request.content if request.body_exists else None,
            allow_redirects=False,
            timeout=_FOR_FILES if "/file-restore/" in request.path else session.timeout,
            ssl=ssl,
            server_hostname=server_hostname,
        ) as upstream,
    ):
        headers = CIMultiDict(
            (name, value) for name, value in upstream.headers.items() if name.lower() not in _HOP_BY_HOP
        )
        if (upstream.content_length or _MAX_BUFFERED_BYTES + 1) <= _MAX_BUFFERED_BYTES:
            return web.Response(
                body=await upstream.read(), status=upstream.status, reason=upstream.reason, headers=headers
            )
        response = web.StreamResponse(status=upstream.status, reason=upstream.reason, headers=headers)
        await response.prepare(request)
        try:
            async for chunk in upstream.content.iter_any():
                await response.write(chunk)
            await response.write_eof()
        except (aiohttp.ClientError, TimeoutError, asyncio.CancelledError) as error:
            if isinstance(error, aiohttp.ClientError) and (
                not request.transport or request.transport.is_closing()
            ):
                return response  # the client has left, as a command does after a task's last event
            # The answer has begun, so only closing the connection can show that it is incomplete.
            if request.transport is not None:
                request.transport.abort()
            if isinstance(error, asyncio.CancelledError):
                raise
            raise ConnectionResetError(f"the answer was interrupted: {describe(error)}") from None
        return response


def _end_to_end(headers: CIMultiDictProxy[str], extra_headers: Mapping[str, str]) -> CIMultiDict[str]:
    """Returns the request's headers without the hop-by-hop headers (RFC 9110, 7.6.1).

    Repeated headers keep their order, so that the next server picks the same value as this one. The headers
    in ``extra_headers`` replace the client's headers of the same name.
    """
    connection_headers = {name.strip().lower() for name in headers.get(hdrs.CONNECTION, "").split(",")}
    forwarded = CIMultiDict(
        (name, value)
        for name, value in headers.items()
        if name.lower() not in _HOP_BY_HOP and name.lower() not in connection_headers
    )
    forwarded.update(extra_headers)
    return forwarded


async def _relay_websocket(
    session: aiohttp.ClientSession,
    request: web.BaseRequest,
    base: str,
    extra_headers: Mapping[str, str],
    *,
    liveness_check: AbstractAsyncContextManager[None] = nullcontext(),  # noqa: B008  # it has no state
    ssl: SSLContext | bool = True,
    server_hostname: str | None = None,
) -> web.StreamResponse:
    """Forward a websocket request to the server at ``base``, and relay messages until one side closes."""
    from yarl import URL

    headers = CIMultiDict(
        (name, value)
        for name, value in _end_to_end(request.headers, extra_headers).items()
        if not name.lower().startswith("sec-websocket-")
    )
    async with liveness_check:
        try:
            server = await session.ws_connect(
                URL(base + request.raw_path, encoded=True),
                headers=headers,
                protocols=protocols(request),
                ssl=ssl,
                server_hostname=server_hostname,
                max_msg_size=MAX_MESSAGE_BYTES,
            )
        except aiohttp.WSServerHandshakeError:
            # Repeat the request without the websocket upgrade, to get the reason for the refusal.
            return await _relay(
                session, request, base, extra_headers, ssl=ssl, server_hostname=server_hostname
            )
        async with server:
            client = websocket_response(request)
            await client.prepare(request)
            await exchange(client, server)
            return client


async def close_all(*forwarders: DaemonForwarder | NodeForwarder) -> None:
    """Close several forwarders."""
    await asyncio.gather(*(forwarder.close() for forwarder in forwarders))
