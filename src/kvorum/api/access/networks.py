"""Maps a client's address to its network, so that failed logins can be counted per network."""

from __future__ import annotations

import ipaddress

IPV6_PREFIX_LENGTH = 64


def network_of(address: str) -> str:
    """Returns the /64 network of an IPv6 address. An IPv4 address is returned unchanged.

    A single client usually controls all addresses of a /64 network.
    """
    try:
        parsed = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if isinstance(parsed, ipaddress.IPv4Address):
        return str(parsed)
    if parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    return str(ipaddress.ip_network((parsed, IPV6_PREFIX_LENGTH), strict=False))
