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

_OPTION_MAGIC, _OPTION_REPLY_MAGIC = 0x49484156454F5054, 0x3E889045565A9
_ABORT, _INFO_OPTION, _GO, _STRUCTURED_REPLY, _LIST_META, _SET_META = 2, 6, 7, 8, 9, 10
_ACK, _INFO, _META_CONTEXT = 1, 3, 4
_UNSUPPORTED, _INVALID, _UNKNOWN = (1 << 31) + 1, (1 << 31) + 3, (1 << 31) + 6
_REQUEST = struct.Struct(">IHHQQI")
_REQUEST_MAGIC, _SIMPLE_MAGIC, _CHUNK_MAGIC = 0x25609513, 0x67446698, 0x668E33EF
_READ, _DISCONNECT, _BLOCK_STATUS = 0, 2, 7
_ONE_EXTENT = 8
_DONE, _DATA, _STATUS, _ERROR = 1, 1, 5, (1 << 15) + 1
_FIXED_NEWSTYLE, _NO_ZEROES = 1, 2
_HAS_FLAGS, _READ_ONLY, _MULTI_CONN = 1, 2, 1 << 8
_CONTEXT, _CONTEXT_ID = b"base:allocation", 1
_HOLE_AND_ZERO = 3
_MAX_OPTION_BYTES = 64 << 10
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


class _ProtocolError(Exception):
    """The client has violated the NBD protocol, or has disconnected."""


def serve(server: socket.socket, disks: Mapping[str, ReadOnlyDisk]) -> None:
    """Accept connections forever. The keys of ``disks`` are the export names."""
    while True:
        connection, _ = server.accept()
        threading.Thread(target=_serve_one, args=(connection, disks), daemon=True).start()


def _serve_one(connection: socket.socket, disks: Mapping[str, ReadOnlyDisk]) -> None:
    with connection, contextlib.suppress(OSError, _ProtocolError):
        session = _Session(connection, disks)
        if (disk := session.negotiate()) is not None:
            session.answer_requests(disk)


class _Session:
    def __init__(self, connection: socket.socket, disks: Mapping[str, ReadOnlyDisk]) -> None:
        self._connection = connection
        self._disks = disks
        self._structured = False

    def negotiate(self) -> ReadOnlyDisk | None:
        """Carry out the NBD handshake, and return the disk that the client has chosen.

        Returns ``None`` if the client aborts the handshake.
        """
        self._connection.sendall(b"NBDMAGICIHAVEOPT" + struct.pack(">H", _FIXED_NEWSTYLE | _NO_ZEROES))
        self._receive(4)
        while True:
            magic, option, length = struct.unpack(">QII", self._receive(16))
            if magic != _OPTION_MAGIC or length > _MAX_OPTION_BYTES:
                raise _ProtocolError
            data = self._receive(length)
            if option == _ABORT:
                self._reply(option, _ACK)
                return None
            if option == _STRUCTURED_REPLY:
                self._structured = True
                self._reply(option, _ACK)
            elif option in (_GO, _INFO_OPTION, _SET_META, _LIST_META):
                disk = self._disks.get(_export_name(data))
                if disk is None:
                    self._reply(option, _UNKNOWN, b"there is no such disk")
                elif option in (_GO, _INFO_OPTION):
                    flags = _HAS_FLAGS | _READ_ONLY | _MULTI_CONN
                    self._reply(option, _INFO, struct.pack(">HQH", 0, disk.size, flags))
                    self._reply(option, _ACK)
                    if option == _GO:
                        return disk
                else:
                    if _CONTEXT in data:
                        self._reply(option, _META_CONTEXT, struct.pack(">I", _CONTEXT_ID) + _CONTEXT)
                    self._reply(option, _ACK)
            else:
                self._reply(option, _UNSUPPORTED)

    def answer_requests(self, disk: ReadOnlyDisk) -> None:
        """Answer the client's requests in order until it disconnects."""
        while True:
            magic, flags, command, cookie, offset, length = _REQUEST.unpack(self._receive(_REQUEST.size))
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
        payload = struct.pack(">I", _CONTEXT_ID) + b"".join(descriptors[: 1 if only_one else None])
        head = struct.pack(">IHHQI", _CHUNK_MAGIC, _DONE, _STATUS, cookie, len(payload))
        self._connection.sendall(head + payload)

    def _fail(self, cookie: int, error_code: int) -> None:
        if self._structured:
            answer = struct.pack(">IHHQIIH", _CHUNK_MAGIC, _DONE, _ERROR, cookie, 6, error_code, 0)
        else:
            answer = struct.pack(">IIQ", _SIMPLE_MAGIC, error_code, cookie)
        self._connection.sendall(answer)

    def _reply(self, option: int, kind: int, data: bytes = b"") -> None:
        head = struct.pack(">QIII", _OPTION_REPLY_MAGIC, option, kind, len(data))
        self._connection.sendall(head + data)

    def _receive(self, length: int) -> bytes:
        data = self._connection.recv(length, socket.MSG_WAITALL) if length else b""
        if len(data) < length:
            raise _ProtocolError
        return data


def _export_name(data: bytes) -> str:
    """Returns the export name from the data of an NBD handshake option. The name is the first field."""
    length = int.from_bytes(data[:4], "big")
    return data[4 : 4 + length].decode(errors="replace")
