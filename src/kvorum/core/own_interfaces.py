"""Lists this node's addresses together with their networks."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil

from kvorum.core.small_files import value_in

VNET_GROUP, ISOLATING_GROUP = 27510, 27511
"""The link groups (ip-link(8)) that mark the devices of guests' networks. A bridge in the second one keeps
its guests apart."""
PASSING_LABEL = 78
"""The conntrack label of the networks' tunnels and routed connections. iptables can accept them by it."""
MOVING_LABEL = "kvorum-sdn"
"""The label of an address that moves with a network's gateway."""


def group_of(name: str, root: Path = Path("/sys/class/net")) -> int:
    """Returns an interface's link group, or 0 if it does not exist."""
    return int(value_in(root / name / "netdev_group") or 0)


def is_vnet(name: str) -> bool:
    """Returns whether an interface belongs to a guests' network."""
    return group_of(name) in (VNET_GROUP, ISOLATING_GROUP)


def own_entries() -> Iterator[Any]:
    """Yields psutil's entries of the node's addresses. Those of guests' networks move, and don't count."""
    for name, entries in psutil.net_if_addrs().items():
        has_address = any(entry.family in (socket.AF_INET, socket.AF_INET6) for entry in entries)
        if has_address and name != MOVING_LABEL and not is_vnet(name):
            yield from entries


def own_interfaces() -> Iterator[ipaddress.IPv4Interface | ipaddress.IPv6Interface]:
    """Yields all addresses except loopback and IPv6 link-local ones."""
    for entry in own_entries():
        if entry.family in (socket.AF_INET, socket.AF_INET6) and entry.netmask and "%" not in entry.address:
            length = int(ipaddress.ip_address(entry.netmask)).bit_count()
            if not (interface := ipaddress.ip_interface(f"{entry.address}/{length}")).is_loopback:
                yield interface


def interface_near(address: ipaddress.IPv4Address) -> str:
    """Returns the name of the interface in whose network an address is, or ""."""
    for name, entries in psutil.net_if_addrs().items():
        for entry in (each for each in entries if each.family == socket.AF_INET and name != MOVING_LABEL):
            if address in ipaddress.ip_interface(f"{entry.address}/{entry.netmask}").network:
                return name.partition(":")[0]
    return ""


def is_own_address(address: str) -> bool:
    """Returns whether packets to an IP address stay on this node. Addresses that move count too."""
    family, version = (socket.AF_INET6, 6) if ":" in address else (socket.AF_INET, 4)
    try:
        place = socket.getaddrinfo(address, 0, family, flags=socket.AI_NUMERICHOST)[0][4]
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind(place)
    except OSError:
        return False
    if value_in(Path(f"/proc/sys/net/ipv{version}/ip_nonlocal_bind")) != "1":
        return True
    # The kernel now binds any address, as keepalived and HAProxy want it.
    listed = {each.address.partition("%")[0] for card in psutil.net_if_addrs().values() for each in card}
    return place[0] in listed or ipaddress.ip_address(place[0]).is_loopback
