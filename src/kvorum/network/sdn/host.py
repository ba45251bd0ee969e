"""Reads what the networks need to know about a node's own system. The functions block."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Interface
from pathlib import Path

import msgspec

from kvorum.core.resolver import Resolver
from kvorum.core.small_files import text_in
from kvorum.guests.model.node_dns import RESOLV_CONF, node_dns
from kvorum.host_network import kernel
from kvorum.host_network.vnets.model import Networks
from kvorum.host_network.vnets.values import Address

DNSMASQ = Path("/usr/sbin/dnsmasq")
_LISTENING = {"tcp": "0A", "udp": "07"}
"""The state of a server's socket in /proc/net (proc_net(5))."""


class Interface(msgspec.Struct, frozen=True):
    """One of the node's own interfaces."""

    name: str
    mtu: int = 1500
    is_bridge: bool = False
    addresses: tuple[str, ...] = ()
    """With their prefixes."""


class Host(msgspec.Struct, frozen=True):
    """A node's own network. Nodes send it to each other, so fields may only be added."""

    interfaces: tuple[Interface, ...] = ()
    destinations: dict[str, str] = {}
    """Maps each IPv4 range that the node needs to its description, such as ``a route on eth0``."""
    tunnel: str = ""
    """The node's address on Corosync's first link. Without a cluster, it is ``outside``."""
    outside: str = ""
    """Its IPv4 address on the interface with the default route, or else any."""
    has_way_out: bool = True
    has_dnsmasq: bool = True
    is_dns_taken: bool = False
    """Whether a program has port 53 on all addresses."""
    listeners: tuple[tuple[str, int], ...] = ()
    """The protocols and ports on which other machines reach the node's programs. Only a survey has them."""
    name_servers: tuple[str, ...] = ()
    """The IPv4 addresses of its name servers. Only a survey has them."""
    is_answered: bool = False
    """Whether a machine has the address that a survey has asked about."""

    def interface(self, name: str) -> Interface | None:
        return next((each for each in self.interfaces if each.name == name), None)

    def owner_of(self, address: Address) -> Interface | None:
        """Returns the interface that has an address."""
        return next((each for each, own in self.addresses() if own.ip == address), None)

    def neighbour_of(self, address: Address) -> Interface | None:
        """Returns the interface in whose network an address is."""
        return next((each for each, own in self.addresses() if address in own.network), None)

    def addresses(self) -> Iterator[tuple[Interface, IPv4Interface | ipaddress.IPv6Interface]]:
        return ((each, ipaddress.ip_interface(text)) for each in self.interfaces for text in each.addresses)


def read(links: Sequence[kernel.Link], tunnel: str) -> Host:
    """Returns this node's network, without what only a survey has. Raises ``OSError``."""
    own = {link.index: link for link in links if not (link.is_vnet or kernel.is_guest_interface(link.name))}
    interfaces = tuple(
        Interface(link.name, link.mtu, link.kind == "bridge", () if link.loopback else _addresses(link))
        for link in own.values()
    )
    destinations = {}
    for network, index in (routes := list(kernel.ipv4_routes())):
        # A VPN replaces the default route with two halves.
        if network.prefixlen > 1 and (index in own or not index):
            destinations[str(network)] = f"a route on {own[index].name}" if index else "a route"
    defaults = {index for network, index in routes if network.prefixlen <= 1}
    has_way_out = any(index not in own or own[index].carrier for index in defaults)
    ranked = sorted(
        (each for each in own.values() if not each.loopback), key=lambda each: each.index not in defaults
    )
    addresses = (text.partition("/")[0] for link in ranked for text in _addresses(link))
    outside = next(filter(is_ipv4, addresses), "")
    return Host(
        interfaces, destinations, tunnel or outside, outside, has_way_out, DNSMASQ.exists(), _is_dns_taken()
    )


def name_servers() -> tuple[str, ...]:
    """Returns ``Host.name_servers``."""
    return tuple(filter(is_ipv4, (*Resolver.parse(text_in(RESOLV_CONF)).servers, *node_dns().servers)))


def listeners(networks: Networks) -> tuple[tuple[str, int], ...]:
    """Returns ``Host.listeners``, without the networks' own dnsmasq."""
    found, gateways = set(), {each.gateway for vnet in networks.vnets.values() for each in vnet.served}
    for protocol, state in _LISTENING.items():
        lines = (
            line
            for suffix in ("", "6")
            for line in text_in(Path(f"/proc/net/{protocol}{suffix}")).splitlines()
        )
        for words in (words for words in map(str.split, lines) if words[3] == state):
            text, _, port = words[1].partition(":")
            packed = b"".join(bytes.fromhex(text[n : n + 8])[::-1] for n in range(0, len(text), 8))
            address = ipaddress.ip_address(packed)
            is_reached = address.is_unspecified or (address.version == 4 and not address.is_loopback)
            if is_reached and address not in gateways:
                found.add((protocol, int(port, 16)))
    return tuple(sorted(found))


def is_ipv4(text: str) -> bool:
    try:
        return ipaddress.ip_address(text).version == 4
    except ValueError:
        return False


def _addresses(link: kernel.Link) -> tuple[str, ...]:
    return tuple(str(each.interface) for each in link.addresses if not each.interface.is_link_local)


def _is_dns_taken() -> bool:
    """Tries the port on an address that only a listener on all addresses can have."""
    for type in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, type) as probe:
            try:
                probe.bind(("127.27.51.10", 53))
            except PermissionError:
                return False
            except OSError:
                return True
    return False
