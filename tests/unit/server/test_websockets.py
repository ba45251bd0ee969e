"""Tests the websockets of methods, locally and forwarded over mTLS, and a node's shell."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import pytest
from aiohttp import WSMsgType
from driven_clock import hurry

from kvorum.api.access import AccessAuthority
from kvorum.api.access.sessions import end_sessions
from kvorum.api.declaration import Context, Identity
from kvorum.api.tasks import TaskRunner, consoles
from kvorum.api.tasks.consoles import Consoles, ConsoleSettings
from kvorum.core.errors import KvorumError
from kvorum.node import terminal as session
from kvorum.node.methods import terminal


def url(cluster: Any, path: str) -> str:
    return f"{cluster.n1.url}/api2/json/nodes/{path}"


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_messages_pass_both_ways(cluster: Any, node: str) -> None:
    headers = await cluster.login()
    async with cluster.client.ws_connect(
        url(cluster, f"{node}/parrot"), headers=headers, protocols=("binary",)
    ) as socket:
        assert socket.protocol == "binary"
        await socket.send_bytes(b"hello")
        assert await socket.receive_bytes() == f"{node} hello".encode()
        await socket.send_str("text")
        assert await socket.receive_bytes() == f"{node} text".encode()
        big = bytes(1 << 20)
        await socket.send_bytes(big)
        assert await socket.receive_bytes() == f"{node} ".encode() + big


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_an_error_in_the_conversation_is_the_close_reason(cluster: Any, node: str) -> None:
    async with cluster.client.ws_connect(
        url(cluster, f"{node}/parrot"), headers=await cluster.login()
    ) as socket:
        await socket.send_bytes(b"die")
        end = await socket.receive()
        assert (end.type, end.data, end.extra) == (WSMsgType.CLOSE, 1008, "the parrot is dead")


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_errors_are_reported_before_the_websocket_opens(cluster: Any, node: str) -> None:
    headers = await cluster.login()
    with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
        await cluster.client.ws_connect(url(cluster, f"{node}/parrot?text=no"), headers=headers)
    assert refused.value.status == 500
    with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
        await cluster.client.ws_connect(url(cluster, f"{node}/parrot"))
    assert refused.value.status == 401
    async with cluster.client.get(url(cluster, f"{node}/parrot"), headers=headers) as answer:
        assert answer.status == 400 and "Upgrade: websocket" in (await answer.json())["message"]


@pytest.fixture
def shells(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the terminals of both nodes run a plain ``/bin/sh``."""
    assert terminal, "its import declares the methods, before the nodes are started"
    monkeypatch.setattr(session, "command", lambda user: ["/bin/sh"])


async def ask(cluster: Any, headers: dict[str, str], node: str = "n2") -> dict[str, Any]:
    async with cluster.client.post(url(cluster, f"{node}/termproxy"), headers=headers) as answer:
        assert answer.status == 200, await answer.text()
        data: dict[str, Any] = (await answer.json())["data"]
    return data


@asynccontextmanager
async def opened(
    cluster: Any, headers: dict[str, str], offer: dict[str, Any], node: str = "n2"
) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    params = {"port": str(offer["port"]), "vncticket": offer["ticket"]}
    async with cluster.client.ws_connect(
        url(cluster, f"{node}/vncwebsocket"), headers=headers, params=params, protocols=("binary",)
    ) as socket:
        yield socket


async def until(socket: aiohttp.ClientWebSocketResponse, text: bytes) -> bytes:
    seen = b""
    async with asyncio.timeout(15):
        while text not in seen:
            seen += await socket.receive_bytes()
    return seen


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_shell_works_over_a_websocket(cluster: Any, shells: None, node: str) -> None:
    headers = await cluster.login()
    offer = await ask(cluster, headers, node)
    assert offer["user"] == "root@pam" and 5900 <= offer["port"] <= 5999
    async with opened(cluster, headers, offer, node) as socket:
        await socket.send_str(f"root@pam:{offer['ticket']}\n")
        assert await socket.receive_bytes() == b"OK"
        await socket.send_str("1:132:43:")
        typed = "stty size; echo $((6 * 7))-$TERM\n"
        await socket.send_str(f"0:{len(typed)}:{typed}2")
        seen = await until(socket, b"42-xterm-256color")
        assert b"43 132" in seen
        await socket.send_str("0:5:exit\n")
        async with asyncio.timeout(15):
            while (message := await socket.receive()).type is WSMsgType.BINARY:
                pass
        assert message.type is WSMsgType.CLOSE
    runner = getattr(cluster, node).services.get(TaskRunner)
    assert (await runner.wait(offer["upid"], 15)).status == "OK"


async def test_the_shell_ends_when_its_client_disconnects(cluster: Any, shells: None) -> None:
    headers = await cluster.login()
    offer = await ask(cluster, headers)
    async with opened(cluster, headers, offer) as socket:
        await socket.send_str(f"root@pam:{offer['ticket']}\n")
        assert await socket.receive_bytes() == b"OK"
    assert (await cluster.n2.services.get(TaskRunner).wait(offer["upid"], 15)).status == "OK"


async def test_a_stopped_task_closes_the_terminal(cluster: Any, shells: None) -> None:
    headers = await cluster.login()
    offer = await ask(cluster, headers)
    async with opened(cluster, headers, offer) as socket:
        await socket.send_str(f"root@pam:{offer['ticket']}\n")
        assert await socket.receive_bytes() == b"OK"
        await cluster.n2.services.get(TaskRunner).stop(offer["upid"], "root@pam")
        async with asyncio.timeout(15):
            while (message := await socket.receive()).type is WSMsgType.BINARY:
                pass
        assert message.type is WSMsgType.CLOSE


async def test_a_console_belongs_to_its_ticket_and_to_one_client(cluster: Any, shells: None) -> None:
    headers = await cluster.login()
    offer, other = await ask(cluster, headers), await ask(cluster, headers, "n1")
    with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
        async with opened(cluster, headers, offer | {"ticket": other["ticket"]}):
            pass
    assert refused.value.status == 401, "a ticket for another node's console"
    async with opened(cluster, headers, offer) as socket:
        await socket.send_str("root@pam:PVEVNC:nonsense\n")
        end = await socket.receive()
        assert end.type is WSMsgType.CLOSE and "invalid PVEVNC ticket" in str(end.extra)
    async with opened(cluster, headers, offer) as socket:
        await socket.send_str(f"root@pam:{offer['ticket']}\n")
        assert await socket.receive_bytes() == b"OK"
        with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
            async with opened(cluster, headers, offer):
                pass
        assert refused.value.status == 500


async def test_a_client_of_another_protocol_gets_an_error(cluster: Any, shells: None) -> None:
    headers = await cluster.login()
    offer = await ask(cluster, headers)
    async with opened(cluster, headers, offer) as socket:
        await socket.send_str(f"root@pam:{offer['ticket']}\n")
        assert await socket.receive_bytes() == b"OK"
        await socket.send_str("RFB 003.008\n")
        async with asyncio.timeout(15):
            while (await socket.receive()).type is WSMsgType.BINARY:
                pass
    record = await cluster.n2.services.get(TaskRunner).wait(offer["upid"], 15)
    assert "does not use the terminal's protocol" in record.status


def test_consoles_come_to_an_end() -> None:
    async def reserve() -> None:
        consoles, nothing = (
            Consoles(),
            ConsoleSettings("/nodes/n1", lambda socket: session.shell(socket, "root@pam")),
        )
        for _ in range(100):
            consoles.reserve("root@pam", nothing)
        with pytest.raises(KvorumError, match="100 consoles are open"):
            consoles.reserve("root@pam", nothing)

    asyncio.run(reserve())


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_logout_closes_the_users_websockets(cluster: Any, node: str) -> None:
    hurry(20)
    async with cluster.client.ws_connect(
        url(cluster, f"{node}/parrot"), headers=await cluster.login()
    ) as socket:
        await socket.send_bytes(b"hello")
        assert await socket.receive_bytes() == f"{node} hello".encode()
        store = getattr(cluster, node).store
        await end_sessions(store, "root@pam", who="root@pam", clock=lambda: time.time() + 2)
        end = await socket.receive()
        assert (end.type, end.data, end.extra) == (WSMsgType.CLOSE, 1008, "you were logged out")


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_logout_also_ends_the_users_downloads(cluster: Any, node: str) -> None:
    hurry(20)
    async with cluster.client.get(url(cluster, f"{node}/endless"), headers=await cluster.login()) as answer:
        assert await answer.content.readexactly(5) == b"start"
        store = getattr(cluster, node).store
        await end_sessions(store, "root@pam", who="root@pam", clock=lambda: time.time() + 2)
        with pytest.raises(aiohttp.ClientPayloadError):
            await answer.read()


@pytest.mark.parametrize("began", [False, True])
async def test_a_stopped_console_frees_its_port(cluster: Any, began: bool) -> None:
    store, services = cluster.n1.store, cluster.n1.services
    ctx = Context(store, services, Identity("root@pam"), AccessAuthority(store))
    settings = ConsoleSettings("/nodes/n1", lambda socket: session.shell(socket, "root@pam"))
    first = consoles.offer(ctx, settings)
    if began:
        await asyncio.sleep(0)
    await services.get(TaskRunner).stop(first["upid"], "root@pam")
    assert consoles.offer(ctx, settings)["port"] == first["port"]
