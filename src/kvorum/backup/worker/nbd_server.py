"""Serves read-only disks over NBD, with one thread for each connection.

The protocol's constants are from the NBD project's doc/proto.md.
"""

from __future__ import annotations

import contextlib
import errno
import socket
import struct
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping

from kvorum.backup.errors import BackupError
from kvorum.storage.blocks.nbd_handshake import ALLOCATION_ID, offer_exports, receive_exactly

_REQUEST = struct.Struct(">IHHQQI")
_REQUEST_MAGIC, _SIMPLE_MAGIC, _CHUNK_MAGIC = 0x25609513, 0x67446698, 0x668E33EF
_READ, _DISCONNECT, _BLOCK_STATUS = 0, 2, 7
_ONE_EXTENT = 8
_DONE, _DATA, _STATUS, _ERROR = 1, 1, 5, (1 << 15) + 1
_HAS_FLAGS, _READ_ONLY, _MULTI_CONN = 1, 2, 1 << 8
_HOLE_AND_ZERO = 3
_MAX_READ_BYTES = 32 << 20


class ReadOnlyDisk(ABC):
    """A disk to serve. Its methods raise ``BackupError``, which the client sees as an I/O error."""

    size: int

    @abstractmethod
    def read(self, offset: int, length: int) -> bytes:
        """Returns the bytes of a range."""

    @abstractmethod
    def ranges(self, offset: int, length: int) -> Iterable[tuple[int, bool]]:
        """Split a range into consecutive parts with data and parts of zeros.

        Each part is a pair of its length and a flag, which is true for data.
        """


def serve(server: socket.socket, disks: Mapping[str, ReadOnlyDisk]) -> None:
    """Accept connections forever. The keys of ``disks`` are the export names."""
    while True:
        connection, _ = server.accept()
        threading.Thread(target=_serve_one, args=(connection, disks), daemon=True).start()


def _serve_one(connection: socket.socket, disks: Mapping[str, ReadOnlyDisk]) -> None:
    with connection, contextlib.suppress(OSError):
        sizes = {name: disk.size for name, disk in disks.items()}
        name, is_structured = offer_exports(connection, sizes, _HAS_FLAGS | _READ_ONLY | _MULTI_CONN)
        _Session(connection, is_structured).answer_requests(disks[name])


class _Session:
    def __init__(self, connection: socket.socket, is_structured: bool) -> None:
        self._connection = connection
        self._structured = is_structured

    def answer_requests(self, disk: ReadOnlyDisk) -> None:
        """Answer the client's requests in order until it disconnects."""
        while True:
            request = receive_exactly(self._connection, _REQUEST.size)
            magic, flags, command, cookie, offset, length = _REQUEST.unpack(request)
            if magic != _REQUEST_MAGIC or command == _DISCONNECT:
                return
            if command not in (_READ, _BLOCK_STATUS):
                self._fail(cookie, errno.EPERM)
            elif not 0 < length <= disk.size - offset or (command == _READ and length > _MAX_READ_BYTES):
                self._fail(cookie, errno.EINVAL)
            else:
                try:
                    if command == _READ:
                        self._send_data(cookie, offset, disk.read(offset, length))
                    else:
                        self._send_status(cookie, disk.ranges(offset, length), bool(flags & _ONE_EXTENT))
                except BackupError:
                    self._fail(cookie, errno.EIO)

    def _send_data(self, cookie: int, offset: int, data: bytes) -> None:
        if self._structured:
            head = struct.pack(">IHHQIQ", _CHUNK_MAGIC, _DONE, _DATA, cookie, len(data) + 8, offset)
        else:
            head = struct.pack(">IIQ", _SIMPLE_MAGIC, 0, cookie)
        self._connection.sendall(head)
        self._connection.sendall(data)

    def _send_status(self, cookie: int, ranges: Iterable[tuple[int, bool]], only_one: bool) -> None:
        descriptors = [struct.pack(">II", length, 0 if data else _HOLE_AND_ZERO) for length, data in ranges]
        payload = struct.pack(">I", ALLOCATION_ID) + b"".join(descriptors[: 1 if only_one else None])
        head = struct.pack(">IHHQI", _CHUNK_MAGIC, _DONE, _STATUS, cookie, len(payload))
        self._connection.sendall(head + payload)

    def _fail(self, cookie: int, error_code: int) -> None:
        if self._structured:
            answer = struct.pack(">IHHQIIH", _CHUNK_MAGIC, _DONE, _ERROR, cookie, 6, error_code, 0)
        else:
            answer = struct.pack(">IIQ", _SIMPLE_MAGIC, error_code, cookie)
        self._connection.sendall(answer)
