"""Does both sides of NBD's "fixed newstyle" handshake (doc/proto.md of the NBD project).

The functions block, and raise ``OSError``. ``receive`` returns exactly as many bytes as it is asked for.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Callable, Mapping

ALLOCATION, ALLOCATION_ID = "base:allocation", 1
_GREETING = b"NBDMAGICIHAVEOPT"
_OPTION, _OPTION_MAGIC = struct.Struct(">QII"), 0x49484156454F5054
_REPLY, _REPLY_MAGIC = struct.Struct(">QIII"), 0x3E889045565A9
_EXPORT = struct.Struct(">2xQH")
_FIXED_WITHOUT_ZEROES = 3
_ABORT, _INFO_OPTION, _GO, _STRUCTURED_REPLY, _LIST_META, _SET_META = 2, 6, 7, 8, 9, 10
_ACK, _INFO, _META_CONTEXT, _ERROR = 1, 3, 4, 1 << 31
_UNSUPPORTED, _UNKNOWN = _ERROR + 1, _ERROR + 6
_MAX_OPTION_BYTES = 64 << 10


class Refused(OSError):
    """The server does not serve an export. ``strerror`` names the export."""

    def __init__(self, message: str) -> None:
        super().__init__(errno.ENOENT, message)


def open_export(
    connection: socket.socket, receive: Callable[[int], bytes], export: str, context: str = ""
) -> tuple[int, int]:
    """Returns an export's size and flags. A ``context`` brings structured replies, which Linux can't read."""

    def ask(option: int, data: bytes) -> list[tuple[int, bytes]]:
        connection.sendall(_OPTION.pack(_OPTION_MAGIC, option, len(data)) + data)
        replies: list[tuple[int, bytes]] = []
        while not replies or replies[-1][0] != _ACK:
            magic, _, kind, length = _REPLY.unpack(receive(_REPLY.size))
            if magic != _REPLY_MAGIC or length > _MAX_OPTION_BYTES:
                raise Refused(no_nbd)
            replies.append((kind, payload := receive(length)))
            if kind & _ERROR:
                reason = payload.decode(errors="replace") or f"error {kind & 0xFF}"
                raise Refused(f"disk '{export}' can't be opened: {reason}")
        return replies

    no_nbd = f"the server of disk '{export}' does not speak NBD"
    if not receive(len(_GREETING) + 2).startswith(_GREETING):
        raise Refused(no_nbd)
    connection.sendall(struct.pack(">I", _FIXED_WITHOUT_ZEROES))
    if context:
        ask(_STRUCTURED_REPLY, b"")
        if _META_CONTEXT not in dict(ask(_SET_META, _text(export) + struct.pack(">I", 1) + _text(context))):
            raise Refused(f"disk '{export}' has no '{context}'")
    for kind, data in ask(_GO, _text(export) + bytes(2)):
        if kind == _INFO and data[:2] == bytes(2):
            return _EXPORT.unpack_from(data)
    raise Refused(f"the NBD server did not report the size of disk '{export}'")


def decline(connection: socket.socket) -> None:
    """Wait for the server's greeting, and end the handshake without an export."""
    receive_exactly(connection, len(_GREETING) + 2)
    connection.sendall(struct.pack(">I", _FIXED_WITHOUT_ZEROES) + _OPTION.pack(_OPTION_MAGIC, _ABORT, 0))
    connection.recv(_REPLY.size)  # a server may also close without a reply


def offer_exports(connection: socket.socket, sizes: Mapping[str, int], flags: int) -> tuple[str, bool]:
    """Returns the export that a client has chosen, and whether the client wants structured replies."""

    def reply(kind: int, data: bytes = b"") -> None:
        connection.sendall(_REPLY.pack(_REPLY_MAGIC, option, kind, len(data)) + data)

    connection.sendall(_GREETING + struct.pack(">H", _FIXED_WITHOUT_ZEROES))
    receive_exactly(connection, 4)
    option, is_structured = 0, False
    while option != _ABORT:
        magic, option, length = _OPTION.unpack(receive_exactly(connection, _OPTION.size))
        if magic != _OPTION_MAGIC or length > _MAX_OPTION_BYTES:
            break
        data = receive_exactly(connection, length)
        export = data[4 : 4 + int.from_bytes(data[:4])].decode(errors="replace")
        if option in (_ABORT, _STRUCTURED_REPLY):
            is_structured |= option == _STRUCTURED_REPLY
            reply(_ACK)
        elif option not in (_GO, _INFO_OPTION, _SET_META, _LIST_META):
            reply(_UNSUPPORTED)
        elif export not in sizes:
            reply(_UNKNOWN, b"there is no such disk")
        else:
            if option in (_GO, _INFO_OPTION):
                reply(_INFO, _EXPORT.pack(sizes[export], flags))
            elif ALLOCATION.encode() in data:
                reply(_META_CONTEXT, struct.pack(">I", ALLOCATION_ID) + ALLOCATION.encode())
            reply(_ACK)
            if option == _GO:
                return export, is_structured
    raise ConnectionAbortedError


def receive_exactly(connection: socket.socket, length: int) -> bytes:
    data = b""
    while len(data) < length:
        if not (part := connection.recv(length - len(data))):
            raise ConnectionResetError(errno.ECONNRESET, "the connection has ended")
        data += part
    return data


def _text(text: str) -> bytes:
    return struct.pack(">I", len(text.encode())) + text.encode()
