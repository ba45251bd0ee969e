"""Computes what one node's kernel should have for the guests' networks. No I/O."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Interface

from kvorum.host_network.vnets import isolation
from kvorum.host_network.vnets.forwards import Forward
from kvorum.host_network.vnets.ipam import Leases
from kvorum.host_network.vnets.model import Networks, Vnet, derived_mac
from kvorum.host_network.vnets.stored import Report
from kvorum.host_network.vnets.values import Address
from kvorum.network.sdn import checks
from kvorum.network.sdn.host import Host, is_ipv4


@dataclass(frozen=True, slots=True)
class Bridge:
    """One vnet on this node."""

    vnet: Vnet
    mac: str
    mtu: int
    is_gateway: bool = False
    local: Address | None = None
    """This node's end of the VXLAN."""
    peers: tuple[Address, ...] = ()
    """The other ends. Without any, the node has no VXLAN device, and no open port."""
    steps: Sequence[isolation.Step] = ()
    is_tunnelled: bool = False
    """Whether the VXLAN uses a private link of a node that stands in the internet, such as WireGuard."""


@dataclass(frozen=True, slots=True)
class Translation:
    """Where this node sends the connections of a forward."""

    forward: Forward
    address: IPv4Address
    port: int
    """Where the forward's first port leads."""
    hides_client: bool = False
    """Whether the answers come back only if the connection seems to come from this node."""
    taken: tuple[int, ...] = ()
    """The ports that programs of this node have. These get the connections to the node's addresses."""
    withheld: tuple[int, ...] = ()
    """The ports of a range that are not passed on, because programs of the gateway's node have them."""

    def targets(self) -> dict[tuple[str, int], tuple[IPv4Address, int]]:
        """Maps the protocol and each port to the address and the port to which it leads."""
        forward, shift = self.forward, self.port - self.forward.port
        ports = (port for port in forward.ports if port not in self.withheld)
        return {(forward.protocol, port): (self.address, port + shift) for port in ports}


@dataclass(frozen=True, slots=True)
class Plan:
    """All that one node does for the networks."""

    bridges: Mapping[str, Bridge] = field(default_factory=dict)
    kept: frozenset[str] = frozenset()
    """The bridges that should go, but still have guests. They stay, cut off from the node."""
    translations: tuple[Translation, ...] = ()
    entrances: frozenset[IPv4Address] = frozenset()
    """The cluster's addresses that answer for the forwards."""
    moving: Mapping[IPv4Address, str] = field(default_factory=dict)
    """The addresses that move with this node's gateways, and their interfaces."""

    @property
    def is_empty(self) -> bool:
        return not (self.bridges or self.kept or self.translations)

    @property
    def gateways(self) -> list[Bridge]:
        return [bridge for bridge in self.bridges.values() if bridge.is_gateway]

    @property
    def routes(self) -> bool:
        """Whether the node must forward packets."""
        return bool(self.translations) or any(
            each.vnet.has_way_out and each.vnet.served for each in self.gateways
        )


@dataclass(frozen=True, slots=True)
class Cluster:
    """What a plan needs to know about all nodes."""

    node: str
    reports: Mapping[str, Report]
    """The last report of each node, including this one and those that are offline."""
    tunnels: Mapping[str, Address]
    """Each node's address on Corosync's first link, the oldest node first."""
    nodes: isolation.Nodes
    gateways: Mapping[str, str]
    """The node that is each private network's gateway now."""
    contested: Collection[IPv4Address] = ()
    """The moving addresses that another machine may have."""
    occupied: Collection[str] = ()
    """The vnets' bridges on this node to which guests are connected."""


def make(
    networks: Networks, leases: Leases, forwards: Sequence[Forward], cluster: Cluster, host: Host
) -> Plan:
    """Returns the plan of ``cluster.node``."""
    node, bridges, moving = cluster.node, {}, {}
    report, shared = cluster.reports[node], isolation.shared_steps(networks, cluster.nodes)
    for name, vnet in networks.vnets.items():
        if vnet.is_on(node) and not (
            checks.fault(vnet, node, host) or checks.exposed(vnet, node, cluster.tunnels)
        ):
            is_chosen = cluster.gateways.get(name) == node and name not in report.overlapping
            bridges[name] = bridge = _bridge(vnet, vnet.type == "simple" or is_chosen, shared, cluster, host)
            address = vnet.address if bridge.is_gateway else None
            is_free = address not in cluster.contested and address not in cluster.nodes.addresses
            if address and is_free and (link := host.neighbour_of(address)):
                moving[address] = link.name
    found = (_translation(each, networks, leases, bridges, cluster, host) for each in forwards)
    entrances = cluster.nodes.addresses | {each.address for each in networks.private if each.address}
    kept = frozenset(cluster.occupied).difference(bridges)
    return Plan(bridges, kept, tuple(filter(None, found)), entrances, moving)


def _bridge(
    vnet: Vnet, is_gateway: bool, shared: Mapping[isolation.Why, isolation.Step], cluster: Cluster, host: Host
) -> Bridge:
    is_gateway = is_gateway and bool(vnet.routed)
    mac = vnet.gateway_mac if is_gateway else derived_mac(f"{cluster.node} {vnet.name}")
    parent, local = host.interface(vnet.parent), checks.tunnel_end(vnet, host)
    ends = vnet.peers or [
        end
        for node, end in cluster.tunnels.items()
        if node != cluster.node and vnet.is_on(node) and not checks.exposed(vnet, node, cluster.tunnels)
    ]
    peers = [end for end in ends if vnet.type == "vxlan" and not host.owner_of(end)]
    version = (local or next(iter(peers), IPv4Address(0))).version
    return Bridge(
        vnet,
        mac,
        vnet.mtu or (parent.mtu if parent else 1500),
        is_gateway,
        local,
        tuple(sorted({end for end in peers if end.version == version}, key=int)),
        isolation.steps(vnet, shared) if is_gateway and vnet.is_private else (),
        bool(local and not local.is_global and host.tunnel and ipaddress.ip_address(host.tunnel).is_global),
    )


def _translation(
    forward: Forward,
    networks: Networks,
    leases: Leases,
    bridges: Mapping[str, Bridge],
    cluster: Cluster,
    host: Host,
) -> Translation | None:
    """The gateway sends a connection to the guest. Every other node passes it on to the gateway's node."""
    if forward.refusal(networks) or not (target := forward.target(networks, leases)):
        return None
    (vnet, lease), taken = target, cluster.reports[cluster.node].taken_of(forward)
    if vnet.name in bridges and bridges[vnet.name].is_gateway:
        return Translation(forward, IPv4Address(lease.address), forward.to_port, not vnet.has_way_out, taken)
    gateway = cluster.gateways.get(vnet.name, "")
    if gateway == cluster.node or (report := cluster.reports.get(gateway)) is None:
        return None
    withheld = report.taken_of(forward)  # that program may trust this node, or listen only on its link
    if len(withheld) == forward.count:
        return None
    near = (each for each in (IPv4Interface(text).ip for text in report.addresses) if host.neighbour_of(each))
    others = (each for each in near if not host.owner_of(each))  # each node with Docker has 172.17.0.1
    address = IPv4Address(report.tunnel) if is_ipv4(report.tunnel) else next(others, None)
    return Translation(forward, address, forward.port, True, taken, withheld) if address else None


def tunnels(addresses: Mapping[str, str], reports: Mapping[str, Report]) -> dict[str, Address]:
    """Returns ``Cluster.tunnels``. Where corosync.conf has a host name, the node's own report counts."""
    found = {}
    for node, text in addresses.items():
        for candidate in (reports[node].tunnel if node in reports else "", text):
            try:
                found[node] = ipaddress.ip_address(candidate)
            except ValueError:
                continue
    return found
