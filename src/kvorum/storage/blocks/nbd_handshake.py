"""Does both sides of NBD's "fixed newstyle" handshake (doc/proto.md of the NBD project).

The functions block, and raise ``OSError``.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from collections.abc import Iterable, Mapping
from functools import partial

ALLOCATION, ALLOCATION_ID = "base:allocation", 1
_GREETING = b"NBDMAGICIHAVEOPT"
OPTION, _OPTION_MAGIC = struct.Struct(">QII"), 0x49484156454F5054
REPLY, _REPLY_MAGIC = struct.Struct(">QIII"), 0x3E889045565A9
_EXPORT = struct.Struct(">2xQH")
_FIXED_WITHOUT_ZEROES = 3
GREETING_BYTES, CLIENT_FLAGS = len(_GREETING) + 2, struct.pack(">I", _FIXED_WITHOUT_ZEROES)
EXPORT_NAME = 1
_ABORT, _INFO_OPTION, GO, _STRUCTURED_REPLY, _LIST_META, _SET_META = 2, 6, 7, 8, 9, 10
_EXTENDED_HEADERS = 11
REQUEST_MAGIC, _EXTENDED_REQUEST_MAGIC, _DISCONNECT = 0x25609513, 0x21E41C71, 2
ACK, _INFO, _META_CONTEXT, ERROR = 1, 3, 4, 1 << 31
_UNSUPPORTED, _UNKNOWN = ERROR + 1, ERROR + 6
MAX_OPTION_BYTES = 64 << 10


class Refused(OSError):
    """The server does not serve an export. ``strerror`` names the export."""

    def __init__(self, message: str) -> None:
        super().__init__(errno.ENOENT, message)


def go_option(export: str) -> bytes:
    """Returns the option that ends the handshake with an export."""
    return _option(GO, _text(export) + bytes(2))


def goodbye(accepted: Iterable[bytes] = ()) -> bytes:
    """Returns the request that ends a connection, after a handshake with these options."""
    if any(OPTION.unpack_from(option)[1] == _EXTENDED_HEADERS for option in accepted):
        return struct.pack(">II24x", _EXTENDED_REQUEST_MAGIC, _DISCONNECT)
    return struct.pack(">II20x", REQUEST_MAGIC, _DISCONNECT)


def open_export(connection: socket.socket, export: str, context: str = "") -> tuple[int, int]:
    """Returns an export's size and flags. A ``context`` brings structured replies, which Linux can't read.

    If the server hands over another connection (``qemu.nbd_server``), ``connection`` becomes that one. So
    set the socket's options afterwards. The caller must then leave no more unread than the socket's buffer.
    """
    receive = partial(receive_exactly, connection)

    def ask(option: bytes) -> list[tuple[int, bytes]]:
        connection.sendall(option)
        replies: list[tuple[int, bytes]] = []
        while not replies or replies[-1][0] != ACK:
            magic, _, kind, length = REPLY.unpack(_receive_reply(connection))
            if magic != _REPLY_MAGIC or length > MAX_OPTION_BYTES:
                raise Refused(no_nbd)
            replies.append((kind, payload := receive(length)))
            if kind & ERROR:
                reason = payload.decode(errors="replace") or f"error {kind & 0xFF}"
                raise Refused(f"disk '{export}' can't be opened: {reason}")
        return replies

    no_nbd = f"the server of disk '{export}' does not speak NBD"
    if not receive(GREETING_BYTES).startswith(_GREETING):
        raise Refused(no_nbd)
    connection.sendall(CLIENT_FLAGS)
    if context:
        ask(_option(_STRUCTURED_REPLY, b""))
        query = _text(export) + struct.pack(">I", 1) + _text(context)
        if _META_CONTEXT not in dict(ask(_option(_SET_META, query))):
            raise Refused(f"disk '{export}' has no '{context}'")
    for kind, data in ask(go_option(export)):
        if kind == _INFO and data[:2] == bytes(2):
            return _EXPORT.unpack_from(data)
    raise Refused(f"the NBD server did not report the size of disk '{export}'")


def _receive_reply(connection: socket.socket) -> bytes:
    """Returns the head of a reply, and takes the connection that may come with it."""
    head, descriptors, _, _ = socket.recv_fds(connection, REPLY.size, 1)
    head += receive_exactly(connection, REPLY.size - len(head))
    for descriptor in descriptors:
        with socket.socket(fileno=descriptor) as handed_over:
            handed_over.set_inheritable(False)
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)  # the server closes its own descriptor first
            os.dup2(descriptor, connection.fileno(), inheritable=False)
        connection.settimeout(connection.gettimeout())  # sets the new descriptor's blocking mode
    return head


def offer_exports(connection: socket.socket, sizes: Mapping[str, int], flags: int) -> tuple[str, bool]:
    """Returns the export that a client has chosen, and whether the client wants structured replies."""

    def reply(kind: int, data: bytes = b"") -> None:
        connection.sendall(REPLY.pack(_REPLY_MAGIC, option, kind, len(data)) + data)

    connection.sendall(_GREETING + struct.pack(">H", _FIXED_WITHOUT_ZEROES))
    receive_exactly(connection, 4)
    option, is_structured = 0, False
    while option != _ABORT:
        magic, option, length = OPTION.unpack(receive_exactly(connection, OPTION.size))
        if magic != _OPTION_MAGIC or length > MAX_OPTION_BYTES:
            break
        data = receive_exactly(connection, length)
        export = data[4 : 4 + int.from_bytes(data[:4])].decode(errors="replace")
        if option in (_ABORT, _STRUCTURED_REPLY):
            is_structured |= option == _STRUCTURED_REPLY
            reply(ACK)
        elif option not in (GO, _INFO_OPTION, _SET_META, _LIST_META):
            reply(_UNSUPPORTED)
        elif export not in sizes:
            reply(_UNKNOWN, b"there is no such disk")
        else:
            if option in (GO, _INFO_OPTION):
                reply(_INFO, _EXPORT.pack(sizes[export], flags))
            elif ALLOCATION.encode() in data:
                reply(_META_CONTEXT, struct.pack(">I", ALLOCATION_ID) + ALLOCATION.encode())
            reply(ACK)
            if option == GO:
                return export, is_structured
    raise ConnectionAbortedError


def receive_exactly(connection: socket.socket, length: int) -> bytes:
    data = b""
    while len(data) < length:
        if not (part := connection.recv(length - len(data))):
            raise ConnectionResetError(errno.ECONNRESET, "the connection has ended")
        data += part
    return data


def _option(option: int, data: bytes) -> bytes:
    return OPTION.pack(_OPTION_MAGIC, option, len(data)) + data


def _text(text: str) -> bytes:
    return struct.pack(">I", len(text.encode())) + text.encode()
