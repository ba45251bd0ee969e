"""Reads this node's bridges and other network interfaces from the kernel, for ``/nodes/{node}/network``.

This module uses netlink (rtnetlink(7)) and never changes an interface.
"""

from __future__ import annotations

import asyncio
import errno
import ipaddress
import os
import re
import socket
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field, replace

Row = dict[str, object]

DEADLINE_S = 30.0
"""The time limit for ``read``, whose first call imports pyroute2. A rollback on a busy node depends on it."""
LOCAL_BRIDGES = frozenset({"bridge", "OVSBridge"})
ALL_BRIDGES = LOCAL_BRIDGES | {"vnet"}

_GUEST_INTERFACE = re.compile(r"(tap|veth|fwbr|fwpr|fwln)\d+[ip]?\d*o?\d*")
_LOOPBACK, _UP, _CARRIER = 0x8, 0x1, 0x10000  # IFF_LOOPBACK, IFF_UP, IFF_LOWER_UP: netdevice(7)
_ETHERNET = 1  # ARPHRD_ETHER: linux/if_arp.h
_MAIN_TABLE = 254  # RT_TABLE_MAIN: rtnetlink(7)
_VLAN_RANGES = 0x4  # RTEXT_FILTER_BRVLAN_COMPRESSED: linux/rtnetlink.h
_PVID, _RANGE_END = 0x2, 0x10  # BRIDGE_VLAN_INFO_PVID, BRIDGE_VLAN_INFO_RANGE_END: linux/if_bridge.h
_PERMANENT = 0x80  # IFA_F_PERMANENT: rtnetlink(7). A router's address lacks it even if it never expires.
_FOREVER_S = 0xFFFFFFFF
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

    @property
    def has_dynamic_ipv6(self) -> bool:
        """Whether the interface has an IPv6 address from a router or a DHCP server."""
        return any(own.interface.version == 6 and not own.permanent for own in self.addresses)


def read() -> list[Link]:
    """Returns the interfaces of this network namespace. Blocks for a few milliseconds. Raises ``OSError``."""
    from pyroute2 import IPRoute  # type: ignore[import-untyped]  # no types; pveproxy does not need it
    from pyroute2.netlink.exceptions import NetlinkError  # type: ignore[import-untyped]

    try:
        with IPRoute() as route:
            addresses: dict[int, list[Address]] = {}
            for message in route.get_addr():
                addresses.setdefault(message["index"], []).append(_address(message))
            gateways: dict[int, list[str]] = {}
            # pyroute2's get_default_routes mixes all tables, and ends early on a node with many routes.
            for message in route.route("dump", table=_MAIN_TABLE, dst_len=0):
                gateway, link_index = message.get_attr("RTA_GATEWAY"), message.get_attr("RTA_OIF")
                if gateway and link_index:
                    gateways.setdefault(link_index, []).append(gateway)
            links = {
                m["index"]: _link(
                    m, tuple(addresses.get(m["index"], ())), tuple(gateways.get(m["index"], ()))
                )
                for m in route.get_links()
            }
            if aware := {link.index for link in links.values() if link.vlan_aware}:
                for message in route.link("dump", family=socket.AF_BRIDGE, ext_mask=_VLAN_RANGES):
                    port = links.get(message["index"])
                    if port and port.master in aware:
                        links[port.index] = _with_vlans(port, message)
            return list(links.values())
    except NetlinkError as error:
        raise OSError(error.code, os.strerror(error.code)) from error


def is_guest_interface(name: str) -> bool:
    """Returns whether an interface belongs to a guest, as ``tap100i0`` does."""
    return _GUEST_INTERFACE.fullmatch(name) is not None


def rows(links: Iterable[Link]) -> list[Row]:
    """Returns a row for each interface except the loopback and the guests' taps, sorted by name."""
    links_by_index = {link.index: link for link in links}
    host_links = [
        link for link in links_by_index.values() if not link.loopback and not is_guest_interface(link.name)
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
        "mtu": link.mtu,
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
        row["vlan-id"] = link.vlan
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
                f"netmask{suffix}": _prefix_length(first.interface),
                f"cidr{suffix}": str(first.interface),
            }
            if suffix:
                row["families"] = ["inet", "inet6"]
        for gateway in link.gateways:
            if ipaddress.ip_address(gateway).version == version:
                row.setdefault(f"gateway{suffix}", gateway)
    return row


def _prefix_length(interface: ipaddress.IPv4Interface | ipaddress.IPv6Interface) -> object:
    """Returns the length of the prefix: a string for IPv4 and a number for IPv6, as clients expect."""
    length = interface.network.prefixlen
    return str(length) if interface.version == 4 else length


def _type(link: Link) -> str:
    return _TYPES.get(link.kind, "unknown" if link.kind in ("tun", "ipip", "sit", "wireguard") else "eth")


def _address(message: object) -> Address:
    get = message.get_attr  # type: ignore[attr-defined]  # pyroute2's messages have no types
    text = get("IFA_LOCAL") or get("IFA_ADDRESS")
    lifetimes = get("IFA_CACHEINFO") or {}
    interface = ipaddress.ip_interface(f"{text}/{message['prefixlen']}")  # type: ignore[index]  # as above
    return Address(
        interface,
        permanent=bool(message["flags"] & _PERMANENT),  # type: ignore[index]  # as above
        deprecated=lifetimes.get("ifa_preferred", _FOREVER_S) == 0,
    )


def _link(message: object, addresses: tuple[Address, ...], gateways: tuple[str, ...]) -> Link:
    get = message.get_attr  # type: ignore[attr-defined]  # pyroute2's messages have no types
    header: dict[str, int] = message  # type: ignore[assignment]  # as above
    information = get("IFLA_LINKINFO")
    kind = information.get_attr("IFLA_INFO_KIND") if information else None
    data = information.get_attr("IFLA_INFO_DATA") if information else None
    detail = getattr(data, "get_attr", lambda name: None)
    return Link(
        index=header["index"],
        name=get("IFLA_IFNAME"),
        kind=kind or "",
        up=bool(header["flags"] & _UP),
        loopback=bool(header["flags"] & _LOOPBACK),
        carrier=bool(header["flags"] & _CARRIER),
        mtu=get("IFLA_MTU") or 0,
        master=get("IFLA_MASTER"),
        parent=get("IFLA_LINK"),
        vlan=detail("IFLA_VLAN_ID"),
        vlan_aware=bool(detail("IFLA_BR_VLAN_FILTERING")),
        bond_mode=detail("IFLA_BOND_MODE") or 0,
        addresses=addresses,
        gateways=gateways,
        mac=(get("IFLA_ADDRESS") or "") if header["ifi_type"] == _ETHERNET else "",
    )


def _with_vlans(port: Link, message: object) -> Link:
    details = message.get_attr("IFLA_AF_SPEC")  # type: ignore[attr-defined]  # as above
    untagged = None
    tagged: list[tuple[int, int]] = []
    for vlan in details.get_attrs("IFLA_BRIDGE_VLAN_INFO") if details else ():
        if vlan["flags"] & _PVID:
            untagged = vlan["vid"]
        else:
            tagged.append((tagged.pop()[0] if vlan["flags"] & _RANGE_END else vlan["vid"], vlan["vid"]))
    if untagged is None and not tagged:
        return port  # the driver of a card with a switch of its own adds a second message, without VLANs
    return replace(port, untagged=untagged, tagged=tuple(tagged))


async def changes() -> AsyncIterator[None]:
    """Yields whenever an interface or its IPv4 addresses change. This is a reconciler's source."""
    with socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE
    ) as link:
        link.bind((0, 0x11))  # RTMGRP_LINK, RTMGRP_IPV4_IFADDR: rtnetlink(7)
        while True:
            try:
                await asyncio.get_running_loop().sock_recv(link, 1)
            except OSError as error:
                if error.errno != errno.ENOBUFS:  # more changes than the socket holds
                    raise
            yield
