"""Tests that a websocket's closing handshake completes, so that a browser gets the close reason."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from unittest.mock import AsyncMock

import aiohttp
import pytest
from aiohttp import WSMsgType, web
from aiohttp.test_utils import RawTestServer

from kvorum.api.declaration import WebSocket
from kvorum.core.errors import KvorumError
from kvorum.server.sockets import exchange, serve_websocket, websocket_response

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]
ANSWER = 4000
"""The close code of the client's answer. Only a server that waits for the answer sees this code."""


async def fails_itself(request: web.BaseRequest) -> web.StreamResponse:
    async def handler(socket: WebSocket) -> None:
        await socket.receive()
        raise KvorumError("the reason")

    return await serve_websocket(request, handler)


async def fails_while_another_task_receives(request: web.BaseRequest) -> web.StreamResponse:
    """Fails while another task still reads the socket, as a console does when its user is logged out."""
    received = asyncio.Event()

    async def read_all(socket: WebSocket) -> None:
        while await socket.receive() is not None:
            received.set()

    async with asyncio.TaskGroup() as group:

        async def handler(socket: WebSocket) -> None:
            group.create_task(read_all(socket))
            await received.wait()
            raise KvorumError("the reason")

        return await serve_websocket(request, handler)


@asynccontextmanager
async def relay_to(handler: Handler) -> AsyncIterator[Handler]:
    async with RawTestServer(handler) as upstream, aiohttp.ClientSession() as session:

        async def relay(request: web.BaseRequest) -> web.StreamResponse:
            async with session.ws_connect(upstream.make_url("/")) as server:
                client = websocket_response(request)
                await client.prepare(request)
                await exchange(client, server)
                return client

        yield relay


@pytest.mark.parametrize("messages", [1, 1000])
@pytest.mark.parametrize("relays", [0, 1, 2])
@pytest.mark.parametrize("handler", [fails_itself, fails_while_another_task_receives])
async def test_the_server_sends_its_reason_and_waits_for_the_answer(
    handler: Handler, relays: int, messages: int
) -> None:
    served: list[asyncio.Future[web.StreamResponse]] = []

    async def record(request: web.BaseRequest) -> web.StreamResponse:
        served.append(asyncio.ensure_future(handler(request)))
        return await asyncio.shield(served[0])  # unlike the daemons, a test server cancels its handlers

    async with asyncio.timeout(15), AsyncExitStack() as stack:
        for _ in range(relays):
            handler = await stack.enter_async_context(relay_to(handler))
        server = await stack.enter_async_context(RawTestServer(record))
        session = await stack.enter_async_context(aiohttp.ClientSession())
        socket = await stack.enter_async_context(session.ws_connect(server.make_url("/"), autoclose=False))
        for _ in range(messages):
            await socket.send_bytes(b"key")
            await asyncio.sleep(0)
        end = await socket.receive()
        assert (end.type, end.data, end.extra) == (WSMsgType.CLOSE, 1008, "the reason")
        await socket.close(code=ANSWER)
        response = await served[0]
        assert isinstance(response, web.WebSocketResponse) and response.close_code == ANSWER


@pytest.mark.parametrize("closing_side", ["client", "server"])
@pytest.mark.parametrize(
    ("received", "sent"),
    [(None, 1001), (0, 1001), (1005, 1001), (1006, 1001), (1015, 1001), (5000, 1001), (1000, 1000),
     (1011, 1011), (4999, 4999)],
)  # fmt: skip
async def test_a_relay_sends_only_close_codes_that_a_frame_may_have(
    closing_side: str, received: int | None, sent: int
) -> None:
    closed = AsyncMock(close_code=received)
    closed.receive.return_value = aiohttp.WSMessage(WSMsgType.CLOSED, None, None)
    waiting = AsyncMock(receive=asyncio.Event().wait)
    await (exchange(closed, waiting) if closing_side == "client" else exchange(waiting, closed))
    waiting.close.assert_awaited_once_with(code=sent, message=b"")


async def test_a_client_is_told_going_away_if_the_relay_loses_its_connection() -> None:
    async def disconnects(request: web.BaseRequest) -> web.StreamResponse:
        socket = websocket_response(request)
        await socket.prepare(request)
        await socket.receive()
        assert request.transport is not None
        request.transport.abort()
        return socket

    async with (
        asyncio.timeout(15),
        relay_to(disconnects) as relay,
        RawTestServer(relay) as server,
        aiohttp.ClientSession() as session,
        session.ws_connect(server.make_url("/")) as socket,
    ):
        await socket.send_bytes(b"key")
        end = await socket.receive()
    assert (end.type, end.data) == (WSMsgType.CLOSE, 1001)
