"""Opens websockets for clients, and connects each to an API method or relays it to another server.

Only the current message is buffered, so a slow receiver also slows down the sender.

A client's websocket must not be closed while an asyncio task is receiving on it. aiohttp would then drop the
TCP connection without waiting for the client's close frame. A browser might then see only a TCP reset, and
never learn why the websocket was closed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import aiohttp
from aiohttp import WSMsgType, hdrs, web

from kvorum.api.declaration import WebSocket, WebSocketHandler
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.core.waiting import until_first

MAX_MESSAGE_BYTES = 4 << 20
HEARTBEAT_S = 30.0
"""Seconds between pings. A client that does not answer within half of this time is disconnected."""
RECHECK_INTERVAL_S = 3.0
"""Seconds between checks of the client's permissions.

If the permissions are revoked, the client's console is closed within this time.
"""
PROTOCOLS = ("binary",)
REASON_BYTES = 120
"""The length to which a close reason is cut. The protocol allows 123 bytes (RFC 6455, section 5.5)."""
_SENDABLE_CODES = (range(1000, 1004), range(1007, 1015), range(3000, 5000))
"""The codes that a close frame may contain (RFC 6455, 7.4, and IANA's registry).

Other codes only describe a local state. For example, aiohttp reports a lost connection as 1006.
"""


def is_websocket_request(request: web.BaseRequest) -> bool:
    """Returns whether a request asks for a websocket."""
    return request.headers.get(hdrs.UPGRADE, "").strip().lower() == "websocket"


def protocols(request: web.BaseRequest) -> tuple[str, ...]:
    """Returns the subprotocols that both the client and this server support."""
    offered = request.headers.get(hdrs.SEC_WEBSOCKET_PROTOCOL, "").split(",")
    return tuple(name for name in PROTOCOLS if name in {word.strip() for word in offered})


def websocket_response(request: web.BaseRequest) -> web.WebSocketResponse:
    """Returns a new websocket response. The caller completes the handshake with ``prepare``."""
    return web.WebSocketResponse(
        protocols=protocols(request), heartbeat=HEARTBEAT_S, max_msg_size=MAX_MESSAGE_BYTES, compress=False
    )


class WebSocketAdapter(WebSocket):
    """Adapts an aiohttp websocket to the ``WebSocket`` interface that API methods use."""

    def __init__(self, socket: web.WebSocketResponse) -> None:
        self._socket = socket
        self._receive_lock = asyncio.Lock()
        self._receive_timeout: asyncio.Timeout | None = None
        """Lets ``close`` interrupt a waiting ``receive``."""

    async def receive(self) -> bytes | None:
        async with self._receive_lock:
            try:
                async with asyncio.timeout(None) as self._receive_timeout:
                    message = await self._socket.receive()
            except TimeoutError:
                return None
            finally:
                self._receive_timeout = None
        if message.type is WSMsgType.BINARY:
            return bytes(message.data)
        return str(message.data).encode() if message.type is WSMsgType.TEXT else None

    async def send(self, data: bytes) -> None:
        await self._socket.send_bytes(data)

    async def close(self, code: int = aiohttp.WSCloseCode.OK, reason: str = "") -> None:
        """Close the websocket, and wait for the client's close frame.

        Another task, such as a console's, may still be waiting in ``receive``. That call returns ``None``.
        """
        if self._receive_timeout is not None:
            self._receive_timeout.reschedule(0)
        async with self._receive_lock:
            await self._socket.close(code=code, message=_close_reason(reason))


async def serve_websocket(
    request: web.BaseRequest, handler: WebSocketHandler, check_access: Callable[[], None] = lambda: None
) -> web.StreamResponse:
    """Open the websocket and pass it to ``handler``. A ``KvorumError`` becomes the close reason.

    ``check_access`` is called every ``RECHECK_INTERVAL_S`` seconds to check the client's permissions. If it
    raises, the websocket is closed.
    """
    socket = websocket_response(request)
    await socket.prepare(request)
    adapter = WebSocketAdapter(socket)
    try:
        handling = asyncio.ensure_future(handler(adapter))
        for task in await until_first(handling, asyncio.create_task(_recheck_access(check_access))):
            task.result()
    except KvorumError as error:
        await adapter.close(aiohttp.WSCloseCode.POLICY_VIOLATION, str(error))
    except ConnectionError:
        pass  # the client has disconnected
    else:
        await adapter.close()
    return socket


async def _recheck_access(check_access: Callable[[], None]) -> None:
    await until(check_access, every_s=RECHECK_INTERVAL_S)  # only its error ends this


async def exchange(client: web.WebSocketResponse, server: aiohttp.ClientWebSocketResponse) -> None:
    """Forward messages both ways until one side closes.

    The other side is then closed with the same close code and reason. If the first side sent no valid code,
    for example because its connection was lost, the code is 1001 (going away).
    """
    to_server = asyncio.create_task(_forward_messages(client, server))
    to_client = asyncio.create_task(_forward_messages(server, client))
    finished = await until_first(to_server, to_client)
    code, reason = (to_client if to_client in finished else to_server).result()
    # Close only now that no task is receiving, so that aiohttp waits for the client's answer.
    await client.close(code=code, message=reason)
    await server.close(code=code, message=reason)


async def _forward_messages(source: Any, target: Any) -> tuple[int, bytes]:
    """Forward messages in one direction until ``source`` closes. Return its close code and reason."""
    reason = b""
    with suppress(ConnectionError):
        while (message := await source.receive()).type in (WSMsgType.BINARY, WSMsgType.TEXT):
            send = target.send_bytes if message.type is WSMsgType.BINARY else target.send_str
            # If ``target`` has closed, the other direction must end first, because it has the reason.
            with suppress(ConnectionError):
                await send(message.data)
        if message.type is WSMsgType.CLOSE:
            reason = _close_reason(message.extra or "")
    is_sendable = any(source.close_code in codes for codes in _SENDABLE_CODES)
    return source.close_code if is_sendable else aiohttp.WSCloseCode.GOING_AWAY, reason


def _close_reason(text: str) -> bytes:
    """Returns ``text`` as UTF-8, cut to ``REASON_BYTES`` at the end of a character."""
    return text.encode()[:REASON_BYTES].decode("utf-8", "ignore").encode()
