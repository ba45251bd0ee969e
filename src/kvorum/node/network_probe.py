"""Checks what this node can reach, by connecting to the other nodes and pinging the default gateways.

The connections go to each node's API port.
"""

from __future__ import annotations

import asyncio
import ipaddress
import os
import socket
import struct
from collections.abc import Iterable

from kvorum.node.network import Link, read
from kvorum.node.network_rollback import Reachability
from kvorum.store import Store

PORT = 8006
PROBE_TIMEOUT_S = 1.5
_ECHO = {4: (8, 0), 6: (128, 129)}
"""Maps each IP version to the ICMP types of echo request and echo reply (RFC 792, RFC 4443)."""


async def probe_reachability(store: Store, port: int = PORT) -> Reachability:
    """Returns which nodes and gateways answer now.

    All probes run in parallel, and each waits up to ``PROBE_TIMEOUT_S``.
    """
    membership = store.membership
    other_nodes = {member.name: member.address for member in membership.members if member.name != store.node}
    try:
        links = await asyncio.to_thread(read)
    except OSError:
        links = []
    gateways = gateways_of(links)
    answers = await asyncio.gather(
        *(_answers_tcp(address, port) for address in other_nodes.values()),
        *(_answers_ping(gateway) for gateway in gateways),
    )
    return Reachability(
        nodes=frozenset(name for name, answered in zip(other_nodes, answers, strict=False) if answered),
        quorate=membership.cluster is not None and membership.quorate,
        gateway=any(answers[len(other_nodes) :]),
    )


def gateways_of(links: Iterable[Link]) -> list[str]:
    """Returns the default gateways without duplicates.

    A link-local IPv6 address includes the name of its interface, as in ``fe80::1%eth0``.
    """
    return list(
        dict.fromkeys(
            f"{gateway}%{link.name}" if _needs_interface(gateway) else gateway
            for link in links
            for gateway in link.gateways
        )
    )


def _needs_interface(gateway: str) -> bool:
    address = ipaddress.ip_address(gateway)
    return address.version == 6 and address.is_link_local


async def _answers_tcp(address: str, port: int) -> bool:
    """Returns whether a machine answers at the address. A refused TCP connection counts as an answer."""
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            _, writer = await asyncio.open_connection(address, port)
    except ConnectionRefusedError:
        return True
    except (OSError, TimeoutError):
        return False
    writer.transport.abort()
    return True


async def _answers_ping(address: str) -> bool:
    """Returns whether an address answers a ping. This uses a raw socket, so it requires root."""
    version = ipaddress.ip_address(address).version
    request, reply = _ECHO[version]
    family = socket.AF_INET if version == 4 else socket.AF_INET6
    protocol = socket.IPPROTO_ICMP if version == 4 else socket.IPPROTO_ICMPV6
    echo_id = os.getpid() & 0xFFFF
    try:
        with socket.socket(family, socket.SOCK_RAW, protocol) as sock:
            sock.setblocking(False)
            target = socket.getaddrinfo(address, None, family)[0][4]
            sock.connect(target)
            sock.send(
                _echo_request(request, echo_id)
            )  # can't block, since a new socket's send buffer is empty
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                while True:
                    packet = await asyncio.get_running_loop().sock_recv(sock, 2048)
                    ip_header_length = (packet[0] & 15) * 4 if version == 4 else 0
                    icmp_header = packet[ip_header_length : ip_header_length + 8]
                    if (
                        len(icmp_header) == 8
                        and icmp_header[0] == reply
                        and icmp_header[4:6] == struct.pack("!H", echo_id)
                    ):
                        return True
    except (OSError, TimeoutError):
        return False


def _echo_request(icmp_type: int, echo_id: int) -> bytes:
    """Returns an echo request with its checksum (RFC 1071). For IPv6, the kernel adds the checksum."""
    header = struct.pack("!BBHHH", icmp_type, 0, 0, echo_id, 1)
    total = sum(struct.unpack("!4H", header))
    total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!BBHHH", icmp_type, 0, ~total & 0xFFFF, echo_id, 1)
