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
from pathlib import Path

from kvorum.core.background import start_task

_OPTION_MAGIC, _EXPORT_NAME = 0x49484156454F5054, 1
_FIXED_WITHOUT_ZEROES = 3
_ANSWER_BYTES = 18 + 10
"""The greeting, and the export's size and flags."""
_REQUEST_MAGIC = 0x25609513
_READ, _FLUSH = 0, 3
_SECTOR_BYTES = 512
_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
_closing: set[asyncio.Task[None]] = set()


class Probe:
    """An NBD client that needs no thread, because its requests may hang for long."""

    def __init__(self, path: Path, export: str) -> None:
        self._path = path
        self._export = export.encode()
        self._streams: asyncio.Task[_Streams] | None = None

    async def check(self) -> None:
        """Read a sector of the replica, and flush it. Has no deadline.

        Raises ``OSError`` if a request fails, and ``ConnectionError`` if QEMU has ended the export.
        """
        is_first = self._streams is None
        self._streams = self._streams or self._connect()
        try:
            reader, writer = await asyncio.shield(self._streams)  # only ``close`` may end the connection
            if is_first:
                await reader.readexactly(_ANSWER_BYTES)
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

        QEMU 10 aborts if a client leaves just when a disk changes its I/O thread (``blk_aio_attached``). A
        virtio disk does that whenever the guest pauses, and a failed replica pauses the guest.
        """
        if self._streams is not None:
            start_task(_close_at_end(self._streams), keep_in=_closing, name="end of a probe")

    def _connect(self) -> asyncio.Task[_Streams]:
        """Send the whole handshake at once, without waiting for QEMU's greeting.

        If a handshake ends while QEMU 10 drains the disk, as for a pause, its main loop hangs until the
        client leaves. QEMU accepts no client during a drain, and ends a waiting handshake as it accepts.
        A short gap remains, because QEMU may accept between the connect and the send.
        """
        option = struct.pack(">IQII", _FIXED_WITHOUT_ZEROES, _OPTION_MAGIC, _EXPORT_NAME, len(self._export))
        with socket.socket(socket.AF_UNIX) as connection:
            connection.setblocking(False)
            connection.connect(str(self._path))
            connection.send(option + self._export)
            return asyncio.create_task(asyncio.open_unix_connection(sock=connection.dup()))


async def _close_at_end(streams: asyncio.Task[_Streams]) -> None:
    with contextlib.suppress(OSError):
        reader, writer = await streams
        with contextlib.closing(writer):
            await reader.read()
