"""Tests that unauthenticated clients can't exhaust pveproxy's memory."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

import aiohttp
import pytest

from kvorum.server import connection, http_log
from kvorum.server.api import MAX_ANONYMOUS_BODY_BYTES

if TYPE_CHECKING:
    from server_fixtures import Cluster

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


async def chunks_of(size: int) -> AsyncIterator[bytes]:
    yield b"username=root@pam&password="
    yield b"x" * size


@pytest.mark.parametrize("chunked", [False, True])
async def test_a_login_has_a_short_body(cluster: Cluster, chunked: bool) -> None:
    url = f"{cluster.n1.url}/api2/json/access/ticket"
    for size, status in ((100, 401), (MAX_ANONYMOUS_BODY_BYTES, 413)):
        data = chunks_of(size) if chunked else b"username=root@pam&password=" + b"x" * size
        async with cluster.client.post(url, headers=FORM, data=data) as answer:
            assert answer.status == status
    headers = await cluster.login() | FORM
    body = b"text=" + b"x" * MAX_ANONYMOUS_BODY_BYTES
    async with cluster.client.post(
        f"{cluster.n1.url}/api2/json/nodes/n1/echo", headers=headers, data=body
    ) as answer:
        assert answer.status == 200


async def test_connections_per_address_are_limited_and_others_are_served(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "MAX_PER_NETWORK", 5)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connections, served = [], 0
    for _ in range(12):
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection("127.0.0.1", cluster.port, ssl=context)
            connections.append(writer)
            writer.write(b"GET /api2/json/open HTTP/1.1\r\nHost: n1\r\n\r\n")
            served += (await reader.read(12)).endswith(b"200")
    assert served == 5
    connector = aiohttp.TCPConnector(ssl=context, local_addr=("127.0.0.9", 0))
    async with (
        aiohttp.ClientSession(connector=connector) as other,
        other.get(f"{cluster.n1.url}/api2/json/open") as answer,
    ):
        assert answer.status == 200
    for writer in connections:
        writer.close()
    async with asyncio.timeout(10):
        while (retry_status := await _status(cluster)) != 200:
            assert retry_status == 0


@pytest.mark.parametrize(
    ("limit", "reason"),
    [("MAX_PER_NETWORK", "it already has 0 connections"), ("MAX_CONNECTIONS", "all clients together")],
)
async def test_refused_connections_are_logged_with_the_right_limit_and_do_not_flood_the_log(
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    limit: str,
    reason: str,
) -> None:
    monkeypatch.setattr(connection, limit, 0)
    for _ in range(http_log.LINES + 2):
        assert await _status(cluster) == 0
    lines = [record.getMessage() for record in caplog.records if record.name == connection.log.name]
    assert len(lines) == http_log.LINES
    assert all(reason in line for line in lines)


async def _status(cluster: Cluster) -> int:
    try:
        async with cluster.client.get(f"{cluster.n1.url}/api2/json/open") as answer:
            return answer.status
    except aiohttp.ClientError:
        return 0


@pytest.mark.parametrize(("path", "short"), [("/open", 200), ("/version", 401), ("/nodes", 401)])
async def test_methods_that_pveproxy_answers_take_only_a_short_body_without_a_login(
    cluster: Cluster, path: str, short: int
) -> None:
    url = f"{cluster.n1.url}/api2/json{path}"
    for size, status in ((1, short), (MAX_ANONYMOUS_BODY_BYTES + 1, 413)):
        async with cluster.client.get(url, headers=FORM, data=b"&" * size) as answer:
            assert answer.status == status
