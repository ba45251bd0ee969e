"""Finds out whether this node's guests reach the gateways on other nodes."""

from __future__ import annotations

import asyncio
from ipaddress import IPv4Address

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.host_network.vnets import stored
from kvorum.host_network.vnets.model import Vnet
from kvorum.network.sdn import arp
from kvorum.network.sdn.loader import NetworkLoader
from kvorum.store import Store

CHECK, EVERY_S = "network-tunnels", 30.0

NETWORK_CUT = ProblemType(
    "network-cut",
    Severity.ERROR,
    values="node other port",
    message="The private networks on node {node} don't reach their gateway on {other}.",
    remedy="Let UDP port {port} pass between the two nodes, also in your provider's firewall.",
    view=View(datacenter="networks"),
    manual="networks.md",
)


class TunnelCheck:
    """Asks for a gateway's address by ARP, through the same tunnel that the guests use."""

    def __init__(self, store: Store, loader: NetworkLoader) -> None:
        self._store, self._loader = store, loader
        self._silent: set[tuple[str, int]] = set()
        """The tunnels that did not answer last time. One silence may be a move or a node's death."""

    def _tunnels(self) -> dict[tuple[str, int], Vnet]:
        """Returns one network for each gateway's node and each UDP port."""
        store, own = self._store, self._loader.report
        usable = self._loader.plan.bridges.keys() - own.faults.keys() - set(own.serving)
        vnets = {
            each.name: each for each in stored.applied(store).private if each.name in usable and each.served
        }
        return {
            (node, vnets[name].port): vnets[name]
            for node, report in stored.reports(store).items()
            if node != store.node and node in store.membership.online
            for name in report.serving
            if name in vnets
        }

    async def problems(self) -> list[Problem]:
        before, self._silent, node = self._silent, set(), self._store.node
        for tunnel, vnet in self._tunnels().items():
            gateway = IPv4Address(vnet.served[0].gateway)
            if await asyncio.to_thread(arp.is_answered, vnet.name, gateway) is False:
                self._silent.add(tunnel)
        return [
            NETWORK_CUT.at(Object.node(node), node=node, other=other, port=port)
            for other, port in sorted(before & self._silent)
        ]
