"""Connects clients to guests' serial ports by websocket.

QEMU serves only one connection per serial port, and a second connection would hang without an error. So all
clients of a port share the daemon's connection, and the slowest client determines the speed for all. When the
last client leaves, the daemon closes the connection, so that other programs can use the port.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from kvorum.api.declaration import WebSocket
from kvorum.api.tasks.consoles import read_frames
from kvorum.core.guest_errors import GuestError
from kvorum.core.terminal_frames import Typed
from kvorum.core.waiting import until_first
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm.console.ending import why_ended
from kvorum.guests.qemu.guest import RunningGuest

CHUNK_BYTES = 16 << 10


class _PortConnection:
    """The connection to one serial port in QEMU, shared by all clients of that port."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._clients: list[WebSocket] = []
        self._output_task = asyncio.create_task(self._broadcast_output(), name="serial port")
        self.ended = asyncio.Event()

    def join(self, client: WebSocket) -> None:
        self._clients.append(client)

    def leave(self, client: WebSocket) -> bool:
        """Remove a client. Returns whether it was the last one."""
        self._clients.remove(client)
        return not self._clients

    async def type(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def close(self) -> None:
        self._output_task.cancel()
        await asyncio.gather(self._output_task, return_exceptions=True)
        self._writer.close()
        with contextlib.suppress(OSError):
            await self._writer.wait_closed()

    async def _broadcast_output(self) -> None:
        try:
            while data := await self._reader.read(CHUNK_BYTES):
                for client in tuple(self._clients):
                    with contextlib.suppress(ConnectionError):  # the client's own task handles its disconnect
                        await client.send(data)
        except ConnectionError:
            pass  # QEMU was ended by a signal
        finally:
            self.ended.set()


class SerialPorts:
    """The serial ports of this node's guests."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager = manager
        self._connections: dict[Path, _PortConnection] = {}
        self._open_lock = asyncio.Lock()

    async def relay(self, socket: WebSocket, guest: RunningGuest, port: str) -> str:
        """Relay data between a client and a guest's serial port until either side disconnects.

        Returns why the console ended, or an empty string if the client disconnected. Raises ``KvorumError``
        if the client violates the protocol.
        """
        path = self._manager.starter.files.path(guest.vmid, port)
        async with self._attach_client(path, socket, guest.vmid, port) as connection:
            input_task = asyncio.create_task(_forward_input(socket, connection), name=f"type VM {guest.vmid}")
            end_task = asyncio.create_task(connection.ended.wait())
            await until_first(input_task, end_task)
            if connection.ended.is_set():
                return await why_ended(self._manager, guest)
            input_task.result()  # re-raises the error of the input task, if any
            return ""

    @contextlib.asynccontextmanager
    async def _attach_client(
        self, path: Path, client: WebSocket, vmid: int, port: str
    ) -> AsyncIterator[_PortConnection]:
        async with self._open_lock:
            connection = self._connections.get(path)
            if connection is None or connection.ended.is_set():
                try:
                    connection = _PortConnection(*await asyncio.open_unix_connection(str(path)))
                except OSError as error:
                    raise GuestError(f"VM {vmid}: {port} can't be reached: {error.strerror}") from error
                self._connections[path] = connection
            connection.join(client)
        try:
            yield connection
        finally:
            if connection.leave(client):
                if self._connections.get(path) is connection:
                    del self._connections[path]
                await connection.close()


async def _forward_input(socket: WebSocket, connection: _PortConnection) -> None:
    async for frame in read_frames(socket):
        if isinstance(frame, Typed):  # a serial port ignores changes of the window's size
            await connection.type(frame.data)
