"""Decides what the guests of a private network may reach. No I/O.

``network/sdn/rules.py`` writes the same steps into the kernel, and the firewall's explanation asks
``deciding``.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, collapse_addresses

from kvorum.host_network.vnets.model import Networks, Vnet

NOT_INTERNET = tuple(
    map(IPv4Network, ("10.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16"))
)
"""The private, shared and link-local ranges (RFC 1918, 6598 and 3927).

NAT gives a guest its node's address, which file servers, VPNs and a hoster's metadata service trust.
"""
_EVERYTHING = IPv4Network("0.0.0.0/0")


class Why(enum.StrEnum):
    """The reason for a step."""

    OTHER_NETWORK = "other-network"
    ALLOWED = "allowed"
    NODE = "node"
    NOT_INTERNET = "not-internet"
    """A private range, a link of the cluster, or a simple zone."""
    NAT = "nat"
    NO_WAY_OUT = "no-way-out"


@dataclass(frozen=True, slots=True)
class Nodes:
    """Where the cluster's nodes are."""

    addresses: frozenset[IPv4Address] = frozenset()
    links: frozenset[IPv4Network] = frozenset()
    """The networks of Corosync's links."""


@dataclass(frozen=True, slots=True)
class Step:
    """Decides about the new connections to some destinations."""

    why: Why
    destinations: tuple[IPv4Network, ...]

    @property
    def accepts(self) -> bool:
        return self.why in (Why.ALLOWED, Why.NAT)

    @property
    def is_shared(self) -> bool:
        """Whether this is one of the ``shared_steps``."""
        return self.why in (Why.OTHER_NETWORK, Why.NODE, Why.NOT_INTERNET)


def steps(vnet: Vnet, shared: Mapping[Why, Step]) -> list[Step]:
    """Returns the steps for what leaves a private network. The first that matches decides.

    An allowed range opens no node. That takes the node's own address.
    """
    found = (
        shared[Why.OTHER_NETWORK],
        _step(Why.ALLOWED, (each for each in vnet.allowed if each.num_addresses == 1)),
        shared[Why.NODE],
        _step(Why.ALLOWED, (each for each in vnet.allowed if each.num_addresses > 1)),
        shared[Why.NOT_INTERNET],
        _step(Why.NAT if vnet.has_nat else Why.NO_WAY_OUT, [_EVERYTHING]),
    )
    return [step for step in found if step.destinations]


def shared_steps(networks: Networks, nodes: Nodes) -> dict[Why, Step]:
    """Returns the steps that are the same for all private networks."""
    moving = (each.address for each in networks.private if each.address)
    found = (
        _step(Why.OTHER_NETWORK, _ranges(networks.private)),
        _step(Why.NODE, map(IPv4Network, (*nodes.addresses, *moving))),
        _step(Why.NOT_INTERNET, (*NOT_INTERNET, *nodes.links, *_ranges(networks.vnets.values()))),
    )
    return {step.why: step for step in found}


def deciding(vnet: Vnet, networks: Networks, nodes: Nodes, destination: IPv4Address) -> Step:
    """Returns the step that decides about a destination outside of the network. Forwards come before it."""
    found = steps(vnet, shared_steps(networks, nodes))
    return next(step for step in found if any(destination in each for each in step.destinations))


def _step(why: Why, destinations: Iterable[IPv4Network]) -> Step:
    return Step(why, tuple(collapse_addresses(destinations)))


def _ranges(vnets: Iterable[Vnet]) -> list[IPv4Network]:
    return [IPv4Network(subnet.network) for vnet in vnets for subnet in vnet.served]
