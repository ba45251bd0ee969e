"""Tests that a daemon stops promptly, whatever its clients do."""

import asyncio
import socket
import ssl
from typing import TYPE_CHECKING

import pytest

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner

if TYPE_CHECKING:
    from server_fixtures import Cluster


DEADLINE_S = 30.0
"""Half of the time for which aiohttp would wait for a client by default."""


async def ask(cluster: "Cluster", path: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Sends a request and reads nothing of its answer."""
    headers = "".join(f"{name}: {value}\r\n" for name, value in (await cluster.login()).items())
    plain = socket.socket()
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    plain.setblocking(False)
    await asyncio.get_running_loop().sock_connect(plain, ("127.0.0.1", cluster.port))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    reader, writer = await asyncio.open_connection(sock=plain, ssl=context, server_hostname="n1", limit=4096)
    writer.write(f"GET /api2/{path} HTTP/1.1\r\nHost: x\r\n{headers}\r\n".encode())
    return reader, writer


async def ends(cluster: "Cluster") -> bool:
    """Stops the daemons, and returns whether they have ended while the client is still connected."""
    await cluster.client.close()
    ending = asyncio.create_task(cluster.end())
    done, _ = await asyncio.wait([ending], timeout=DEADLINE_S)
    await ending
    return bool(done)


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_method_that_hangs_does_not_hold_the_daemon_up(cluster: "Cluster", node: str) -> None:
    _, writer = await ask(cluster, f"json/nodes/{node}/hang")
    await asyncio.sleep(0.2)  # lets the request reach the hanging method
    assert await ends(cluster)
    writer.transport.abort()


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_client_that_does_not_read_does_not_hold_the_daemon_up(cluster: "Cluster", node: str) -> None:
    readers = [await ask(cluster, f"json/nodes/{node}/many") for _ in range(3)]
    await asyncio.wait_for(readers[0][0].readline(), 10)
    assert await ends(cluster)
    for _, writer in readers:
        writer.transport.abort()


async def test_an_open_event_stream_does_not_hold_the_daemon_up(cluster: "Cluster") -> None:
    reader, writer = await ask(cluster, "events")
    await asyncio.wait_for(reader.readuntil(b"event: hello"), 10)
    assert await ends(cluster)
    assert (await reader.read()).endswith(b"0\r\n\r\n"), "the stream was cut off instead of being ended"
    writer.transport.abort()


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_followed_task_does_not_hold_the_daemon_up(cluster: "Cluster", node: str) -> None:
    """A client follows the log of a task that never ends.

    pveproxy relays the log from pvedaemon or from another node. Neither stream ends by itself.
    """

    async def run(log: TaskLog) -> None:
        log.line("it begins")
        await asyncio.get_running_loop().create_future()

    runner = {"n1": cluster.n1, "n2": cluster.n2}[node].services.get(TaskRunner)
    upid = runner.start(Work("qmstart", "100", run), "root@pam")
    reader, writer = await ask(cluster, f"events?task={upid}")
    await asyncio.wait_for(reader.readuntil(b"it begins"), 10)
    assert await ends(cluster)
    writer.transport.abort()
