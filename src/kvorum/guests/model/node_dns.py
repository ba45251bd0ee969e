"""Finds the node's name servers and search domains, and the networks' defaults, for guests that set none."""

from __future__ import annotations

import ipaddress
from itertools import takewhile
from pathlib import Path

from kvorum.core import plain_text
from kvorum.core.resolver import MAX_NAME_SERVERS, Resolver
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.values import is_domain
from kvorum.store import Store

RESOLV_CONF = Path("/etc/resolv.conf")
UPSTREAM_FILES = (
    Path("/run/systemd/resolve/resolv.conf"),
    Path("/run/NetworkManager/no-stub-resolv.conf"),
    Path("/run/dnsmasq/resolv.conf"),
    Path("/etc/resolv.pre-tailscale-backup.conf"),
)
"""The files in which the resolvers on the node itself list the servers that they ask."""
_TAILSCALE = ("100.100.100.100", "fd7a:115c:a1e0::53")
"""The addresses of Tailscale's resolver, which answers only on its own machine."""
_MAX_BYTES = 1 << 16


def node_dns() -> Resolver:
    """Returns the node's name servers that a guest can use, and the node's domains. Blocks on the disk."""
    own = _read(RESOLV_CONF)
    usable = for_guests(own)
    if own.servers and not usable.servers:
        for upstream in map(for_guests, map(_read, UPSTREAM_FILES)):
            if upstream.servers:
                return Resolver(upstream.servers, usable.domains or upstream.domains)
    return usable


def name_servers(store: Store, config: GuestConfig) -> Resolver | None:
    """Returns the name server of a guest's network with DHCP, which replaces ``node_dns``."""
    if not store.names("sdn"):
        return None
    from kvorum.guests.model import addresses

    return addresses.name_servers(store, config)


def with_network_defaults[Config: GuestConfig](store: Store, config: Config) -> Config:
    """Returns a configuration whose cards have what their private networks give them by default."""
    if not store.names("sdn"):
        return config
    from kvorum.guests.model import addresses

    return config.edit(changes) if (changes := addresses.defaults(store, config)) else config


def for_guests(resolver: Resolver) -> Resolver:
    """Leaves out invalid entries, and the addresses that mean something only on the node."""
    servers = dict.fromkeys(filter(_is_reachable, resolver.servers))
    before_comment = takewhile(lambda word: word[0] not in "#;", resolver.domains)
    return Resolver(tuple(servers)[:MAX_NAME_SERVERS], tuple(filter(is_domain, before_comment)))


def _is_reachable(text: str) -> bool:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return False
    if isinstance(address, ipaddress.IPv6Address):
        if address.scope_id or address.is_link_local:  # it needs the name of one of the node's cards
            return False
        address = address.ipv4_mapped or address
    return not (address.is_loopback or address.is_unspecified or str(address) in _TAILSCALE)


def _read(path: Path) -> Resolver:
    try:
        with path.open("rb") as file:
            return Resolver.parse(plain_text.decode(file.read(_MAX_BYTES)))
    except OSError:
        return Resolver()
