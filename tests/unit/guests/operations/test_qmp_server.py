"""Tests that the fake QEMU leaks no connection."""

from __future__ import annotations

import asyncio
import gc
import socket
from pathlib import Path

from qmp_server import QmpServer


def test_a_server_that_ends_at_any_moment_leaves_no_socket_open(tmp_path: Path) -> None:
    """The garbage collector warns of an open socket, and the warning fails the test."""

    async def close_after(turns: int) -> None:
        server, path = QmpServer(), tmp_path / f"qmp{turns}"
        await server.listen(path)
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(str(path))
            for _ in range(turns):
                await asyncio.sleep(0)
            await server.close()

    for turns in range(8):
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            runner.run(close_after(turns))
    gc.collect()
