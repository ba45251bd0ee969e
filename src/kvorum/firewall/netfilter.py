"""Sends netfilter's netlink requests (linux/netfilter/nfnetlink.h). They block, and raise ``OSError``."""

from __future__ import annotations

import struct

from kvorum.core import netlink

_GET_TABLE, _TABLE_NAME, _TABLE_HANDLE = 10 << 8 | 1, 1, 4
_FAMILIES = {"inet": 1, "bridge": 7}


def header(family: int = 0, resource: int = 0) -> bytes:
    """Returns the four bytes that precede the attributes of each message."""
    return struct.pack("!BBH", family, 0, resource)


def table_handle(family: str, name: str) -> int | None:
    """Returns the number of a table of nftables, or None if it does not exist."""
    request = header(_FAMILIES[family]) + netlink.attribute(_TABLE_NAME, name)
    try:
        (table,) = netlink.request(netlink.NETFILTER, _GET_TABLE, request)
    except FileNotFoundError:
        return None
    return int.from_bytes(netlink.attributes(table[4:])[_TABLE_HANDLE])
