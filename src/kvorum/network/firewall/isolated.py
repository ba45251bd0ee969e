"""Explains what the isolation of the private networks does with a packet. No I/O.

The rules themselves are in ``network/sdn/rules.py``, and hold whether the firewall is on or off. An address
that the question leaves open stands for one on the internet.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from typing import Literal

from kvorum.host_network.vnets import isolation
from kvorum.host_network.vnets.forwards import Forward
from kvorum.host_network.vnets.ipam import Leases
from kvorum.host_network.vnets.isolation import Nodes, Why
from kvorum.host_network.vnets.model import Networks, Vnet
from kvorum.host_network.vnets.stored import Report
from kvorum.network.firewall.model import ICMP, TCP, UDP, Address, Direction
from kvorum.network.firewall.steps import Packet

Reason = Literal[
    "private-node", "private-closed", "private-no-way-out", "private-inbound", "private-source",
    "private-ipv6", "vxlan-peers",
]  # fmt: skip
_REASONS: Mapping[Why, Reason] = {
    Why.OTHER_NETWORK: "private-closed",
    Why.NODE: "private-node",
    Why.NOT_INTERNET: "private-closed",
    Why.NO_WAY_OUT: "private-no-way-out",
}
_PROTOCOLS = {"tcp": TCP, "udp": UDP}
_BROADCAST = IPv4Address("255.255.255.255")
_PING = 8


@dataclass(frozen=True, slots=True)
class Verdict:
    """Without a reason to ``drop`` it, a packet passes. Other values of ``depends_on`` could change that."""

    drop: Reason | None = None
    depends_on: tuple[str, ...] = ()


PASSES = Verdict()


@dataclass(frozen=True, slots=True)
class Way:
    """How a forward brings a packet from a node to its guest."""

    vmid: int
    passes_node: bool
    """Whether the packet passes this node, and does not go straight to the gateway."""
    gateway: str
    """The gateway's node if that is another one, or else ""."""
    routed: Packet
    """The packet as the gateway has translated it."""
    sender: Address | None
    """The address that the guest sees."""
    next_hop: Address | None
    """The address of the gateway's node, to which another node passes the packet on."""


@dataclass(frozen=True, slots=True)
class Isolation:
    """The state of the networks."""

    networks: Networks
    leases: Leases
    forwards: Sequence[Forward]
    reports: Mapping[str, Report]
    nodes: Nodes

    def at_card(self, bridge: str, vmid: int, direction: Direction, packet: Packet) -> Verdict:
        """Judges a packet that a guest's card on ``bridge`` sends or should get."""
        if (vnet := self.networks.vnets.get(bridge)) is None or vnet.refusal:
            return PASSES
        if not vnet.is_private:
            is_closed = direction is Direction.OUT and vnet.served and self._private_with(packet.dest)
            return Verdict("private-inbound") if is_closed else PASSES
        other, name = (packet.dest, "dest") if direction is Direction.OUT else (packet.source, "source")
        if packet.version == 6:
            is_near = other and (other.is_link_local or other.is_multicast or _has(vnet, other))
            ends = [int(each) >> 64 for each in (packet.source, packet.dest) if each]
            if is_near or (len(ends) == 2 and ends[0] == ends[1]):
                return PASSES
            return Verdict("private-ipv6", () if other else (name,))
        return self._leaving(vnet, packet) if name == "dest" else self._entering(vnet, vmid, packet)

    def at_node(self, node: str, direction: Direction, packet: Packet) -> Verdict:
        """Judges a packet that a node gets, sends or routes."""
        origin = self._private_with(packet.source)
        if packet.iface and direction is not Direction.OUT:
            arrives_on = next((each for each in self.networks.private if each.name == packet.iface), None)
            origin = arrives_on or origin
        target = self._private_with(packet.dest)
        if direction is Direction.OUT:
            return Verdict("private-inbound") if target and not self._serves(node, target) else PASSES
        if origin and packet.version == 6:
            return Verdict("private-ipv6")
        if direction is Direction.FORWARD:
            if origin:
                return self._leaving(origin, packet)
            return self._entering(target, 0, packet) if target else PASSES
        if origin:
            return self._to_node(origin, packet)
        if target and packet.iface != "lo":
            return Verdict("private-inbound")
        return Verdict("vxlan-peers") if self._is_foreign_vxlan(node, packet) else PASSES

    def forwarded(self, node: str, packet: Packet) -> Way | None:
        """Returns the way of a packet to one of a node's addresses, if a forward takes it."""
        report, dest = self.reports.get(node, Report()), packet.dest
        found = self._forward_of(packet)
        if found is None or packet.dest_port is None or packet.version == 6:
            return None
        forward, vnet, address = found
        gateway = next((name for name in self.reports if self._serves(name, vnet)), "")
        own = [IPv4Interface(text).ip for text in report.addresses]
        is_floating = dest is not None and any(dest == each.address for each in self.networks.private)
        is_for_node = dest in (None, *own) and packet.dest_port not in report.taken_of(forward)
        if not gateway or not (is_floating or is_for_node):
            return None
        routed = replace(packet, dest=address, dest_port=packet.dest_port - forward.port + forward.to_port)
        is_neighbour = packet.source is not None and _has(vnet, packet.source)
        next_hop = _tunnel(self.reports[gateway])
        passes_node = gateway == node or not (is_floating or is_neighbour)
        if gateway == node:
            gateway = ""
        elif passes_node:
            if packet.dest_port in self.reports[gateway].taken_of(forward):
                return None
            routed = replace(routed, source=_tunnel(report))
        is_hidden = is_neighbour or not vnet.has_way_out
        sender = next(e.gateway for e in vnet.served if address in e.network) if is_hidden else routed.source
        return Way(forward.vmid, passes_node, gateway, routed, sender, next_hop)

    def forwarding_node(self, packet: Packet) -> str:
        """Returns the node that has a packet's destination address, if a forward takes the packet there."""
        for node, report in self.reports.items():
            is_owner = any(IPv4Interface(text).ip == packet.dest for text in report.addresses)
            if is_owner and self.forwarded(node, packet):
                return node
        return ""

    def gateway_towards(self, node: str, address: Address | None) -> Address | None:
        """Returns a node's own address in the private network of ``address``, if it is the gateway."""
        if (vnet := self._private_with(address)) is None or not self._serves(node, vnet):
            return None
        return next(each.gateway for each in vnet.served if address in each.network)

    def _leaving(self, vnet: Vnet, packet: Packet) -> Verdict:
        dest = packet.dest
        if dest and any(dest == each.gateway for each in vnet.served):
            return self._to_node(vnet, packet)
        if dest and (_has(vnet, dest) or dest.is_multicast or dest == _BROADCAST):
            return PASSES
        if not vnet.served:  # without a gateway, only other guests can be meant
            return Verdict("private-no-way-out", () if dest else ("dest",))
        if packet.source and not _has(vnet, packet.source):
            return Verdict("private-source")
        if not isinstance(dest, IPv4Address):
            return Verdict(None if vnet.has_nat else "private-no-way-out", ("dest",))
        if self._is_forward(packet):
            return PASSES
        tunnels = (each for each in self.networks.vnets.values() if each.type == "vxlan")
        ports = [each.port for each in tunnels if dest in (each.peers or self.nodes.addresses)]
        if packet.protocol == UDP and packet.dest_port in ports:
            return Verdict("vxlan-peers")
        return Verdict(_REASONS.get(isolation.deciding(vnet, self.networks, self.nodes, dest).why))

    def _to_node(self, vnet: Vnet, packet: Packet) -> Verdict:
        if (packet.protocol, packet.dest_port) == (UDP, 67) and packet.source_port in (None, 68):
            return PASSES
        if packet.source and not _has(vnet, packet.source):
            return Verdict("private-source")
        if not isinstance(dest := packet.dest, IPv4Address):
            return Verdict("private-node", ("dest",))
        is_dns = packet.protocol in (TCP, UDP) and packet.dest_port == 53
        is_ping = (packet.protocol, packet.icmp_type) == (ICMP, _PING)
        if (is_dns or is_ping) and any(dest == each.gateway for each in vnet.served):
            return PASSES
        is_allowed = IPv4Network(dest) in vnet.allowed or self._is_forward(packet)
        return PASSES if is_allowed else Verdict("private-node")

    def _entering(self, vnet: Vnet, vmid: int, packet: Packet) -> Verdict:
        """``vmid`` is 0 if only the packet's address names the guest."""
        if packet.source and (_has(vnet, packet.source) or packet.source in self._gateway_addresses(vnet)):
            return PASSES
        ports = [
            range(forward.to_port, forward.to_port + forward.count)
            for forward in self.forwards
            if _PROTOCOLS[forward.protocol] == packet.protocol and vmid in (0, forward.vmid)
            if not forward.refusal(self.networks) and (found := forward.target(self.networks, self.leases))
            if found[0].name == vnet.name and packet.dest in (None, found[1].address)
        ]
        if any(packet.dest_port in each for each in ports if packet.dest_port):
            return PASSES
        open_values = ["source"] * (packet.source is None) + ["dport"] * bool(ports and not packet.dest_port)
        return Verdict("private-inbound", tuple(open_values))

    def _is_forward(self, packet: Packet) -> bool:
        """Returns whether a guest addresses a forward."""
        moving = [each.address for each in self.networks.private]
        return packet.dest in (*self.nodes.addresses, *filter(None, moving)) and bool(
            self._forward_of(packet)
        )

    def _forward_of(self, packet: Packet) -> tuple[Forward, Vnet, Address] | None:
        """Returns the working forward of a packet's port, with its guest's network and address."""
        for each in self.forwards:
            has_port = _PROTOCOLS[each.protocol] == packet.protocol and (packet.dest_port or 0) in each.ports
            is_usable = has_port and not each.refusal(self.networks)
            if is_usable and (target := each.target(self.networks, self.leases)):
                return each, target[0], target[1].address
        return None

    def _is_foreign_vxlan(self, node: str, packet: Packet) -> bool:
        own = (each for each in self.networks.vnets.values() if each.type == "vxlan" and each.is_on(node))
        peers = [each.peers or self.nodes.addresses for each in own if each.port == packet.dest_port]
        # ``nodes`` has no IPv6 addresses.
        is_known = packet.version == 4 and packet.source is not None
        return bool(packet.protocol == UDP and is_known and peers) and all(
            packet.source not in e for e in peers
        )

    def _private_with(self, address: Address | None) -> Vnet | None:
        routed = ((vnet, each) for vnet in self.networks.private for each in vnet.served)
        return next((vnet for vnet, each in routed if address is not None and address in each.network), None)

    def _serves(self, node: str, vnet: Vnet) -> bool:
        return node in self.reports and vnet.name in self.reports[node].serving

    def _gateway_addresses(self, vnet: Vnet) -> list[Address]:
        serving = (each for each in self.reports.values() if vnet.name in each.serving)
        return [IPv4Interface(text).ip for report in serving for text in report.addresses]


def _tunnel(report: Report) -> IPv4Address | None:
    """Returns the address with which a node passes a forward's connections on, or gets them."""
    for text in (report.tunnel, report.outside):
        with contextlib.suppress(ValueError):
            return IPv4Address(text)
    return None


def _has(vnet: Vnet, address: Address) -> bool:
    return any(address in each.network for each in vnet.subnets)
