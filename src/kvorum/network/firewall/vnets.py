"""Tells the firewall what the guests' networks need, and which addresses their cards have."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from kvorum.core.errors import KvorumError
from kvorum.host_network.links.filter import Port
from kvorum.host_network.vnets import config, forwards, ipam, stored
from kvorum.host_network.vnets.forwards import Forward
from kvorum.host_network.vnets.ipam import Leases
from kvorum.host_network.vnets.model import Networks
from kvorum.network.firewall import vnet_sets
from kvorum.network.firewall.chains import Forwarded, Gateway, Tunnel
from kvorum.network.firewall.model import TCP, UDP, Span
from kvorum.network.firewall.steps import single
from kvorum.network.firewall.values import merged
from kvorum.store import Store

FILES = (config.RUNNING, ipam.FILE, forwards.FILE)


@dataclass(frozen=True, slots=True)
class Known:
    """The networks in force, and their addresses. ``leases`` is None if their file can't be read."""

    networks: Networks
    leases: Leases | None

    def updated(self, store: Store) -> Known:
        """Returns what the store says now. A damaged file changes nothing, as for the networks' devices."""
        networks, leases = stored.applied(store), self.leases
        if networks.version == 0 and not store.membership.quorate:  # the store may await the others' copy
            return self
        if networks.version < 0 < self.networks.version:
            networks = self.networks
        with contextlib.suppress(KvorumError):
            leases = stored.leases(store) if networks.version else Leases()
        return Known(networks, leases)

    def ipset(self, name: str) -> vnet_sets.Contents | None:
        """See ``vnet_sets.Lookup``."""
        return vnet_sets.find(self.networks, self.leases, name)

    def forwarded(self, forward: Forward) -> Forwarded | None:
        """Returns where a forward leads, or None if the nodes don't translate its ports."""
        target = forward.target(self.networks, self.leases) if self.leases else None
        if target is None or forward.refusal(self.networks):
            return None
        guest_ports = range(forward.to_port, forward.to_port + forward.count)
        return Forwarded(
            TCP if forward.protocol == "tcp" else UDP, forward.ports, target[1].address, guest_ports
        )

    def with_leases(self, port: Port) -> Port:
        """Returns a card whose ``addresses`` include those that it has in its network."""
        if (vnet := self.networks.vnets.get(port.nic.bridge or "")) is None or self.leases is None:
            return port
        own = (each for each in self.leases.by_guest.get(port.vmid, ()) if each.is_in(vnet))
        leased = [str(each.address) for each in own if each.mac.upper() == port.nic.mac.upper()]
        return replace(port, addresses=tuple(dict.fromkeys([*port.addresses, *leased]))) if leased else port


NOTHING = Known(Networks(), None)


def with_dhcp(networks: Networks) -> frozenset[str]:
    """Returns the vnets in which the cluster answers DHCP."""
    return frozenset(name for name, vnet in networks.vnets.items() if vnet.has_dnsmasq)


def tunnels(networks: Networks, node: str, nodes: Sequence[Span]) -> tuple[Tunnel, ...]:
    """Returns the ports of a node's VXLANs, with their peers. ``nodes`` has the other nodes' addresses."""
    peers: dict[int, list[Span]] = {}
    for vnet in networks.vnets.values():
        if vnet.type == "vxlan" and vnet.is_on(node):
            ends: Iterable[Span] = map(single, vnet.peers) if vnet.peers else nodes
            peers.setdefault(vnet.port, []).extend(ends)
    return tuple(Tunnel(port, merged(spans)) for port, spans in sorted(peers.items()) if spans)


def gateways(networks: Networks, node: str) -> tuple[Gateway, ...]:
    """Returns the networks whose gateway a node is, or may become at any moment."""
    served = with_dhcp(networks)
    return tuple(
        Gateway(name, merged(single(each.gateway) for each in vnet.routed if each.gateway), name in served)
        for name, vnet in networks.vnets.items()
        if vnet.routed and vnet.is_on(node)
    )
