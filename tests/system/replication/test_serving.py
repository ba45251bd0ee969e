"""Tests the QMP connection to the qemu-storage-daemon that serves a replica's volumes."""

from __future__ import annotations

import asyncio
import contextlib
import shutil

import psutil
import pytest

from kvorum.core.guest_errors import QmpLost
from kvorum.guests.qemu.transport.serving import Served, serve_for_writing
from kvorum.storage.blocks.storage_daemon import PROGRAM

pytestmark = pytest.mark.skipif(not shutil.which(PROGRAM), reason=f"needs {PROGRAM}")


async def serve(stack: contextlib.AsyncExitStack) -> Served:
    nodes = {"scsi0": {"driver": "null-co"}}
    return await serve_for_writing(stack, "100-0", "127.0.0.1", nodes, tls=None, synced=())


async def test_the_daemon_answers_a_client_that_does_not_wait_for_its_start() -> None:
    """With a listening QMP socket, QEMU 7.2 breaks about one in 200 of these handshakes."""

    async def answers() -> bool:
        async with contextlib.AsyncExitStack() as stack:
            return await (await serve(stack)).is_alive()

    for _ in range(50):
        assert all(await asyncio.gather(*(answers() for _ in range(4))))


@pytest.mark.parametrize("connected", [False, True])
async def test_a_dead_daemon_is_noticed_before_and_after_the_handshake(connected: bool) -> None:
    async with contextlib.AsyncExitStack() as stack:
        others = set(psutil.Process().children())
        served = await serve(stack)
        if connected:
            assert await served.is_alive()
        (daemon,) = set(psutil.Process().children()) - others
        daemon.kill()
        with pytest.raises(QmpLost):
            await served.snapshot(["scsi0"], "point")
        assert not await served.is_alive()
