"""Opens websockets for clients, and connects each to an API method or relays it to another server.

Only the current message is buffered, so a slow receiver also slows down the sender.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import aiohttp
from aiohttp import WSMsgType, hdrs, web

from kvorum.core.errors import KvorumError
from kvorum.core.waiting import until_first
from kvorum.interface import WebSocket, WebSocketHandler

MAX_MESSAGE_BYTES = 4 << 20
HEARTBEAT_S = 30.0
"""Seconds between pings. A client that does not answer within half of this time is disconnected."""
RECHECK_INTERVAL_S = 3.0
"""Seconds between checks of the client's permissions.

If the permissions are revoked, the client's console is closed within this time.
"""
PROTOCOLS = ("binary",)
REASON_BYTES = 120
"""The length to which a close reason is cut. RFC 6455, 5.5 allows at most 123 bytes."""


def is_websocket_request(request: web.BaseRequest) -> bool:
    """Returns whether a request asks for a websocket."""
    return request.headers.get(hdrs.UPGRADE, "").strip().lower() == "websocket"


def protocols(request: web.BaseRequest) -> tuple[str, ...]:
    """Returns the supported subprotocols that a client offers."""
    offered = request.headers.get(hdrs.SEC_WEBSOCKET_PROTOCOL, "").split(",")
    return tuple(name for name in PROTOCOLS if name in {word.strip() for word in offered})


def websocket_response(request: web.BaseRequest) -> web.WebSocketResponse:
    """Returns the websocket response for a request. Calling its ``prepare`` completes the handshake."""
    return web.WebSocketResponse(
        protocols=protocols(request), heartbeat=HEARTBEAT_S, max_msg_size=MAX_MESSAGE_BYTES, compress=False
    )


class WebSocketAdapter(WebSocket):
    """Adapts an aiohttp websocket to the ``WebSocket`` interface that API methods use."""

    def __init__(self, socket: web.WebSocketResponse) -> None:
        self._socket = socket

    async def receive(self) -> bytes | None:
        message = await self._socket.receive()
        if message.type is WSMsgType.BINARY:
            return bytes(message.data)
        return str(message.data).encode() if message.type is WSMsgType.TEXT else None

    async def send(self, data: bytes) -> None:
        await self._socket.send_bytes(data)


async def serve_websocket(
    request: web.BaseRequest, talk: WebSocketHandler, still: Callable[[], None] = lambda: None
) -> web.StreamResponse:
    """Open the websocket and pass it to ``talk``. If ``talk`` fails, its error becomes the close reason.

    ``still`` is called every ``RECHECK_INTERVAL_S`` seconds to check the client's permissions. If it raises,
    the websocket is closed.
    """
    socket = websocket_response(request)
    await socket.prepare(request)
    try:
        talking = asyncio.ensure_future(talk(WebSocketAdapter(socket)))
        for task in await until_first(talking, asyncio.create_task(_recheck_access(still))):
            task.result()
    except KvorumError as error:
        reason = str(error).encode()[:REASON_BYTES].decode("utf-8", "ignore").encode()
        await socket.close(code=aiohttp.WSCloseCode.POLICY_VIOLATION, message=reason)
    except ConnectionError:
        pass  # the client has disconnected
    else:
        await socket.close()
    return socket


async def _recheck_access(still: Callable[[], None]) -> None:
    while True:
        await asyncio.sleep(RECHECK_INTERVAL_S)
        still()


async def exchange(here: web.WebSocketResponse, there: aiohttp.ClientWebSocketResponse) -> None:
    """Forward messages both ways until one side closes.

    The other side is then closed with the same close code and reason.
    """
    await until_first(asyncio.create_task(_pass(here, there)), asyncio.create_task(_pass(there, here)))


async def _pass(source: Any, target: Any) -> None:
    """Forward messages in one direction until ``source`` closes, then close ``target``."""
    reason = b""
    try:
        while True:
            message = await source.receive()
            if message.type is WSMsgType.BINARY:
                await target.send_bytes(message.data)
            elif message.type is WSMsgType.TEXT:
                await target.send_str(message.data)
            else:
                if message.type is WSMsgType.CLOSE:
                    reason = (message.extra or "").encode()[:REASON_BYTES]
                break
    except ConnectionError:
        pass  # one side has disconnected, which ends both
    await target.close(code=source.close_code or aiohttp.WSCloseCode.GOING_AWAY, message=reason)
