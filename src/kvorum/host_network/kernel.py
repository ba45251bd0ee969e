"""Reads this node's bridges and other network interfaces from the kernel, for ``/nodes/{node}/network``.

This module uses netlink (rtnetlink(7)) and never changes an interface.
"""

from __future__ import annotations

import ipaddress
import re
import socket
import struct
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import dataclass, field, replace

from kvorum.core import netlink
from kvorum.core.netlink import attributes
from kvorum.core.own_interfaces import ISOLATING_GROUP, MOVING_LABEL, VNET_GROUP
from kvorum.host_network import rtnetlink
from kvorum.host_network.rtnetlink import LINK

Row = dict[str, object]

DEADLINE_S = 30.0
"""The time limit for ``read``. A rollback on a busy node depends on it."""
LOCAL_BRIDGES = frozenset({"bridge", "OVSBridge"})
ALL_BRIDGES = LOCAL_BRIDGES | {"vnet"}

_GUEST_INTERFACE = re.compile(r"(tap|veth|fwbr|fwpr|fwln)\d++[ip]?\d*+o?\d*")
_LOOPBACK, _UP, _CARRIER = 0x8, 0x1, 0x10000  # IFF_LOOPBACK, IFF_UP, IFF_LOWER_UP: netdevice(7)
_ETHERNET = 1  # ARPHRD_ETHER: linux/if_arp.h
_MAIN_TABLE, _LOCAL_TABLE = 254, 255  # RT_TABLE_*: rtnetlink(7)
_VLAN_RANGES = 0x4  # RTEXT_FILTER_BRVLAN_COMPRESSED: linux/rtnetlink.h
_PERMANENT = 0x80  # IFA_F_PERMANENT: rtnetlink(7). A router's address lacks it even if it never expires.
_TEMPORARY = 0x1  # IFA_F_TEMPORARY. For IPv4, the bit has another meaning.
_GET_LINK, _GET_ADDRESS, _GET_ROUTE, _GET_NEIGHBOUR = 18, 22, 26, 30
_EXTENSIONS, _VLAN_FILTERING, _BOND_MODE = 29, 7, 1  # IFLA_*: linux/if_link.h
_PEER, _LOCAL, _LIFETIMES = 1, 2, 6  # IFA_*: linux/if_addr.h
_DESTINATION, _INTERFACE, _GATEWAY = 1, 4, 5  # RTA_*: linux/rtnetlink.h
_NEIGHBOUR_IP, _NEIGHBOUR_MAC = 1, 2  # NDA_*: linux/neighbour.h
_ADDRESS, _ROUTE, _NEIGHBOUR = struct.Struct("=BBBxI"), struct.Struct("=BB2xB7x"), struct.Struct("=B11x")
_IP = (socket.AF_INET, socket.AF_INET6)
_TYPES = {"bridge": "bridge", "bond": "bond", "vlan": "vlan"}
_BOND_MODES = (
    "balance-rr",
    "active-backup",
    "balance-xor",
    "broadcast",
    "802.3ad",
    "balance-tlb",
    "balance-alb",
)


@dataclass(frozen=True, slots=True)
class Address:
    """An address of an interface, with the length of its prefix."""

    interface: ipaddress.IPv4Interface | ipaddress.IPv6Interface
    permanent: bool = True
    """Whether the address is permanent: configured statically, not assigned by DHCP or a router."""
    deprecated: bool = False
    """Whether the address is about to expire, so that new connections don't use it."""
    temporary: bool = False
    """Whether this is one of IPv6's changing addresses for privacy (RFC 8981)."""


@dataclass(frozen=True, slots=True)
class Link:
    """A network interface as the kernel reports it."""

    index: int
    name: str
    kind: str = ""
    """The kernel's link type, such as bridge, bond, vlan, tun or veth. Empty for a physical device."""
    up: bool = True
    loopback: bool = False
    mtu: int = 1500
    master: int | None = None
    parent: int | None = None
    vlan: int | None = None
    vlan_aware: bool = False
    bond_mode: int = 0
    addresses: tuple[Address, ...] = ()
    gateways: tuple[str, ...] = field(default=())
    mac: str = ""
    """The MAC address. Empty if the interface is not of the type Ethernet."""
    untagged: int | None = None
    """The untagged VLAN of a port of a VLAN-aware bridge. ``None`` for any other interface."""
    tagged: tuple[tuple[int, int], ...] = ()
    """The tagged VLANs of such a port, as ranges of the form ``(first, last)``."""
    carrier: bool = field(default=True, compare=False)
    """Whether the interface is up and has a signal, as a card has with a cable to a running switch."""
    group: int = 0
    tunnel: tuple[int, int, str] | None = None
    """A VXLAN's identifier, its UDP port, and its local address or ""."""
    moving: tuple[str, ...] = ()
    """The addresses that the node has only as a network's gateway. They are not among ``addresses``."""

    @property
    def is_vnet(self) -> bool:
        """Whether this is the bridge of a guests' network, or its link to the other nodes."""
        return self.group in (VNET_GROUP, ISOLATING_GROUP)

    @property
    def has_dynamic_ipv6(self) -> bool:
        """Whether the interface has an IPv6 address from a router or a DHCP server."""
        return any(own.interface.version == 6 and not own.permanent for own in self.addresses)


def read() -> list[Link]:
    """Returns the interfaces of this network namespace. Blocks for a few milliseconds. Raises ``OSError``."""
    addresses: dict[int, list[Address]] = {}
    moving: dict[int, list[str]] = {}
    for (family, prefix, flags, index), values in _dump(_GET_ADDRESS, _ADDRESS):
        if values.get(rtnetlink.LABEL, b"").rstrip(b"\0") == MOVING_LABEL.encode():
            moving.setdefault(index, []).append(socket.inet_ntoa(values[_LOCAL]))
        elif family in _IP:
            addresses.setdefault(index, []).append(_address(prefix, flags, values))
    gateways: dict[int, list[str]] = {}
    for (family, prefix, table), values in _dump(_GET_ROUTE, _ROUTE):
        if family in _IP and not prefix and table == _MAIN_TABLE and _GATEWAY in values:
            index = netlink.number(values.get(_INTERFACE))
            gateways.setdefault(index, []).append(socket.inet_ntop(family, values[_GATEWAY]))
    links = {}
    for (_, type, index, flags, _), values in _dump(_GET_LINK, LINK):
        links[index] = _link(index, type, flags, values, addresses.get(index, []), gateways.get(index, []))
    links |= {n: replace(links[n], moving=tuple(found)) for n, found in moving.items() if n in links}
    if aware := {link.index for link in links.values() if link.vlan_aware}:
        ranges = netlink.attribute(_EXTENSIONS, _VLAN_RANGES)
        for (_, _, index, _, _), values in _dump(_GET_LINK, LINK, socket.AF_BRIDGE, ranges):
            if index in links and links[index].master in aware:
                links[index] = _with_vlans(links[index], values.get(rtnetlink.FAMILY_DATA, b""))
    return list(links.values())


def ipv4_routes() -> Iterator[tuple[ipaddress.IPv4Network, int]]:
    """Yields the destination of each route in any table, and its interface's index or 0. Blocks."""
    for (family, prefix, table), values in _dump(_GET_ROUTE, _ROUTE, socket.AF_INET):
        if family == socket.AF_INET and table != _LOCAL_TABLE:
            destination = ipaddress.IPv4Network((values.get(_DESTINATION, bytes(4)), prefix))
            yield destination, netlink.number(values.get(_INTERFACE))


def tunnel_peers() -> dict[int, set[str]]:
    """Returns the addresses to which each VXLAN floods, by its index. Blocks, and raises ``OSError``."""
    found: dict[int, set[str]] = {}
    for (_, index, *_), values in _dump(_GET_NEIGHBOUR, rtnetlink.NEIGHBOUR, socket.AF_BRIDGE):
        if values.get(_NEIGHBOUR_MAC) == bytes(6) and _NEIGHBOUR_IP in values:
            found.setdefault(index, set()).add(str(ipaddress.ip_address(values[_NEIGHBOUR_IP])))
    return found


def ipv6_neighbours() -> Iterator[tuple[str, str]]:
    """Yields the IPv6 address and the MAC address of each known neighbour. Blocks, and raises ``OSError``."""
    for (family,), values in _dump(_GET_NEIGHBOUR, _NEIGHBOUR, socket.AF_INET6):
        if mac := values.get(_NEIGHBOUR_MAC):
            yield socket.inet_ntop(family, values[_NEIGHBOUR_IP]), mac.hex(":")


def is_guest_interface(name: str) -> bool:
    """Returns whether an interface belongs to a guest, as ``tap100i0`` does."""
    return _GUEST_INTERFACE.fullmatch(name) is not None


def rows(links: Iterable[Link]) -> list[Row]:
    """Returns a row for each interface except the loopback and those for guests, sorted by name."""
    links_by_index = {link.index: link for link in links}
    host_links = [
        link
        for link in links_by_index.values()
        if not (link.loopback or link.is_vnet or is_guest_interface(link.name))
    ]
    return [
        _row(link, number, host_links, links_by_index)
        for number, link in enumerate(sorted(host_links, key=lambda host_link: host_link.name), 1)
    ]


def matches_type(row: Row, type: str | None) -> bool:
    """Returns whether a row has the requested type, which may be a group such as ``any_bridge``."""
    if type in (None, "include_sdn"):
        return True
    if type in ("any_bridge", "any_local_bridge"):
        return row["type"] in (ALL_BRIDGES if type == "any_bridge" else LOCAL_BRIDGES)
    return row["type"] == type


def _row(link: Link, number: int, host_links: list[Link], all_links: dict[int, Link]) -> Row:
    row: Row = {
        "iface": link.name,
        "type": _type(link),
        "active": link.up,
        "exists": True,
        "priority": number,
        "families": ["inet"],
        **_addresses(link),
    }
    ports = " ".join(sorted(port.name for port in host_links if port.master == link.index))
    if link.kind == "bridge":
        row |= {"bridge_ports": ports} | ({"bridge_vlan_aware": True} if link.vlan_aware else {})
    elif link.kind == "bond":
        row["slaves"] = ports
        if link.bond_mode < len(_BOND_MODES):
            row["bond_mode"] = _BOND_MODES[link.bond_mode]
    elif link.kind == "vlan" and link.vlan is not None:
        row["vlan-id"] = str(link.vlan)
        if link.parent in all_links:
            row["vlan-raw-device"] = all_links[link.parent].name
    return row


def _addresses(link: Link) -> Row:
    row: Row = {"method": "manual", "method6": "manual"}
    for suffix, version, dynamic_method in (("", 4, "dhcp"), ("6", 6, "auto")):
        addresses = [
            a for a in link.addresses if a.interface.version == version and not a.interface.is_link_local
        ]
        if addresses:
            first = addresses[0]
            row |= {
                f"method{suffix}": "static" if first.permanent else dynamic_method,
                f"address{suffix}": str(first.interface.ip),
                f"netmask{suffix}": str(first.interface.network.prefixlen),
                f"cidr{suffix}": str(first.interface),
            }
            if suffix:
                row["families"] = ["inet", "inet6"]
        for gateway in link.gateways:
            if ipaddress.ip_address(gateway).version == version:
                row.setdefault(f"gateway{suffix}", gateway)
    return row


def _type(link: Link) -> str:
    return _TYPES.get(link.kind, "unknown" if link.kind in ("tun", "ipip", "sit", "wireguard") else "eth")


def _dump(
    type: int, header: struct.Struct, family: int = 0, options: bytes = b""
) -> Iterator[tuple[tuple[int, ...], dict[int, bytes]]]:
    """Yields the header's fields and the attributes of each entry in one of the kernel's lists."""
    request = bytes([family]).ljust(header.size, b"\0") + options
    for entry in netlink.request(netlink.ROUTE, type, request, netlink.DUMP):
        yield header.unpack_from(entry), attributes(entry[header.size :])


def _address(prefix: int, flags: int, values: dict[int, bytes]) -> Address:
    interface = ipaddress.ip_interface((values.get(_LOCAL) or values[_PEER], prefix))
    return Address(
        interface,
        temporary=interface.version == 6 and bool(flags & _TEMPORARY),
        permanent=bool(flags & _PERMANENT),
        deprecated=values.get(_LIFETIMES, b"").startswith(bytes(4)),  # the preferred lifetime comes first
    )


def _link(
    index: int, type: int, flags: int, values: dict[int, bytes], addresses: list[Address], gateways: list[str]
) -> Link:
    information = attributes(values.get(rtnetlink.LINK_INFO, b""))
    kind = information.get(rtnetlink.KIND, b"").rstrip(b"\0").decode()
    details = attributes(information.get(rtnetlink.DATA, b""))
    return Link(
        index=index,
        name=values[rtnetlink.NAME].rstrip(b"\0").decode(errors="replace"),
        kind=kind,
        up=bool(flags & _UP),
        loopback=bool(flags & _LOOPBACK),
        carrier=bool(flags & _CARRIER),
        mtu=netlink.number(values.get(rtnetlink.MTU)),
        master=netlink.number(values.get(rtnetlink.MASTER)) or None,
        parent=netlink.number(values.get(rtnetlink.PARENT)) or None,
        vlan=netlink.number(details.get(rtnetlink.VLAN_ID)) if kind == "vlan" else None,
        vlan_aware=kind == "bridge" and bool(netlink.number(details.get(_VLAN_FILTERING))),
        bond_mode=netlink.number(details.get(_BOND_MODE)) if kind == "bond" else 0,
        addresses=tuple(addresses),
        gateways=tuple(gateways),
        mac=values.get(rtnetlink.MAC, b"").hex(":") if type == _ETHERNET else "",
        group=netlink.number(values.get(rtnetlink.GROUP)),
        tunnel=_tunnel(details) if kind == "vxlan" else None,
    )


def _tunnel(details: dict[int, bytes]) -> tuple[int, int, str]:
    local = details.get(rtnetlink.VXLAN_LOCAL[4]) or details.get(rtnetlink.VXLAN_LOCAL[6])
    port = int.from_bytes(details.get(rtnetlink.VXLAN_PORT, b""))
    return (
        netlink.number(details.get(rtnetlink.VXLAN_ID)),
        port,
        str(ipaddress.ip_address(local)) if local else "",
    )


def _with_vlans(port: Link, details: bytes) -> Link:
    untagged = None
    tagged: list[tuple[int, int]] = []
    entries = (value for type, value in netlink.each_attribute(details) if type == rtnetlink.VLAN_INFO)
    for flags, vlan in struct.iter_unpack("=HH", b"".join(entries)):
        if flags & rtnetlink.PVID:
            untagged = vlan
        else:
            tagged.append((tagged.pop()[0] if flags & rtnetlink.RANGE_END else vlan, vlan))
    if untagged is None and not tagged:
        return port  # the driver of a card with a switch of its own adds a second message, without VLANs
    return replace(port, untagged=untagged, tagged=tuple(tagged))


def changes() -> AsyncIterator[None]:
    """Yields whenever an interface or its IPv4 addresses change. This is a reconciler's source."""
    return netlink.events(netlink.ROUTE, 0x11)  # RTMGRP_LINK, RTMGRP_IPV4_IFADDR: rtnetlink(7)
