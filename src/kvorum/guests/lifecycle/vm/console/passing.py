"""Connects to a guest's VNC or SPICE display, and relays data between the display and a client.

To connect, the daemon creates a socket pair and passes one end to QEMU over QMP.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Literal

from kvorum.api.declaration import WebSocket
from kvorum.core.waiting import until_first
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm.console.ending import why_ended
from kvorum.guests.qemu.guest import RunningGuest

CHUNK_BYTES = 64 << 10
HANDSHAKE_DEADLINE_S = 10.0
_numbers = itertools.count()


class Display:
    """A connection to a display of QEMU."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> bytes | None:
        """Returns the next chunk of data from QEMU, or ``None`` if QEMU has closed the connection."""
        return await self._reader.read(CHUNK_BYTES) or None

    async def write(self, data: bytes) -> None:
        """Send data to QEMU. Waits while the send buffer is full."""
        self._writer.write(data)
        await self._writer.drain()


@contextlib.asynccontextmanager
async def connected(guest: RunningGuest, protocol: Literal["vnc", "spice"]) -> AsyncIterator[Display]:
    """Connect to QEMU's display while the ``async with`` block runs. Raises ``GuestError``."""
    reader, writer = await _connect(guest, protocol)
    try:
        yield Display(reader, writer)
    finally:
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()


async def _connect(
    guest: RunningGuest, protocol: Literal["vnc", "spice"]
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
    name = f"console-{next(_numbers)}"
    try:
        with theirs:
            await guest.monitor.send_fd(theirs.fileno(), "getfd", {"fdname": name})
        await guest.monitor.execute("add_client", {"protocol": protocol, "fdname": name, "skipauth": True})
        ours.setblocking(False)
        return await asyncio.open_connection(sock=ours)
    except BaseException:
        ours.close()
        raise


async def relay(
    socket: WebSocket,
    manager: GuestManager,
    guest: RunningGuest,
    display: Display,
    split: Callable[[bytes], Iterable[bytes]] = lambda data: (data,),
) -> str:
    """Relay data between a client and a display until either side disconnects.

    Returns why the console ended, or an empty string if the client disconnected. ``split`` splits the data
    from QEMU into websocket messages.
    """

    async def forward_output() -> None:
        while (data := await display.read()) is not None:
            for message in split(data):
                await socket.send(message)

    async def forward_input() -> None:
        while (data := await socket.receive()) is not None:
            await display.write(data)

    output_task = asyncio.create_task(forward_output(), name=f"show VM {guest.vmid}")
    input_task = asyncio.create_task(forward_input(), name=f"type VM {guest.vmid}")
    done = await until_first(output_task, input_task)
    if input_task in done and input_task.exception() is None:
        return ""  # the client has closed the connection
    if output_task in done and output_task.exception() is not None and not guest.process.ended.is_set():
        return ""  # the client is gone
    return await why_ended(manager, guest)
