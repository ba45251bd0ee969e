"""Tests the connections that runs keep to other nodes."""

from __future__ import annotations

import asyncio
import contextlib
from unittest.mock import Mock

import pytest

from kvorum.core.guest_errors import GuestError
from kvorum.guests.qemu.transport import remote
from kvorum.storage.blocks import storage_daemon


async def test_a_run_that_is_stopped_while_its_broken_connection_closes_waits_for_that(tmp_path, monkeypatch):
    """The next connection uses the same files."""
    closed = []

    @contextlib.asynccontextmanager
    async def connect_nbd(*_, **__):
        try:
            yield tmp_path
        finally:
            running.cancel()
            await asyncio.sleep(0.01)
            closed.append(True)
            raise GuestError("the helper's output")

    async def run():
        async with remote.Connections(tmp_path).connect(Mock(), "100-0"):
            raise GuestError("connection reset")

    monkeypatch.setattr(remote, "connect_nbd", connect_nbd)
    running = asyncio.create_task(run())
    with pytest.raises(asyncio.CancelledError):
        await running
    assert closed


async def test_connections_to_silent_nodes_close_together_and_without_the_patience_for_images(
    tmp_path, monkeypatch
):
    """Otherwise pvedaemon would not end in an outage before systemd kills it."""
    closing, graces = asyncio.Barrier(3), set()

    @contextlib.asynccontextmanager
    async def serving(*_, grace_s=storage_daemon.GRACE_S, **__):
        yield
        graces.add(grace_s)
        await closing.wait()

    monkeypatch.setattr(storage_daemon, "serving", serving)
    monkeypatch.setattr(storage_daemon, "listening", contextlib.nullcontext)
    connections = remote.Connections(tmp_path)
    for number in range(3):
        async with connections.connect(Mock(key="", disks=[]), f"100-{number}"):
            pass
    await asyncio.wait_for(connections.close(), 60)
    assert graces == {remote.GRACE_S} and remote.GRACE_S < storage_daemon.GRACE_S
