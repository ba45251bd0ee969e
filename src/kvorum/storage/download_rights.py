"""Decides from which addresses a user may make a node download."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection

import psutil

from kvorum.api.declaration import ROOT, Context
from kvorum.storage.fetch import AddressFilter, allow_any_address


def address_filter(ctx: Context) -> AddressFilter:
    """Returns a function that says whether the caller may download from an IP address.

    Root may download from anywhere. Other users may not download from this node, from other cluster members,
    or from link-local and multicast addresses.
    """
    if ctx.identity.user == ROOT:
        return allow_any_address
    internal = {member.address for member in ctx.store.membership.members}
    internal |= {
        nic_address.address.partition("%")[0]
        for nic_addresses in psutil.net_if_addrs().values()
        for nic_address in nic_addresses
    }
    return lambda address: is_external_address(address, internal)


def is_external_address(address: str, internal: Collection[str]) -> bool:
    """Returns whether an IP address is external.

    The addresses in ``internal`` count as internal. So do loopback, link-local and multicast addresses, and
    the unspecified address (``0.0.0.0`` or ``::``).
    """
    ip = ipaddress.ip_address(address.partition("%")[0])
    if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
        ip = ip.ipv4_mapped
    is_local = ip.is_loopback or ip.is_link_local or ip.is_unspecified or ip.is_multicast
    return not is_local and str(ip) not in internal
