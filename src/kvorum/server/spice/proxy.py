"""Connects SPICE clients to guests, through the node of the guest.

A client sends a ticket as the host name of its CONNECT request. The proxy only accepts tickets signed by a
node of this cluster, so it is not an open proxy. If the guest is on another node, the request is forwarded to
that node's proxy. The proxy on the guest's node terminates TLS and passes the connection to pvedaemon, which
checks the password.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import ssl
from collections.abc import Awaitable
from pathlib import Path
from typing import Protocol
from urllib.parse import quote

import aiohttp

from kvorum.api.access import SpiceTicket
from kvorum.core.errors import KvorumError
from kvorum.core.spice_names import PROXY_PORT
from kvorum.core.waiting import until_first
from kvorum.server.credentials import FORWARDED_FOR
from kvorum.server.sockets import MAX_MESSAGE_BYTES
from kvorum.server.spice.request import (
    END,
    MAX_HEAD_BYTES,
    ConnectRequest,
    Refused,
    error_message_of,
    granted,
    parse,
    refusal,
    request,
    status_of,
)

log = logging.getLogger(__name__)

MAX_CONNECTIONS = 512
"""The maximum number of connections. A client opens about ten: one for each channel."""
HANDSHAKE_DEADLINE_S = 10.0
"""Seconds to wait for a client's request header, or for an answer from another node or from pvedaemon."""
TLS_DEADLINE_S = 10.0
CONNECT_DEADLINE_S = 1.5
CLOSING_S = 2.0
KEEPALIVE_S = 60
"""Idle seconds before TCP keep-alive probes begin.

If the client then answers no probe for another 60 s, it is disconnected.
"""
CHUNK_BYTES = 64 << 10


class Cluster(Protocol):
    """The information about the cluster that the proxy needs."""

    @property
    def node(self) -> str:
        """This node's name."""
        ...

    def ticket(self, text: str) -> SpiceTicket | None:
        """Returns the content of a ticket, or ``None`` if no node of this cluster has signed it."""
        ...

    def address(self, node: str) -> str | None:
        """Returns the address of a node, or ``None`` if it is unknown. ``node`` must be in lower case."""
        ...

    def context(self) -> ssl.SSLContext:
        """Returns the TLS context with this node's own certificate. Raises ``KvorumError``."""
        ...


class SpiceProxy:
    """The SPICE proxy of one node.

    ``daemon`` is the path of pvedaemon's socket, and ``port`` is the port of the other nodes' proxies.
    """

    def __init__(self, cluster: Cluster, daemon: Path, port: int = PROXY_PORT) -> None:
        self._cluster = cluster
        self._daemon = daemon
        self._port = port
        self._session: aiohttp.ClientSession | None = None
        self._connections: set[asyncio.Task[None]] = set()
        self.idle = asyncio.Event()
        """Set while there are no connections."""
        self.idle.set()
        self.busy = asyncio.Event()
        """Set while there are connections."""

    def begin(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Handle one connection. ``asyncio.start_server`` calls this."""
        open_count = len(self._connections)
        if open_count >= 2 * MAX_CONNECTIONS:
            writer.transport.abort()
            return
        _keep_alive(writer)
        serving = self._serve(reader, writer, over_limit=open_count >= MAX_CONNECTIONS)
        task = asyncio.create_task(serving, name="SPICE client")
        self._connections.add(task)
        task.add_done_callback(self._on_connection_end)
        self.idle.clear()
        self.busy.set()

    def _on_connection_end(self, task: asyncio.Task[None]) -> None:
        self._connections.discard(task)
        if not self._connections:
            self.busy.clear()
            self.idle.set()
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("a connection failed with an unexpected error", exc_info=error)

    async def _serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, over_limit: bool
    ) -> None:
        """Handle one connection from its request to its end."""
        try:
            if over_limit:
                raise Refused(503, f"{MAX_CONNECTIONS} connections are open, which is the limit; close some")
            await self._answer(reader, writer)
        except Refused as refused:
            log.info("refused %s: %s", _peer(writer), refused)
            await _send_final_response(refusal(refused), reader, writer)
        except (OSError, EOFError, TimeoutError) as error:
            log.debug("%s disconnected: %s", _peer(writer), error)
        finally:
            await _close_writer(writer)

    async def close(self) -> None:
        """Close all connections."""
        tasks = [*self._connections]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self._session is not None:
            await self._session.close()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connect = parse(await _read_request_head(reader))
        ticket = self._cluster.ticket(connect.ticket)
        if ticket is None:
            raise Refused(403, "the ticket is invalid or has expired; request a new connection file")
        if ticket.node == self._cluster.node.lower():
            await self._connect_local(connect, ticket, reader, writer)
        elif connect.forwarded:
            raise Refused(502, f"node '{ticket.node}' is not this node")
        else:
            await self._forward_to_node(connect, ticket, reader, writer)

    async def _connect_local(
        self,
        connect: ConnectRequest,
        ticket: SpiceTicket,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        """Connect the client to a guest on this node, through a websocket to pvedaemon.

        This proxy grants the CONNECT request only after pvedaemon has accepted the ticket. The proxy then
        does the TLS handshake with the client, and relays the decrypted data.
        """
        path = f"/api2/json/kvorum/nodes/{self._cluster.node}/qemu/{ticket.vmid}/spicesocket"
        url = f"http://pvedaemon{path}?ticket={quote(connect.ticket, safe='')}"
        if self._session is None:
            self._session = aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(self._daemon), limit=0))
        try:
            async with asyncio.timeout(HANDSHAKE_DEADLINE_S):
                channel = await self._session.ws_connect(
                    url, headers={FORWARDED_FOR: _peer(writer)}, max_msg_size=MAX_MESSAGE_BYTES
                )
        except aiohttp.WSServerHandshakeError:
            raise Refused(403, await _fetch_error_message(self._session, url)) from None
        except (aiohttp.ClientError, TimeoutError):
            raise Refused(503, "pvedaemon does not answer; see 'systemctl status pvedaemon'") from None
        async with channel:
            try:
                context = self._cluster.context()
            except KvorumError as error:
                raise Refused(503, str(error)) from None
            writer.write(granted())
            await writer.start_tls(context, ssl_handshake_timeout=TLS_DEADLINE_S)
            await _relay_both_ways(_to_channel(reader, channel), _from_channel(channel, writer))

    async def _forward_to_node(
        self,
        connect: ConnectRequest,
        ticket: SpiceTicket,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        """Forward the request to the proxy on the guest's node. The client's TLS passes through unchanged."""
        address = self._cluster.address(ticket.node)
        if address is None:
            raise Refused(502, f"no such cluster node '{ticket.node}'")
        try:
            async with asyncio.timeout(CONNECT_DEADLINE_S):
                node_reader, node_writer = await asyncio.open_connection(address, self._port)
        except (OSError, TimeoutError):
            raise Refused(
                502, f"node '{ticket.node}' ({address}) does not answer on port {self._port}"
            ) from None
        try:
            node_writer.write(request(connect.ticket, self._cluster.node))
            head = await _read_response_head(node_reader, ticket.node)
            if status_of(head) != 200:
                raise Refused(
                    403,
                    error_message_of(await _read_error_body(node_reader))
                    or f"node '{ticket.node}' refused this ticket",
                )
            writer.write(granted())
            await _relay_both_ways(_to_stream(reader, node_writer), _to_stream(node_reader, writer))
        finally:
            await _close_writer(node_writer)


async def _read_request_head(reader: asyncio.StreamReader) -> bytes:
    """Read the header of a client's request. Raises ``Refused`` if it is late, incomplete or too long.

    Raises ``asyncio.IncompleteReadError`` if the client leaves without sending a byte.
    """
    try:
        return await _read_head(reader)
    except TimeoutError:
        raise Refused(408, f"no request was received within {HANDSHAKE_DEADLINE_S:g} s") from None
    except asyncio.LimitOverrunError:
        raise Refused(400, f"a request can have at most {MAX_HEAD_BYTES} bytes") from None
    except asyncio.IncompleteReadError as error:
        if not error.partial:
            raise
        raise Refused(400, "no request was received") from None


async def _read_response_head(reader: asyncio.StreamReader, node: str) -> bytes:
    """Read the header of another node's response. Raises ``Refused`` with the status 502 if that fails."""
    try:
        return await _read_head(reader)
    except TimeoutError:
        raise Refused(502, f"node '{node}' gave no answer within {HANDSHAKE_DEADLINE_S:g} s") from None
    except asyncio.LimitOverrunError:
        raise Refused(502, f"node '{node}' sent a header of more than {MAX_HEAD_BYTES} bytes") from None
    except (asyncio.IncompleteReadError, OSError):
        raise Refused(502, f"node '{node}' gave no answer") from None


async def _read_head(reader: asyncio.StreamReader) -> bytes:
    """Read the header of an HTTP request or response, and return it without the final blank line.

    Raises ``TimeoutError`` if the header is late, ``asyncio.IncompleteReadError`` if it is incomplete, and
    ``asyncio.LimitOverrunError`` if it is too long.
    """
    async with asyncio.timeout(HANDSHAKE_DEADLINE_S):
        head = await reader.readuntil(END)
    if len(head) > MAX_HEAD_BYTES:
        raise asyncio.LimitOverrunError("the header is too long", len(head))
    return head[: -len(END)]


async def _fetch_error_message(session: aiohttp.ClientSession, url: str) -> str:
    """Repeats a refused websocket request as a plain GET, and returns pvedaemon's error message."""
    try:
        async with asyncio.timeout(HANDSHAKE_DEADLINE_S), session.get(url) as response:
            return error_message_of((await response.json())["message"].encode())
    except (aiohttp.ClientError, TimeoutError, ValueError, KeyError):
        return "pvedaemon refused this ticket"


async def _read_error_body(reader: asyncio.StreamReader) -> bytes:
    """Read the body of another proxy's error response, up to ``MAX_HEAD_BYTES``."""
    try:
        async with asyncio.timeout(CLOSING_S):
            return await reader.readexactly(MAX_HEAD_BYTES)
    except asyncio.IncompleteReadError as error:
        return error.partial
    except (OSError, TimeoutError):
        return b""


async def _to_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(CHUNK_BYTES):
        writer.write(data)
        await writer.drain()


async def _to_channel(reader: asyncio.StreamReader, channel: aiohttp.ClientWebSocketResponse) -> None:
    while data := await reader.read(CHUNK_BYTES):
        await channel.send_bytes(data)


async def _from_channel(channel: aiohttp.ClientWebSocketResponse, writer: asyncio.StreamWriter) -> None:
    while (message := await channel.receive()).type is aiohttp.WSMsgType.BINARY:
        writer.write(message.data)
        await writer.drain()
    if message.extra:
        log.info("a channel was closed: %s", message.extra)


async def _relay_both_ways(*directions: Awaitable[None]) -> None:
    """Run both directions of a relay, and stop both as soon as one ends. Half-closing is not supported."""
    await until_first(*map(asyncio.ensure_future, directions))


async def _send_final_response(
    response: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Send a final response, and wait until the client closes the connection."""
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(CLOSING_S):
            writer.write(response)
            writer.write_eof()
            # Closing with unread data would reset the connection before the client has read the response.
            while await reader.read(CHUNK_BYTES):
                pass


async def _close_writer(writer: asyncio.StreamWriter) -> None:
    """Close a connection. Abort it if the client does not read the remaining data."""
    writer.close()
    try:
        async with asyncio.timeout(CLOSING_S):
            await writer.wait_closed()
    except (OSError, TimeoutError):
        writer.transport.abort()


def _keep_alive(writer: asyncio.StreamWriter) -> None:
    """Enable TCP keep-alive (tcp(7)), so that a vanished client does not keep its session for hours."""
    sock = writer.get_extra_info("socket")
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        (socket.TCP_KEEPIDLE, KEEPALIVE_S),
        (socket.TCP_KEEPINTVL, KEEPALIVE_S // 4),
        (socket.TCP_KEEPCNT, 4),
        (socket.TCP_USER_TIMEOUT, 2 * KEEPALIVE_S * 1000),
    ):
        sock.setsockopt(socket.IPPROTO_TCP, option, value)


def _peer(writer: asyncio.StreamWriter) -> str:
    """Returns the client's address."""
    name = writer.get_extra_info("peername")
    return str(name[0]) if isinstance(name, tuple) else "unknown"
