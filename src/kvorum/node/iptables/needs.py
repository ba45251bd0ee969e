"""Lists sample packets that each bridge and each guests' network needs on this node. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address
from typing import NamedTuple

from kvorum.host_network.host import Iptables
from kvorum.host_network.kernel import Link
from kvorum.host_network.steps import Running
from kvorum.host_network.vnets.model import Vnet
from kvorum.node.guest_bridges import guest_bridges
from kvorum.node.iptables.chains import BROADCAST, Chains, Packet


class Forwarded(NamedTuple):
    """A port forward, with the address of its guest."""

    protocol: str
    port: int
    guest: str
    to_port: int


@dataclass(frozen=True, slots=True)
class Uses:
    """What the node does for its guests."""

    running: Running
    vnets: Mapping[str, Vnet] = field(default_factory=dict)
    peers: Mapping[int, Collection[str]] = field(default_factory=dict)
    """The other ends of each tunnel, by its index."""
    forwards: Mapping[str, Sequence[Forwarded]] = field(default_factory=dict)
    """The forwards into each vnet."""


def blocked(uses: Uses, tables: Sequence[Iptables]) -> list[str]:
    """Returns the bridges and vnets of which iptables drops a needed packet."""
    names, chains = {*guest_bridges(uses.running), *uses.vnets}, [Chains(each.rules) for each in tables]
    return [
        name
        for name in sorted(names & uses.running.links.keys())
        if any(
            own.drops(packet)
            for table, own in zip(tables, chains, strict=True)
            for packet in _packets(uses.running.links[name], uses, table)
        )
    ]


def _packets(bridge: Link, uses: Uses, table: Iptables) -> Iterator[Packet]:
    if table.sees_bridges:
        yield Packet(bridge, bridge, is_bridged=True)
    if (vnet := uses.vnets.get(bridge.name)) is None:
        return
    links = uses.running.links.values()
    uplink = next((link for link in links if link.gateways), Link(0, ""))
    for link in (each for each in links if each.master == bridge.index):
        for peer in uses.peers.get(link.index, ()):
            if (":" in peer) == (table.version == 6):
                entry = _towards(peer, links) or _own_end(link, links) or uplink
                yield Packet(entry, None, "udp", vnet.port, 0, peer, is_labelled=True)
    if table.version == 4:
        yield from _of_gateway(bridge, vnet, uplink)
        yield from _of_forwards(bridge, uses.forwards.get(vnet.name, ()), uplink)


def _towards(peer: str, links: Collection[Link]) -> Link | None:
    address = ip_address(peer)
    return next((link for link in links if any(address in a.interface.network for a in link.addresses)), None)


def _own_end(tunnel: Link, links: Collection[Link]) -> Link | None:
    """Returns the interface with a tunnel's own address. That of a VPN may have no range for the peers."""
    local = tunnel.tunnel[2] if tunnel.tunnel else ""
    receiving = (link for link in links if not link.loopback and link.kind != "dummy")
    return next(
        (link for link in receiving if any(str(a.interface.ip) == local for a in link.addresses)), None
    )


def _is_gateway(bridge: Link) -> bool:
    return any(each.interface.version == 4 for each in bridge.addresses)


def _of_gateway(bridge: Link, vnet: Vnet, uplink: Link) -> Iterator[Packet]:
    for subnet in vnet.served if _is_gateway(bridge) else ():
        guest, gateway = str(subnet.network[-2]), str(subnet.gateway)
        if vnet.has_dnsmasq:
            yield Packet(bridge, None, "udp", 67, 68, "0.0.0.0", BROADCAST)  # noqa: S104 - a sender
            yield Packet(bridge, None, "udp", 53, 0, guest, gateway)
        if vnet.has_way_out and uplink.name:
            routed = partial(Packet, protocol="tcp", port=443, is_labelled=True)
            yield routed(bridge, uplink, source=guest)
            yield routed(uplink, bridge, destination=guest, states=("ESTABLISHED",))


def _of_forwards(bridge: Link, forwards: Sequence[Forwarded], uplink: Link) -> Iterator[Packet]:
    """A node that is not the gateway passes a forward's connections on to the gateway's node."""
    forwarded = partial(Packet, uplink, states=("NEW", "DNAT"), is_labelled=True)
    for protocol, port, guest, to_port in forwards:
        if _is_gateway(bridge):
            yield forwarded(bridge, protocol, to_port, destination=guest)
        else:
            yield forwarded(uplink, protocol, port)
