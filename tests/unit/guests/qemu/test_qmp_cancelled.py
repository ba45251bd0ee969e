"""Tests a QMP command whose caller is cancelled, at each turn of the event loop."""

from __future__ import annotations

import asyncio
import gc
import itertools
import socket
from pathlib import Path

import pytest
from qmp_server import QmpServer

from kvorum.guests.qemu.qmp import Monitor


@pytest.mark.parametrize("fate", ["", "refused", "gone"])
async def test_a_cancelled_command_leaves_no_object_and_no_unread_error(tmp_path: Path, fate: str) -> None:
    unread: list[str] = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: unread.append(context["message"]))

    async def cancel_after(turns: int) -> bool:
        server, path = QmpServer(), tmp_path / str(turns)
        server.fate = lambda number, command: fate if command == "object-add" else ""
        await server.listen(path)
        monitor = await Monitor.connect("VM 100", str(path))
        call = asyncio.create_task(monitor.execute("object-add", {"id": "thread", "qom-type": "iothread"}))
        for _ in range(turns):
            await asyncio.sleep(0)
        is_cancelled = call.cancel()
        await asyncio.gather(call, return_exceptions=True)
        if is_cancelled and fate != "gone":
            for _ in range(3):  # the command's answer, and then that of its undoing
                await monitor.execute("query-status")
            assert not server.objects, turns
        await monitor.close()
        await server.close()
        return is_cancelled

    for turns in itertools.count():
        if not await cancel_after(turns):
            break
    gc.collect()
    assert turns > 3 and unread == []


@pytest.mark.parametrize("cancelled_in", ["connect", "close"])
async def test_a_socket_that_its_owner_closes_breaks_no_later_connection(
    tmp_path: Path, cancelled_in: str
) -> None:
    """The event loop never reads a connection that gets the number of a descriptor which it still watches."""
    server, path = QmpServer(), tmp_path / "qmp"
    await server.listen(path)
    for turns in range(12):
        monitor = None
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(str(path))
            number = control.fileno()
            if cancelled_in == "close":
                monitor = await Monitor.connect("VM 100", control)
            task = asyncio.create_task(monitor.close() if monitor else Monitor.connect("VM 100", control))
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            (result,) = await asyncio.gather(task, return_exceptions=True)
        assert not asyncio.get_running_loop().remove_reader(number), f"after {turns} turns"
        if monitor := result if isinstance(result, Monitor) else monitor:
            await asyncio.gather(monitor.close(), return_exceptions=True)
    await server.close()
