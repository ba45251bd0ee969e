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

from kvorum.host_network.kernel import DEADLINE_S, Link, read
from kvorum.host_network.rollback import Reachability
from kvorum.store import Store

PORT = 8006
PROBE_TIMEOUT_S = 1.5
_ECHO = {4: (8, 0), 6: (128, 129)}
"""Maps each IP version to the ICMP types of echo request and echo reply (RFC 792, RFC 4443)."""
_ARP = 0x0806
_ARP_HEADER = struct.pack("!HHBB", 1, 0x0800, 6, 4)
"""The start of an ARP packet for Ethernet and IPv4. The operation follows: 1 is a request, 2 a reply."""


async def probe_reachability(store: Store, port: int = PORT) -> Reachability:
    """Returns which nodes and gateways answer now.

    All probes run in parallel, and each waits up to ``PROBE_TIMEOUT_S``.
    """
    membership = store.membership
    other_nodes = {member.name: member.address for member in membership.members if member.name != store.node}
    try:
        async with asyncio.timeout(DEADLINE_S):
            links = await asyncio.to_thread(read)
    except OSError:  # includes the timeout
        links = []
    gateways = gateways_of(links)
    nodes, pings, arps, pings6 = await asyncio.gather(
        asyncio.gather(*(_answers_tcp(address, port) for address in other_nodes.values())),
        asyncio.gather(*(_answers_ping(gateway) for gateway in gateways if ":" not in gateway)),
        asyncio.gather(*(_answers_arp(link, g) for link in links for g in link.gateways if ":" not in g)),
        asyncio.gather(*(_answers_ping(gateway) for gateway in gateways if ":" in gateway)),
    )
    return Reachability(
        nodes=frozenset(name for name, answered in zip(other_nodes, nodes, strict=True) if answered),
        quorate=membership.cluster is not None and membership.quorate,
        gateway=any(pings),
        gateway_arp=any(arps),
        gateway6=any(pings6),
        addresses=addresses_of(links),
    )


def addresses_of(links: Iterable[Link]) -> frozenset[str]:
    """Returns the addresses for ``Reachability``. An address on a bridge's port is of no use."""
    return frozenset(
        str(address.interface if address.interface.version == 4 else network)
        for link in links
        if link.up and not link.loopback and link.master is None
        for address in link.addresses
        if not (network := address.interface.network).is_link_local and not address.deprecated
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


async def _answers_arp(link: Link, address: str) -> bool:
    """Returns whether an IPv4 address answers an ARP request (RFC 826) on an interface. Requires root."""
    sender = next((own.interface.ip for own in link.addresses if own.interface.version == 4), None)
    if sender is None or not link.mac:
        return False
    target = socket.inet_aton(address)
    request = _ARP_HEADER + b"\0\1" + bytes.fromhex(link.mac.replace(":", "")) + sender.packed + bytes(6)
    try:
        with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as sock:
            sock.setblocking(False)
            sock.bind((link.name, _ARP))
            sock.sendto(request + target, (link.name, _ARP, 0, 0, b"\xff" * 6))
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                while True:
                    packet = await asyncio.get_running_loop().sock_recv(sock, 2048)
                    if packet.startswith(_ARP_HEADER + b"\0\2") and packet[14:18] == target:
                        return True
    except (OSError, TimeoutError):
        return False


def _echo_request(icmp_type: int, echo_id: int) -> bytes:
    """Returns an echo request with its checksum (RFC 1071). For IPv6, the kernel adds the checksum."""
    header = struct.pack("!BBHHH", icmp_type, 0, 0, echo_id, 1)
    total = sum(struct.unpack("!4H", header))
    total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!BBHHH", icmp_type, 0, ~total & 0xFFFF, echo_id, 1)
