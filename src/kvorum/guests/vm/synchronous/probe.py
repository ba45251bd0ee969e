"""Tests a connection from a guest's QEMU to its replica. QEMU itself has no time-out for a request.

QEMU exports its NBD client on the guest's local socket. So the probe's requests travel over the very
connection that the guest's writes use, and they need no daemon on the target.

The protocol's constants are from the NBD project's doc/proto.md.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import struct
from collections.abc import Awaitable, Callable

from kvorum.core.background import start_task

_REQUEST_MAGIC = 0x25609513
_READ, _FLUSH = 0, 3
_SECTOR_BYTES = 512
_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
_closing: set[asyncio.Task[None]] = set()


class Probe:
    """An NBD client that needs no thread, because its requests may hang for long."""

    def __init__(self, connect: Callable[[], Awaitable[socket.socket]]) -> None:
        self._connect = connect
        self._streams: asyncio.Task[_Streams] | None = None

    async def check(self) -> None:
        """Read a sector of the replica, and flush it. Has no deadline.

        Raises ``OSError`` if a request fails, and ``ConnectionError`` if QEMU has ended the export.
        """
        self._streams = self._streams or asyncio.create_task(self._open())
        try:
            reader, writer = await asyncio.shield(self._streams)  # only ``close`` may end the connection
            for command, length in ((_READ, _SECTOR_BYTES), (_FLUSH, 0)):
                writer.write(struct.pack(">IHHQQI", _REQUEST_MAGIC, 0, command, 0, 0, length))
                _, code, _ = struct.unpack(">IIQ", await reader.readexactly(16))
                if code:
                    raise OSError(code, os.strerror(code))
                await reader.readexactly(length)
        except asyncio.IncompleteReadError:
            raise ConnectionResetError(errno.ECONNRESET, "QEMU has ended the export") from None

    def close(self) -> None:
        """Close the connection as soon as QEMU has ended the export.

        A failed replica pauses the guest, and a client that leaves just then can abort QEMU if 0.6 has added
        the export (see ``nbd_server.export``).
        """
        if self._streams is not None:
            start_task(_close_at_end(self._streams), keep_in=_closing, name="end of a probe")

    async def _open(self) -> _Streams:
        return await asyncio.open_unix_connection(sock=await self._connect())


async def _close_at_end(streams: asyncio.Task[_Streams]) -> None:
    with contextlib.suppress(OSError):
        reader, writer = await streams
        with contextlib.closing(writer):
            await reader.read()
