"""Makes the kernel forget the connections whose NAT is out of date. This blocks, and raises ``OSError``.

NAT looks only at a connection's first packet. A steady UDP flow, such as a VPN's, would keep its old target
for ever. The numbers come from linux/netfilter/nfnetlink_conntrack.h.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Collection, Mapping
from ipaddress import IPv4Address, IPv4Network

from kvorum.core import netlink
from kvorum.core.netlink import NESTED, attribute, attributes
from kvorum.network.firewall.netfilter import ANSWERED, ORIGINAL, REPLY, STATUS, tracked

_DELETE = 1 << 8 | 2
_ADDRESSES, _PORTS = 1, 2
_SOURCE, _DESTINATION = 1, 2
_PROTOCOL, _SOURCE_PORT, _DESTINATION_PORT = 1, 2, 3
_REDIRECTED = 0x20
_PROTOCOLS = {socket.IPPROTO_TCP: "tcp", socket.IPPROTO_UDP: "udp"}

Targets = Mapping[tuple[str, int], tuple[IPv4Address, int] | None]
"""Maps a protocol and a port to where its connections go now. ``None`` stands for a removed forward."""


def forget_stale(targets: Targets, own: Collection[IPv4Address], ranges: Collection[IPv4Network]) -> None:
    """Remove the connections to the ``own`` addresses that lead elsewhere than their forward does.

    Also remove those that leave the ``ranges``, whose gateway has come or gone. Bridges may track them too.
    """
    for _, entry in list(tracked(socket.AF_INET)):
        original, reply = attributes(entry[ORIGINAL]), attributes(entry[REPLY])
        ports, status = attributes(original[_PORTS]), int.from_bytes(entry[STATUS])
        ends = attributes(original[_ADDRESSES])
        source, destination = IPv4Address(ends[_SOURCE]), IPv4Address(ends[_DESTINATION])
        key = (_PROTOCOLS.get(ports[_PROTOCOL][0], ""), int.from_bytes(ports.get(_DESTINATION_PORT, b"")))
        is_stale = any(source in each and destination not in each for each in ranges)
        if key in targets and destination in own and (status & _REDIRECTED or not status & ANSWERED):
            address = IPv4Address(attributes(reply[_ADDRESSES])[_SOURCE])
            is_stale |= (address, int.from_bytes(attributes(reply[_PORTS])[_SOURCE_PORT])) != targets[key]
        if is_stale:
            request = netlink.netfilter_header(socket.AF_INET) + attribute(ORIGINAL | NESTED, entry[ORIGINAL])
            with contextlib.suppress(FileNotFoundError):
                netlink.request(netlink.NETFILTER, _DELETE, request)
