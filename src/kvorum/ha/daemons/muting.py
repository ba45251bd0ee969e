"""Keeps the packets of paused guests on this node, with two tables of nftables.

    muting = Muting(descriptors)
    muting.set(cards=["veth100i"], ports=[2049])
    muting.set(cards=[], ports=[])                # ends the mute

A frozen container still answers ARP and accepts connections, and the kernel repeats a frozen guest's writes
to a file server. So this module drops the frames from containers' cards, and all TCP to storages' ports.

The tables have the flag ``owner``. No other program can change them, and ``nft flush ruleset`` skips them.
They end with their netlink socket, so systemd holds that open while pve-ha-lrm restarts. nft(8) would end,
and take the socket with it, so this module sends the messages itself (linux/netfilter/nf_tables.h).

The ports' table also has the flag ``persist`` (Linux 6.9), and outlasts the socket. A forced reboot closes
that, and then writes the kernel's cache out while the network is still up.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Collection, Iterator, Mapping

from kvorum.core import netlink
from kvorum.core.netlink import attribute
from kvorum.core.systemd.descriptors import DescriptorStore

TABLE = "kvorum-pause"
"""The name of both tables, and of their socket in systemd's descriptor store."""
_CHAIN = "mute"
_INET, _BRIDGE = 1, 7
_BRIDGE_PREROUTING, _INET_OUTPUT = 0, 3
_FIRST = -1000
"""The chains' priority. It comes before the connection tracking and every firewall."""

_NFTABLES = 10
_NEW_TABLE, _DELETE_TABLE, _NEW_CHAIN, _NEW_RULE = (_NFTABLES << 8 | each for each in (0, 2, 3, 6))
_BATCH_BEGIN, _BATCH_END = 16, 17
_OWNER, _PERSIST = 2, 4
_INPUT_NAME, _PROTOCOL = 6, 16
"""Keys of the expression ``meta``."""
_TRANSPORT_HEADER, _REGISTER, _VERDICT_REGISTER, _DROP = 2, 1, 0, 0
_SEND_BYTES = 8 << 20
_SO_SNDBUFFORCE = 32

_Message = tuple[int, int, bytes]
"""A message's type, its flags and its payload."""


def watchdogs_among(inherited: Mapping[str, int]) -> dict[str, int]:
    """Returns the descriptors that pve-ha-lrm has inherited, without the mute's socket."""
    return {name: descriptor for name, descriptor in inherited.items() if name != TABLE}


class Muting:
    """This node's mute. The methods raise ``OSError``."""

    def __init__(self, descriptors: DescriptorStore) -> None:
        self._descriptors = descriptors
        self._descriptor = descriptors.inherited.get(TABLE)
        """The socket that owns the tables."""

    @property
    def is_on(self) -> bool:
        """Whether the tables exist."""
        return self._descriptor is not None

    def set(self, cards: Collection[str], ports: Collection[int]) -> None:
        """Replace the rules in one transaction. ``cards`` are the beginnings of interfaces' names."""
        messages = list(_tables(cards, ports))
        if self._descriptor is not None:
            with socket.socket(fileno=os.dup(self._descriptor)) as link:
                _transact(link, messages)
            if not (cards or ports):
                os.close(self._descriptor)
                self._descriptor = None
                self._descriptors.forget(TABLE)
        elif cards or ports:
            with netlink.connect(netlink.NETFILTER) as link:
                _transact(link, messages)
                self._descriptors.keep(TABLE, link.fileno())
                self._descriptor = link.detach()

    def obstacle(self) -> str:
        """Returns why this node can't mute, or "". This loads the kernel's modules, and changes no rule."""
        if not self._descriptors.works:
            return "systemd keeps no files for pve-ha-lrm"
        try:
            if not self.is_on:
                with netlink.connect(netlink.NETFILTER) as link:
                    _transact(link, list(_tables(["veth0i"], [0])), commits=False)
        except OSError as error:
            return f"nftables does not work ({error.strerror})"
        return ""


def _tables(cards: Collection[str], ports: Collection[int]) -> Iterator[_Message]:
    from_cards = [_meta(_INPUT_NAME) + _equals(card.encode()) for card in cards]
    is_tcp = _meta(_PROTOCOL) + _equals(bytes([socket.IPPROTO_TCP]))
    to_ports = [is_tcp + _destination_port() + _equals(port.to_bytes(2)) for port in ports]
    yield from _table(_BRIDGE, _BRIDGE_PREROUTING, from_cards)
    yield from _table(_INET, _INET_OUTPUT, to_ports)


def _table(family: int, hook: int, matches: Collection[bytes]) -> Iterator[_Message]:
    """Yields the messages that replace a table with one that drops the ``matches``, or with none."""
    named = netlink.netfilter_header(family) + attribute(1, TABLE)
    create = (
        _NEW_TABLE,
        netlink.CREATE,
        named + _number(2, _OWNER | _PERSIST if family == _INET else _OWNER),
    )
    yield create  # a missing table can't be deleted
    yield _DELETE_TABLE, 0, named
    if not matches:
        return
    yield create
    base = _nested(4, _number(1, hook), _number(2, _FIRST)) + attribute(7, "filter")
    yield _NEW_CHAIN, netlink.CREATE, named + attribute(3, _CHAIN) + base
    for match in matches:
        yield _NEW_RULE, netlink.CREATE, named + attribute(2, _CHAIN) + _nested(4, match, _drop())


def _transact(link: socket.socket, messages: list[_Message], *, commits: bool = True) -> None:
    """Send one batch. Without its closing message, the kernel checks the batch, and then discards it."""
    marker = netlink.netfilter_header(0, _NFTABLES)
    batch = [(_BATCH_BEGIN, 0, marker), *messages, *[(_BATCH_END, 0, marker)] * commits]
    link.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _SEND_BYTES)  # a batch must be one datagram
    netlink.tell(link, batch)


def _number(type: int, value: int) -> bytes:
    return attribute(type, struct.pack("!i", value))


def _nested(type: int, *parts: bytes) -> bytes:
    return attribute(type | netlink.NESTED, b"".join(parts))


def _expression(name: str, *data: bytes) -> bytes:
    return _nested(1, attribute(1, name), _nested(2, *data))


def _meta(key: int) -> bytes:
    return _expression("meta", _number(1, _REGISTER), _number(2, key))


def _destination_port() -> bytes:
    offset, length = _number(3, 2), _number(4, 2)
    return _expression("payload", _number(1, _REGISTER), _number(2, _TRANSPORT_HEADER), offset, length)


def _equals(beginning: bytes) -> bytes:
    return _expression("cmp", _number(1, _REGISTER), _number(2, 0), _nested(3, attribute(1, beginning)))


def _drop() -> bytes:
    return _expression("immediate", _number(1, _VERDICT_REGISTER), _nested(2, _nested(2, _number(1, _DROP))))
