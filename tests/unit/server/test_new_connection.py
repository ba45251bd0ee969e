"""Tests the methods that a client must call over a new connection."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from kvorum.server import api

if TYPE_CHECKING:
    from server_fixtures import Cluster


async def test_an_old_connection_is_refused_and_closed(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api, "NEW_CONNECTION_S", 0.5)
    headers, url = await cluster.login(), f"{cluster.n1.url}/api2/json/nodes/n1/fresh"

    async def post() -> tuple[str, str | None]:
        async with cluster.client.post(url, headers=headers) as answer:
            return (await answer.json()).get("cause", {}).get("code", ""), answer.headers.get("Connection")

    async with asyncio.timeout(20):
        while (answer := await post()) == ("", None):  # the client reuses its connection, which grows old
            await asyncio.sleep(0.1)
    assert answer == ("old-connection", "close")
    assert await post() == ("", None)
