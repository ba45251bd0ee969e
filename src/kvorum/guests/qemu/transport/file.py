"""Reads a file that an NBD server exports as a raw disk. All calls block, so use a thread or a process."""

from __future__ import annotations

import errno
import io
from typing import Any

import msgspec

from kvorum.storage.blocks.nbd import NbdClient, NbdError

EXPORT = "file"
_BUFFER_BYTES = 1 << 20


class ServedFile(msgspec.Struct, frozen=True, kw_only=True):
    """A file behind the export ``EXPORT`` of a Unix socket."""

    socket: str
    size_bytes: int
    """The file's exact size. QEMU rounds the size of an export up to whole sectors."""

    def open(self) -> io.BufferedReader:
        """Returns the file for reading from start to end. Opening and reading raise ``OSError``."""
        try:
            return io.BufferedReader(_Reader(NbdClient(self.socket, EXPORT), self.size_bytes), _BUFFER_BYTES)
        except NbdError as error:
            raise _lost(error) from error


class _Reader(io.RawIOBase):
    def __init__(self, client: NbdClient, size_bytes: int) -> None:
        self._client, self._size_bytes, self._position = client, size_bytes, 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        length = min(len(buffer), _BUFFER_BYTES, self._size_bytes - self._position)
        try:
            buffer[:length] = self._client.read(self._position, length)
        except NbdError as error:
            raise _lost(error) from error
        self._position += length
        return length

    def close(self) -> None:
        if not self.closed:
            self._client.close()
        super().close()


def _lost(error: NbdError) -> OSError:
    return OSError(error.code or errno.EIO, "the node that has it does not send it; check that node")
