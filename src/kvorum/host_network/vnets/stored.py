"""Reads the networks' state from the store. Each file is parsed once for each of its versions."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

import msgspec

from kvorum.core import lenient
from kvorum.core.errors import KvorumError
from kvorum.host_network.vnets import config, ipam, model
from kvorum.host_network.vnets import forwards as forward_file
from kvorum.host_network.vnets.forwards import Forward
from kvorum.host_network.vnets.ipam import Leases
from kvorum.host_network.vnets.isolation import Nodes
from kvorum.host_network.vnets.model import Networks
from kvorum.store import File, Store

GATEWAYS = "sdn/gateways.json"
KEY = "sdn"
"""The key under which each node publishes its ``Report``."""


class Gateway(msgspec.Struct, frozen=True):
    """The node that the cluster has chosen as a private network's gateway."""

    node: str
    term: int
    """Grows with each move."""


class Report(msgspec.Struct, frozen=True):
    """What a node says about its networks. Fields may only be added."""

    version: int = 0
    """The ``Networks.version`` that the node has set up."""
    addresses: tuple[str, ...] = ()
    """The node's own IPv4 addresses, with their prefixes."""
    links: tuple[str, ...] = ()
    """The IPv4 networks of its Corosync links."""
    tunnel: str = ""
    """Its address on Corosync's first link."""
    outside: str = ""
    """Its address on the interface with the default route, or else any."""
    has_way_out: bool = True
    """Whether that route has a carrier."""
    faults: dict[str, str] = {}
    """Says for each vnet that guests can't use on the node why that is so."""
    troubles: dict[str, str] = {}
    """Says for each vnet what else is wrong. Other nodes are better gateways then."""
    overlapping: tuple[str, ...] = ()
    """The vnets whose gateway the node must never be, because it needs their addresses itself."""
    failures: dict[str, str] = {}
    """Says for each vnet whose dnsmasq does not run why that is so."""
    forwards: int = 0
    """The version of the forwards' file that the node has set up."""
    taken: tuple[str, ...] = ()
    """The forwarded ports that the node's own programs have, each in the form ``tcp-8080``."""
    serving: tuple[str, ...] = ()
    """The vnets whose gateway the node is now."""

    def taken_of(self, forward: Forward) -> tuple[int, ...]:
        """Returns those of a forward's ports that are ``taken``."""
        parts = (each.partition("-") for each in self.taken)
        return tuple(forward.among((protocol, int(port)) for protocol, _, port in parts if port.isdecimal()))


def applied(store: Store) -> Networks:
    """Returns the networks that are in force. A damaged file gives the version -1, and one of ``errors``."""
    return _applied(store.read(config.RUNNING))


def leases(store: Store) -> Leases:
    """Returns the addresses that are taken. Raises ``KvorumError`` if their file is damaged."""
    return leases_in(store.read(ipam.FILE))


def readable_leases(store: Store) -> Leases:
    """Like ``leases``, but a damaged file counts as empty."""
    with contextlib.suppress(KvorumError):
        return leases(store)
    return Leases()


@functools.lru_cache(maxsize=1)
def leases_in(file: File | None) -> Leases:
    """Like ``leases``, for the file."""
    try:
        return Leases.parse(file.text if file else "")
    except ValueError as error:
        raise KvorumError(str(error)) from None


def forwards(store: Store) -> tuple[Forward, ...]:
    return _forwards(store.read(forward_file.FILE))


def gateways(file: File | None) -> dict[str, Gateway]:
    """Returns the content of ``GATEWAYS``, by vnet."""
    return (lenient.from_json(file.data, dict[str, Gateway]) if file else None) or {}


def reports(store: Store) -> dict[str, Report]:
    """Returns the reports of the nodes that are online."""
    found = lenient.by_node(store.published(KEY), lenient.from_compressed, Report)
    return {
        node: each for node, each in found.items() if node == store.node or store.membership.is_online(node)
    }


def nodes(known: Mapping[str, Report], corosync_addresses: Iterable[str] = ()) -> Nodes:
    """Returns where the nodes are. The addresses from corosync.conf stand in for nodes without a report."""
    addresses = {IPv4Interface(text).ip for report in known.values() for text in report.addresses}
    for text in corosync_addresses:
        with contextlib.suppress(ValueError):
            addresses.add(IPv4Address(text))
    links = (IPv4Network(text) for report in known.values() for text in report.links)
    return Nodes(frozenset(addresses), frozenset(links))


def named(store: Store) -> dict[str, str]:
    """Returns the zone of each vnet that is in force or pending."""
    pending = _pending_zones(store.read(config.Kind.VNET.file))
    return pending | {name: vnet.zone for name, vnet in applied(store).vnets.items()}


@functools.lru_cache(maxsize=1)
def _pending_zones(file: File | None) -> dict[str, str]:
    sections = config.sections(config.parse(config.Kind.VNET, file.text if file else ""))
    return {name: section.options.get("zone", "") for name, section in sections.items()}


@functools.lru_cache(maxsize=1)
def _applied(file: File | None) -> Networks:
    try:
        return model.build(*config.decode_running(file.text if file else ""))
    except ValueError as error:
        return Networks(errors=(str(error),), version=-1)


@functools.lru_cache(maxsize=1)
def _forwards(file: File | None) -> tuple[Forward, ...]:
    return tuple(forward_file.parse(file.text if file else ""))
