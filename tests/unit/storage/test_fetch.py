"""Tests which addresses a download may use, and how it reports timeouts."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest
from patient_loop import fast_forward
from stream_server import tcp_server

from kvorum.storage import StorageError, fetch
from kvorum.storage.download_rights import is_external_address


class Server:
    """A web server that also poses as a proxy. It answers every request itself, and forwards none."""

    def __init__(self) -> None:
        self.port = 0
        self.requests: list[str] = []

    def url(self, host: str = "127.0.0.1", path: str = "") -> str:
        return f"http://{host}:{self.port}{path}"

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.requests.append((await reader.readuntil(b"\r\n\r\n")).split()[1].decode())
        moved = self.requests[-1].endswith("/moved")
        status = f"302 Found\r\nLocation: {self.url(path='/x.iso')}" if moved else "200 OK"
        writer.write(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode())
        await writer.drain()
        writer.close()


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Server]:
    def resolve(host: str, port: int | None, *_: Any, **__: Any) -> list[Any]:
        if host not in ("127.0.0.1", "node.test"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port or 0))]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    server = Server()
    async with await asyncio.start_server(server.answer, "127.0.0.1", 0) as listener:
        server.port = listener.sockets[0].getsockname()[1]
        yield server


def user(address: str) -> bool:
    return is_external_address(address, ())


@pytest.mark.parametrize(
    ("host", "by_proxy"), [("127.0.0.1", False), ("127.0.0.1", True), ("node.test", True)]
)
async def test_only_root_downloads_from_the_node(server: Server, host: str, by_proxy: bool) -> None:
    url, proxy = server.url(host, "/x.iso"), server.url() if by_proxy else ""
    with pytest.raises(StorageError, match=r"leads to 127\.0\.0\.1.*only root"):
        await fetch.query_file_info(url, True, proxy, user)
    assert server.requests == []
    assert (await fetch.query_file_info(url, True, proxy)).name == "x.iso"


async def test_a_redirect_is_checked_before_the_proxy_gets_it(server: Server) -> None:
    url = server.url("far.test", "/moved")
    with pytest.raises(StorageError, match="only root"):
        async with fetch.fetching(url, True, server.url(), is_allowed=user):
            pass
    assert server.requests == [url]


async def test_a_user_downloads_from_a_name_that_only_the_proxy_resolves(server: Server) -> None:
    assert (
        await fetch.query_file_info(server.url("far.test", "/x.iso"), True, server.url(), user)
    ).name == "x.iso"


async def test_a_timeout_of_the_storage_is_not_blamed_on_the_server(server: Server) -> None:
    with pytest.raises(TimeoutError):
        async with fetch.fetching(server.url(path="/x.iso"), True):
            raise TimeoutError(errno.ETIMEDOUT, "Connection timed out")


async def test_a_timeout_names_the_time_that_has_passed(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def connect(*_: Any, **__: Any) -> None:
        raise aiohttp.ConnectionTimeoutError

    monkeypatch.setattr(aiohttp.ClientSession, "_request", connect)
    with pytest.raises(StorageError, match="did not answer within 10 s"):
        await fetch.query_file_info(server.url(), True)


@pytest.mark.parametrize("start", [b"Name: ", b"Content-Length: 1000000\r\n\r\n"], ids=["headers", "body"])
async def test_a_server_that_trickles_is_given_up(start: bytes) -> None:
    async def trickle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\n" + start)
        while True:
            writer.write(b"x")
            await writer.drain()
            await asyncio.sleep(4)

    fast_forward(200)
    async with tcp_server(trickle) as port, asyncio.timeout(600):
        with pytest.raises(StorageError, match=r"did not answer within 60 s"):
            async with fetch.fetching(f"http://127.0.0.1:{port}/x.iso", True) as (_, chunks):
                async for _ in chunks:
                    pass
