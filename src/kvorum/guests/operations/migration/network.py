"""Selects the address at which the target receives a migration's memory and disks.

Does no I/O, except to read this node's addresses.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterable

import psutil

from kvorum.core.errors import KvorumError
from kvorum.store import Store


def own_addresses() -> list[str]:
    """Returns this node's IP addresses, except those with an interface suffix, such as ``fe80::1%eth0``."""
    families = (socket.AF_INET, socket.AF_INET6)
    entries = (entry for addresses in psutil.net_if_addrs().values() for entry in addresses)
    return [entry.address for entry in entries if entry.family in families and "%" not in entry.address]


def within(network: str, addresses: Iterable[str]) -> list[str]:
    """Returns those of ``addresses`` that are in ``network`` (CIDR), without duplicates."""
    subnet = ipaddress.ip_network(network, strict=False)
    return [
        str(address)
        for address in sorted({*map(ipaddress.ip_address, addresses)}, key=str)
        if address in subnet
    ]


def problem(network: str, addresses: Iterable[str], node: str) -> str:
    """Returns why a node can't use a migration network; empty if the node has exactly one address in it."""
    matches = within(network, addresses)
    if not matches:
        return (
            f"node '{node}' has no address in the migration network {network}; add one, or choose "
            "another network with --migration_network"
        )
    if len(matches) > 1:
        single_host = f"{matches[0]}/{ipaddress.ip_address(matches[0]).max_prefixlen}"
        return (
            f"node '{node}' has {len(matches)} addresses in the migration network {network}: "
            f"{', '.join(matches)}; choose a smaller network with --migration_network, such as {single_host}"
        )
    return ""


def serving_address(store: Store, subnet: str, option: str, error: type[KvorumError]) -> str:
    """Returns this node's only address in ``subnet``, or without a subnet its cluster address.

    ``option`` is the subnet's setting in datacenter.cfg. Raises ``error``.
    """
    if not subnet:
        return store.membership.address_of(store.node) or "127.0.0.1"
    if len(addresses := within(subnet, own_addresses())) != 1:
        raise error(
            f"node '{store.node}' needs one address in the network {subnet}, but has {len(addresses)}; "
            f"choose another network with the option '{option}' in datacenter.cfg"
        )
    return addresses[0]
