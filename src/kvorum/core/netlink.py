"""Talks to the kernel by netlink(7). The calls block, and raise ``OSError`` with the kernel's error::

    for payload in netlink.request(netlink.ROUTE, GET_LINK, bytes(16), netlink.DUMP):
        name = netlink.attributes(payload[16:])[NAME]

A payload begins with a header of its protocol. Attributes stay bytes unless a caller looks into them. That
keeps the copy of thousands of connections within a migration's pause.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import struct
import sys
from collections.abc import AsyncIterator, Iterable, Iterator

from kvorum.core import clock

ROUTE, NETFILTER, DEVICE_EVENTS, GENERIC = 0, 12, 15, 16
ACK, EXCLUSIVE, DUMP, CREATE = 0x4, 0x200, 0x300, 0x400
NESTED = 0x8000
RECEIVE_BYTES = 1 << 16
_REQUEST, _DUMP_INTERRUPTED = 0x1, 0x10
_ERROR, _DONE = 2, 3
_HEADER, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=HH")
_DEADLINE_S = 10.0
_DUMP_TRIES = 100


class _ListChanged(OSError):
    """A dump may lack entries, because the kernel's list has changed meanwhile."""


def connect(protocol: int, groups: int = 0) -> socket.socket:
    """Returns a socket to the kernel, which also gets the events of the multicast ``groups``."""
    with contextlib.ExitStack() as on_error:
        link = on_error.enter_context(socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol))
        link.settimeout(_DEADLINE_S)
        link.bind((0, groups))
        on_error.pop_all()
    return link


async def events(protocol: int, groups: int) -> AsyncIterator[None]:
    """Yields for each event of the multicast ``groups``, without blocking."""
    with connect(protocol, groups) as link:
        link.setblocking(False)
        while True:
            try:
                await asyncio.get_running_loop().sock_recv(link, 1)
            except OSError as error:
                if error.errno != errno.ENOBUFS:  # more events than the socket holds
                    raise
            yield
            await clock.pass_turn()  # ``sock_recv`` does not wait during a flood


def ask(link: socket.socket, type: int, payload: bytes, flags: int = ACK) -> Iterator[bytes]:
    """Yields the payload of each answer to a request with ``DUMP`` or ``ACK``."""
    link.send(_request(type, flags, payload))
    while True:
        for kind, answer in messages(link.recv(RECEIVE_BYTES)):
            if kind not in (_ERROR, _DONE):
                yield answer
            else:
                _check(answer)
                return


def tell(link: socket.socket, requests: Iterable[tuple[int, int, bytes]]) -> None:
    """Send requests without ``ACK`` in one datagram, each as its type, its flags and its payload.

    The kernel carries them out during the call, and answers only with errors.
    """
    link.setblocking(False)
    link.send(b"".join(_request(*each) for each in requests))
    answers = list[tuple[int, bytes]]()
    with contextlib.suppress(BlockingIOError):
        while datagram := link.recv(RECEIVE_BYTES):  # all of them, so that none is left for the next call
            answers += messages(datagram)
    for _, answer in answers:
        _check(answer)


def _request(type: int, flags: int, payload: bytes) -> bytes:
    return _HEADER.pack(_HEADER.size + len(payload), type, _REQUEST | flags, 0, 0) + payload


def _check(answer: bytes) -> None:
    if code := -struct.unpack_from("=i", answer)[0]:
        raise OSError(code, os.strerror(code))


def request(protocol: int, type: int, payload: bytes, flags: int = ACK) -> list[bytes]:
    """Like ``ask``, on a socket of its own. A dump is repeated if its list has changed meanwhile."""
    for _ in range(_DUMP_TRIES):
        with contextlib.suppress(_ListChanged), connect(protocol) as link:
            return list(ask(link, type, payload, flags))
    raise OSError(errno.EBUSY, "the kernel's list keeps changing")


def messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the type and the payload of each message in a datagram."""
    offset = 0
    while offset + _HEADER.size <= len(data):
        length, type, flags, *_ = _HEADER.unpack_from(data, offset)
        if flags & _DUMP_INTERRUPTED:
            raise _ListChanged(errno.EBUSY, "the kernel's list has changed")
        yield type, data[offset + _HEADER.size : offset + length]
        offset += max(_HEADER.size, (length + 3) & ~3)


def netfilter_header(family: int = 0, resource: int = 0) -> bytes:
    """Returns the four bytes that precede the attributes of each message to netfilter."""
    return struct.pack("!BBH", family, 0, resource)


def attribute(type: int, value: bytes | str | int) -> bytes:
    """Returns an attribute with its padding. A number takes 32 bits, in the host's byte order."""
    if not isinstance(value, bytes):
        value = os.fsencode(value) + b"\0" if isinstance(value, str) else struct.pack("=I", value)
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), type) + value + bytes(-len(value) % 4)


def each_attribute(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the type and the value of each attribute in a sequence."""
    offset = 0
    while offset + _ATTRIBUTE.size <= len(data):
        length, type = _ATTRIBUTE.unpack_from(data, offset)
        yield type & 0x3FFF, data[offset + _ATTRIBUTE.size : offset + length]
        offset += max(_ATTRIBUTE.size, (length + 3) & ~3)


def attributes(data: bytes) -> dict[int, bytes]:
    """Returns the values of a sequence of attributes, by type."""
    return dict(each_attribute(data))


def number(value: bytes | None) -> int:
    """Returns a value in the host's byte order, or 0 for a missing one."""
    return int.from_bytes(value or b"", sys.byteorder)
