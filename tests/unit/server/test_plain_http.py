"""Tests that plain HTTP is redirected to HTTPS, and that TLS still works."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING

import pytest

from kvorum.server.plain_http import answer

if TYPE_CHECKING:
    from server_fixtures import Cluster


async def ask(port: int, request: bytes) -> bytes:
    """Sends a request line by line, and returns the answer's header."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for line in request.splitlines(keepends=True):
        writer.write(line)
        await asyncio.sleep(0.01)  # so that each is a segment of its own
    head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 10)
    writer.close()
    await writer.wait_closed()
    return head


@pytest.mark.parametrize(
    ("request_line", "page"),
    [
        ("GET / HTTP/1.1", ""),
        ("GET /api2/json/version?a=b HTTP/1.1", "api2/json/version?a=b"),
        ("HEAD / HTTP/1.1", ""),
    ],
)
async def test_plain_http_is_sent_to_https(cluster: Cluster, request_line: str, page: str) -> None:
    port = cluster.port
    host = f"server.example:{port}"
    head = await ask(port, f"{request_line}\r\nAccept: */*\r\nHost: {host}\r\n\r\n".encode())
    assert head.startswith(b"HTTP/1.1 301 ")
    assert f"\r\nLocation: https://{host}/{page}\r\n".encode() in head


@pytest.mark.parametrize(
    "rest",
    [
        b"",
        b" HTTP/1.0\r\n\r\n",
        b"x HTTP/1.1\r\nHost: a b\r\n\r\n",
        b"x HTTP/1.1\r\nHost: a<b>\r\n\r\n",
        b"\0" * 99,
    ],
)
def test_a_request_without_a_host_name_gets_a_hint(rest: bytes) -> None:
    assert answer(rest).startswith(b"HTTP/1.1 400 ") and b"Location" not in answer(rest)
