"""Copies a guest's tracked connections to another node. The calls block, and raise ``OSError``.

Without its entry, a packet of an open connection would count as the first of a new one, in the wrong
direction. The numbers come from linux/netfilter/nfnetlink_conntrack.h.
"""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Iterable

import msgspec

from kvorum.core import netlink
from kvorum.core.netlink import NESTED, attribute, attributes
from kvorum.network.firewall.netfilter import ANSWERED, ORIGINAL, REPLY, STATUS, tracked
from kvorum.network.firewall.nft import connection_mark

MAX_CONNECTIONS = 20_000
"""The guest is paused during the copy, so further connections are left behind."""

_NEW = 1 << 8 | 0
_PROTOCOL, _TIMEOUT, _MARK, _MARK_MASK = 4, 7, 8, 21
_TCP, _TCP_STATE, _TCP_FLAGS = 1, 1, (4, 5)
_TIME_WAIT = 7
_SWAPS = {1: {1: 2, 2: 1, 3: 4, 4: 3}, 2: {2: 3, 3: 2}}
"""For a direction's addresses and its ports: the attributes of the source and the destination."""
_ASSURED, _CONFIRMED, _TRANSLATED = 0x04, 0x08, 0x30
_LIBERAL = 0x08
"""Accept any sequence number. The new node has not seen the handshake, which says how windows scale."""


class Connection(msgspec.Struct, frozen=True, array_like=True):
    """One entry. Nodes of different versions exchange it, so only append fields."""

    family: int
    original: bytes
    reply: bytes
    timeout_s: int
    mark: int
    tcp_state: int | None
    is_answered: bool = True
    """Only then may packets pass without a rule. A packet that the rules have dropped can have an entry."""


def of_guest(vmid: int) -> tuple[list[Connection], bool]:
    """Returns the open connections of a guest's filtered cards, and whether those are all."""
    found: dict[bytes, Connection] = {}
    for shift in (0, 16):
        mark = attribute(_MARK, _number(connection_mark(vmid) << shift))
        with contextlib.closing(
            tracked(0, mark + attribute(_MARK_MASK, _number(0xFFFF << shift)))
        ) as entries:
            for family, entry in entries:
                tcp = attributes(attributes(entry.get(_PROTOCOL, b"")).get(_TCP, b""))
                state = tcp[_TCP_STATE][0] if _TCP_STATE in tcp else None
                status = int.from_bytes(entry[STATUS])
                if (state or 0) >= _TIME_WAIT:
                    continue
                original, reply = entry[ORIGINAL], entry[REPLY]
                if (
                    status & _TRANSLATED
                ):  # NAT stays with the gateway, so the target sees only the guest's side
                    original, reply = (_turned(reply), reply) if shift else (original, _turned(original))
                if len(found) == MAX_CONNECTIONS:
                    return list(found.values()), False
                timeout_s, marks = int.from_bytes(entry.get(_TIMEOUT, b"")), int.from_bytes(entry[_MARK])
                found[original] = Connection(
                    family, original, reply, timeout_s, marks, state, bool(status & ANSWERED)
                )
    return list(found.values()), True


def insert(connections: Iterable[Connection]) -> int:
    """Enter connections, also over the entries from an earlier stay. Returns how many the kernel took."""
    count = 0
    with netlink.connect(netlink.NETFILTER) as link:
        for connection in connections:
            request = netlink.netfilter_header(connection.family) + _body(connection)
            with contextlib.suppress(OSError):
                list(netlink.ask(link, _NEW, request, netlink.CREATE | netlink.ACK))
                count += 1
    return count


def _turned(direction: bytes) -> bytes:
    """Returns the other direction of a connection without NAT."""
    parts = attributes(direction)
    return b"".join(
        attribute(
            part | NESTED, b"".join(attribute(swaps.get(k, k), v) for k, v in attributes(parts[part]).items())
        )
        for part, swaps in _SWAPS.items()
    )


def _body(connection: Connection) -> bytes:
    body = (
        attribute(ORIGINAL | NESTED, connection.original)
        + attribute(REPLY | NESTED, connection.reply)
        + attribute(STATUS, _number(_CONFIRMED | (ANSWERED | _ASSURED if connection.is_answered else 0)))
        + attribute(_TIMEOUT, _number(connection.timeout_s))
        + attribute(_MARK, _number(connection.mark))
    )
    if connection.tcp_state is None:
        return body
    tcp = attribute(_TCP_STATE, bytes([connection.tcp_state]))
    tcp += b"".join(attribute(direction, bytes([_LIBERAL, _LIBERAL])) for direction in _TCP_FLAGS)
    return body + attribute(_PROTOCOL | NESTED, attribute(_TCP | NESTED, tcp))


def _number(value: int) -> bytes:
    return struct.pack("!I", value)
