"""Tests the connections that runs keep to other nodes."""

from __future__ import annotations

import asyncio
import contextlib
from unittest.mock import Mock

import pytest

from kvorum.core.guest_errors import GuestError
from kvorum.qemu.transport import remote


async def test_a_run_that_is_stopped_while_its_broken_connection_closes_waits_for_that(tmp_path, monkeypatch):
    """The next connection uses the same files."""
    closed = []

    @contextlib.asynccontextmanager
    async def connect_nbd(*_):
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
