"""Reads and writes disks by NBD (network block device). All calls block, so use a thread or a process.

The server is often a guest's QEMU, which would hang if it had to wait for a stalled client to read an answer.
To rule this out, each connection has only one request in flight, and every answer fits into the socket's
buffer. Larger reads are split over several connections.

The protocol's constants are from the NBD project's doc/proto.md.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import select
import socket
import struct
import time
import weakref
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from kvorum.core.guest_errors import GuestError
from kvorum.storage.blocks.block_set import BLOCK_BYTES
from kvorum.storage.blocks.nbd_handshake import ALLOCATION, REQUEST_MAGIC, Refused, goodbye, open_export

CHUNK_BYTES = 128 << 10
"""The maximum size of one read. The answer must fit into the buffer of a Unix socket (208 KiB on Linux)."""
MAX_CONNECTIONS = 8
"""The maximum number of connections per client. They are opened on demand."""
WRITES_BEHIND = 2
"""The default for how many writes may be in flight, that is, sent but not yet answered."""
_CHUNKS_PER_CONNECTION = 4
"""``read_ahead`` opens an extra connection only if each connection gets at least this many reads.

One read fetches up to ``CHUNK_BYTES``. Connecting takes several round trips, so it is not worth it for only a
few reads.
"""
DEADLINE_S = 60.0
"""How long a server may answer nothing at all. On a slow link, one request may wait longer behind others."""
_MAX_TRIM_BYTES = 1 << 30
_SEND_BYTES = 2 << 20
"""The size of the socket's send buffer. A whole write fits into it, so sending does not block."""
_SNDBUFFORCE = 32
"""``SO_SNDBUFFORCE``, which Python lacks. It lets root exceed the system's limit for send buffers."""
_STATUS_BYTES = 32 << 20
"""The largest range that one block status request may cover.

The limit keeps the answer small enough for the socket's buffer. The answer takes 8 bytes per extent, which
makes 64 KiB if the whole range consists of 4 KiB extents.
"""
_ONE_EXTENT_BYTES = 2 << 30
"""The range of a block status request that asks only for the first extent."""

_SIMPLE_MAGIC, _CHUNK_MAGIC = 0x67446698, 0x668E33EF
_READ, _WRITE, _FLUSH, _TRIM, _WRITE_ZEROES, _BLOCK_STATUS = 0, 1, 3, 4, 6, 7
_ONLY_ONE = 1 << 19
"""``NBD_CMD_FLAG_REQ_ONE``, in the 16 bits before the command."""
_CAN_TRIM = 1 << 5
_DONE = 1
_DATA, _HOLE, _STATUS, _ERROR = 1, 2, 5, 1 << 15


class NbdError(GuestError):
    """The NBD server refused a request or is gone.

    The message names the export. ``path`` is the server's socket, or empty. ``code`` is the error number of
    a failed request, or 0.
    """

    def __init__(self, message: str, path: Path | str = "", code: int = 0) -> None:
        super().__init__(message)
        self.path = str(path)
        self.code = code


class Extent(NamedTuple):
    """A range of a disk.

    Normally, ``data`` is false if the range contains only zeroes. If the client queries a dirty bitmap,
    ``data`` is false if the range is unchanged.
    """

    offset: int
    length: int
    data: bool


class NbdClient:
    """An NBD client for one export.

    ``context`` is the NBD metadata context that ``extents`` queries: the allocation status or a dirty bitmap.

    Set ``by_blocks`` if the server may answer wrongly when a request spans several blocks. The client then
    reads only one block of ``BLOCK_BYTES`` bytes per request. It also double-checks every reported hole, one
    block at a time.

    ``max_writes`` is how many writes ``write_behind`` and ``zero_behind`` may have in flight.
    ``read_bytes`` is the size of one read. Raise it only if no guest depends on the server.
    """

    def __init__(
        self,
        path: Path | str,
        export: str,
        context: str = ALLOCATION,
        *,
        max_writes: int = WRITES_BEHIND,
        by_blocks: bool = False,
        read_bytes: int = CHUNK_BYTES,
    ) -> None:
        self.export = export
        self._max_writes = max_writes
        self._by_blocks = by_blocks
        self._read_bytes = read_bytes
        self._path = path
        self._context = context
        self._connections = [_Connection(path, export, context)]
        self._next_writer = 0
        self.size = self._connections[0].size

    def __enter__(self) -> NbdClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections to the NBD server."""
        for connection in self._connections:
            connection.close()

    def extents(self, start: int = 0, end: int | None = None) -> Iterator[Extent]:
        """Yields the extents from ``start`` to ``end`` in order, merging adjacent ones of the same kind."""
        extents = self._status(start, self.size if end is None else end)
        if self._by_blocks and self._context == ALLOCATION:
            extents = self._with_checked_holes(extents)
        for data, run in itertools.groupby(extents, lambda extent: extent.data):
            length = sum(extent.length for extent in run)
            yield Extent(start, length, data)
            start += length

    def read(self, offset: int, length: int) -> bytes:
        """Returns the bytes of a range. The result is held in memory, so read only a few MiB at a time."""
        chunks = list(self._chunks(offset, length))
        while len(self._connections) < min(MAX_CONNECTIONS, len(chunks)):
            self._connections.append(_Connection(self._path, self.export, self._context))
        return b"".join(self.read_chunks([Extent(offset, length, True)]))

    def read_ahead(self, ranges: Sequence[Extent]) -> Iterator[tuple[int, bytearray]]:
        """Yields the offset and the data of each range in ``ranges``, and requests later data in advance.

        **The next range may overwrite the data,** because new memory costs more than the read. A range should
        be a few MiB at most. Do not use the client for anything else until the last range has been yielded.
        """
        answering, data = self._request_ahead(ranges), bytearray()
        for extent in ranges:
            if len(data) != extent.length:
                data = bytearray(extent.length)
            for offset, length in self._chunks(extent.offset, extent.length):
                next(answering).receive(memoryview(data)[offset - extent.offset :][:length])
            yield extent.offset, data

    def read_chunks(self, ranges: Sequence[Extent]) -> Iterator[bytes | bytearray]:
        """Like ``read_ahead``, for ranges of any length. Yields the data of each request in new memory."""
        return (connection.receive() for connection in self._request_ahead(ranges))

    def _request_ahead(self, ranges: Sequence[Extent]) -> Iterator[_Connection]:
        """Yields the connection on which each chunk arrives. The caller must receive it before it goes on."""
        count = sum(-(-extent.length // self._read_bytes) for extent in ranges)
        while len(self._connections) < min(MAX_CONNECTIONS, count // _CHUNKS_PER_CONNECTION):
            self._connections.append(_Connection(self._path, self.export, self._context))
        connections, in_flight = itertools.cycle(self._connections), deque[_Connection]()
        for extent in ranges:
            for chunk in self._chunks(extent.offset, extent.length):
                if len(in_flight) == len(self._connections):
                    yield in_flight.popleft()
                in_flight.append(next(connections))
                in_flight[-1].send(_READ, *chunk)
        yield from in_flight

    def write(self, offset: int, data: bytes | memoryview) -> None:
        """Write ``data`` at ``offset`` and wait for the answer. The data is durable only after ``flush``."""
        self._connections[0].request(_WRITE, offset, len(data), data)

    def write_behind(self, offset: int, data: bytes | memoryview) -> None:
        """Send a write without waiting for its answer. ``flush`` reports errors.

        Writes between two flushes must not overlap, because the server may reorder them.
        """
        self._send_async(_WRITE, offset, len(data), data)

    def zero_behind(self, offset: int, length: int) -> None:
        """Like ``write_behind``, but fill the range with zeroes."""
        self._send_async(_WRITE_ZEROES, offset, length)

    def write_zeroes(self, offset: int, length: int) -> None:
        """Fill a range with zeroes. The range takes up no space if the image supports holes."""
        max_length = 1 << 30
        for position in range(offset, offset + length, max_length):
            self._connections[0].request(_WRITE_ZEROES, position, min(max_length, offset + length - position))

    def trim_behind(self, offset: int, length: int) -> None:
        """Like ``write_behind``, but let the server free a range. Its content is then undefined."""
        for part in self._whole_blocks(offset, length):
            self._send_async(_TRIM, *part)

    def forget(self, offset: int, length: int) -> None:
        """Tell QEMU that a range of the export will not be read again, by sending a trim request.

        A point-in-time export shows a disk as it was at one moment, so QEMU saves the old data before the
        guest overwrites it. After the trim, QEMU stops doing so for this range.

        Does nothing if the export does not support trim. Partial blocks at either end are not trimmed,
        because QEMU 7.2 crashes on a range that is not aligned to the blocks of its copy-before-write filter.
        """
        for part in self._whole_blocks(offset, length):
            self._connections[0].request(_TRIM, *part)

    def _whole_blocks(self, offset: int, length: int) -> Iterator[tuple[int, int]]:
        """Yields the offset and length of each trim request for a range, if the export takes any."""
        start, end = -(-offset // BLOCK_BYTES) * BLOCK_BYTES, (offset + length) // BLOCK_BYTES * BLOCK_BYTES
        for position in range(start, end, _MAX_TRIM_BYTES) if self._connections[0].can_trim else ():
            yield position, min(_MAX_TRIM_BYTES, end - position)

    def finish(self) -> None:
        """Wait until the server has answered all writes. The data is not durable before ``flush``."""
        for connection in self._connections:
            connection.finish_write()

    def flush(self) -> None:
        """Make all written data durable."""
        self.finish()
        self._connections[0].request(_FLUSH, 0, 0)

    def _chunks(self, offset: int, length: int) -> Iterator[tuple[int, int]]:
        """Splits a range into chunks that each fit one request, and yields their offsets and lengths."""
        end = offset + length
        while offset < end:
            size = min(
                BLOCK_BYTES - offset % BLOCK_BYTES if self._by_blocks else self._read_bytes, end - offset
            )
            yield offset, size
            offset += size

    def _status(self, start: int, end: int) -> Iterator[Extent]:
        is_uniform = False
        while start < end:
            flag, limit = (_ONLY_ONE, _ONE_EXTENT_BYTES) if is_uniform else (0, _STATUS_BYTES)
            answer = self._connections[0].request(_BLOCK_STATUS | flag, start, min(limit, end - start))
            if not answer:
                raise NbdError(
                    f"the NBD server did not report which blocks of disk '{self.export}' are in use"
                )
            for length, flags in struct.iter_unpack(">II", answer):
                length = min(length, end - start)
                is_uniform = length >= _STATUS_BYTES
                yield Extent(start, length, bool(flags & 1) if self._context != ALLOCATION else not flags & 2)
                start += length

    def _with_checked_holes(self, extents: Iterator[Extent]) -> Iterator[Extent]:
        for extent in extents:
            if extent.data:
                yield extent
                continue
            for position, length in self._chunks(extent.offset, extent.length):
                yield from self._status(position, position + length)

    def _send_async(self, command: int, offset: int, length: int, data: bytes | memoryview = b"") -> None:
        if self._next_writer == len(self._connections):
            self._connections.append(_Connection(self._path, self.export, self._context))
        connection = self._connections[self._next_writer]
        self._next_writer = (self._next_writer + 1) % self._max_writes
        connection.is_writer = True
        connection.send(command, offset, length, data)
        connection.has_pending_write = True


class _Server:
    """What all connections to one socket share."""

    answered_at = 0.0


_SERVERS = weakref.WeakValueDictionary[str, _Server]()


class _Connection:
    """One connection to an NBD server. At most one request is in flight on it."""

    def __init__(self, path: Path | str, export: str, context: str) -> None:
        self.export = export
        self._path = path
        self._cookie = 0
        self._server = _SERVERS.setdefault(str(path), _Server())
        self._request = (0, 0, 0)
        self.is_writer = False
        self.has_pending_write = False
        """Whether a write was sent without waiting, and its answer has not been read yet."""
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            _connect(self._socket, path)
            self.size, flags = open_export(self._socket, export, context)
            with contextlib.suppress(PermissionError):
                self._socket.setsockopt(socket.SOL_SOCKET, _SNDBUFFORCE, _SEND_BYTES)
        except OSError as error:
            self._socket.close()
            if isinstance(error, Refused):
                raise NbdError(_reason(error)) from None
            message = f"can't connect to disk '{export}' at '{path}': {_reason(error)}"
            raise NbdError(message, path) from error
        except BaseException:
            self._socket.close()
            raise
        self.can_trim = bool(flags & _CAN_TRIM)

    def close(self) -> None:
        """Close the connection."""
        try:
            self._socket.sendall(goodbye())
        except OSError:
            pass  # the server is gone
        self._socket.close()

    def request(
        self, command: int, offset: int, length: int, data: bytes | memoryview = b""
    ) -> bytes | bytearray:
        """Send a request and return its answer. Raises ``NbdError``."""
        self.send(command, offset, length, data)
        return self.receive()

    def send(self, command: int, offset: int, length: int, data: bytes | memoryview = b"") -> None:
        """Send a request. Call ``receive`` next. Raises ``NbdError``."""
        self.finish_write()
        self._cookie += 1
        self._request = (command, offset, length)
        try:
            head = struct.pack(">IIQQI", REQUEST_MAGIC, command, self._cookie, offset, length)
            self._socket.sendall(head)
            if data:
                self._socket.sendall(data)
        except OSError as error:
            raise self._error_for(error) from error

    def finish_write(self) -> None:
        """Wait for the answer to the pending write, if any. Raises ``NbdError`` if the write has failed."""
        if self.has_pending_write:
            self.has_pending_write = False
            self.receive()

    def receive(self, into: memoryview | None = None) -> bytes | bytearray:
        """Returns the answer to the last request, or puts its data ``into`` a buffer. Raises ``NbdError``."""
        try:
            answer = self._answer(*self._request, into)
            self._server.answered_at = time.monotonic()
            return answer
        except OSError as error:
            raise self._error_for(error) from error

    def _error_for(self, error: OSError) -> NbdError:
        command = self._request[0]
        writes = command in (_WRITE, _WRITE_ZEROES, _FLUSH) or (command == _TRIM and self.is_writer)
        verb = "written" if writes else "read"
        message = f"disk '{self.export}' can no longer be {verb}: {_reason(error)}"
        return NbdError(message, self._path, error.errno or 0)

    def _answer(self, command: int, offset: int, length: int, into: memoryview | None) -> bytearray:
        data = bytearray(length if command == _READ and into is None else 0)
        view = into or memoryview(data if command == _READ else b"")
        error_code = 0
        while True:
            head = self._receive(16)  # a chunk's head is 4 bytes longer than a simple reply
            magic, flags, kind = struct.unpack_from(">IHH", head)
            if magic == _SIMPLE_MAGIC:
                if not (error_code := int.from_bytes(head[4:8])):
                    self._receive_into(view)
                break
            if magic != _CHUNK_MAGIC:
                raise NbdError(f"the NBD server of disk '{self.export}' sent an unexpected answer")
            if kind == _DATA:
                size, position = struct.unpack(">IQ", self._receive(12))
                self._receive_into(view[position - offset :][: size - 8])
            elif kind == _HOLE:
                _, position, size = struct.unpack(">IQI", self._receive(16))
                hole = view[position - offset :][:size]
                hole[:] = bytes(len(hole))
            else:
                payload = self._receive(int.from_bytes(self._receive(4)))
                if kind & _ERROR:
                    error_code = int.from_bytes(payload[:4]) or errno.EIO
                elif kind == _STATUS and command != _READ:
                    data += payload[4:]
            if flags & _DONE:
                break
        if error_code:
            raise OSError(error_code, errno.errorcode.get(error_code, "an error"))
        return data

    def _receive(self, length: int) -> bytes:
        data = bytearray(length)
        self._receive_into(memoryview(data))
        return bytes(data)

    def _receive_into(self, view: memoryview) -> None:
        while view:
            try:
                count = self._socket.recv_into(view)
            except TimeoutError:
                self._wait_while_others_are_answered()
                continue
            if not count:
                raise ConnectionResetError(errno.ECONNRESET, "the connection has ended")
            view = view[count:]

    def _wait_while_others_are_answered(self) -> None:
        while (left_s := self._server.answered_at + DEADLINE_S - time.monotonic()) > 0:
            if _is_readable(self._socket, left_s):
                return
        raise TimeoutError


def _connect(connection: socket.socket, path: Path | str) -> None:
    # Connect in blocking mode, which waits while the server's listen queue is full. After ``settimeout``,
    # connecting to a full queue would fail at once.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("@ll", int(DEADLINE_S), 0))
    connection.connect(str(path))
    connection.settimeout(DEADLINE_S)


def _is_readable(connection: socket.socket, within_s: float) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(1000 * within_s))


def _reason(error: OSError) -> str:
    return "no answer in time" if isinstance(error, TimeoutError) else error.strerror or str(error)
