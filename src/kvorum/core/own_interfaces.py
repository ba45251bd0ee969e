"""Lists this node's addresses together with their networks."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterator

import psutil


def own_interfaces() -> Iterator[ipaddress.IPv4Interface | ipaddress.IPv6Interface]:
    """Yields all addresses except loopback and IPv6 link-local ones."""
    for entries in psutil.net_if_addrs().values():
        for entry in entries:
            if (
                entry.family in (socket.AF_INET, socket.AF_INET6)
                and entry.netmask
                and "%" not in entry.address
            ):
                length = int(ipaddress.ip_address(entry.netmask)).bit_count()
                if not (interface := ipaddress.ip_interface(f"{entry.address}/{length}")).is_loopback:
                    yield interface
