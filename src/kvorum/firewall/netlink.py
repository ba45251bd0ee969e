"""Sends and reads netfilter's netlink messages (linux/netfilter/nfnetlink.h). The calls block.

Attributes stay bytes unless a caller looks into them. That keeps the copy of thousands of connections within
a migration's pause.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from collections.abc import Iterator

REQUEST, ACK, DUMP, CREATE = 0x1, 0x4, 0x300, 0x400
NESTED = 0x8000
_NETLINK_NETFILTER = 12
_ERROR, _DONE = 2, 3
_HEADER = struct.Struct("=IHHII")
_ATTRIBUTE = struct.Struct("=HH")
_GET_TABLE, _TABLE_NAME, _TABLE_HANDLE = 10 << 8 | 1, 1, 4
_FAMILIES = {"inet": 1, "bridge": 7}
RECEIVE_BYTES = 1 << 16


def connect() -> socket.socket:
    """Returns a socket to netfilter. Raises ``OSError``."""
    link = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    link.settimeout(5.0)
    return link


def message(type: int, flags: int, family: int, body: bytes, resource: int = 0) -> bytes:
    """Returns a request. ``body`` is a sequence of attributes."""
    payload = struct.pack("!BBH", family, 0, resource) + body
    return _HEADER.pack(_HEADER.size + len(payload), type, REQUEST | flags, 0, 0) + payload


def attribute(type: int, value: bytes) -> bytes:
    """Returns an attribute with its padding."""
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), type) + value + bytes(-len(value) % 4)


def attributes(data: bytes) -> dict[int, bytes]:
    """Returns the values of a sequence of attributes, by type."""
    found, offset = {}, 0
    while offset + _ATTRIBUTE.size <= len(data):
        length, type = _ATTRIBUTE.unpack_from(data, offset)
        found[type & 0x3FFF] = data[offset + _ATTRIBUTE.size : offset + length]
        offset += max(_ATTRIBUTE.size, (length + 3) & ~3)
    return found


def messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the type and the payload of each message in a datagram."""
    offset = 0
    while offset + _HEADER.size <= len(data):
        length, type, *_ = _HEADER.unpack_from(data, offset)
        yield type, data[offset + _HEADER.size : offset + length]
        offset += max(_HEADER.size, (length + 3) & ~3)


def ask(link: socket.socket, request: bytes) -> Iterator[tuple[int, dict[int, bytes]]]:
    """Yields the family and the attributes of each answer to a dump, or to a request with ``ACK``.

    Raises ``OSError`` with the kernel's error.
    """
    link.send(request)
    while True:
        for type, payload in messages(link.recv(RECEIVE_BYTES)):
            if type not in (_ERROR, _DONE):
                yield payload[0], attributes(payload[4:])
            elif code := -struct.unpack_from("=i", payload)[0]:
                raise OSError(code, os.strerror(code))
            else:
                return


def table_handle(family: str, name: str) -> int | None:
    """Returns the number of a table of nftables, or None if it does not exist. Raises ``OSError``."""
    request = message(_GET_TABLE, ACK, _FAMILIES[family], attribute(_TABLE_NAME, name.encode() + b"\0"))
    with connect() as link:
        try:
            ((_, table),) = ask(link, request)
        except OSError as error:
            if error.errno == errno.ENOENT:
                return None
            raise
    return int.from_bytes(table[_TABLE_HANDLE])
