"""Judges whether a change of the firewall would cut the caller's own access.

judge = await Judge.of(ctx, target)
judge.check(before, after)
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
from dataclasses import dataclass, replace

import psutil

from kvorum.api.declaration import Context
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict
from kvorum.network.firewall import stored, vnet_sets
from kvorum.network.firewall.chains import API_PORT, node_chains
from kvorum.network.firewall.document import Level
from kvorum.network.firewall.large_files import in_worker
from kvorum.network.firewall.last_good import Chooser, Texts
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.model import CLUSTER_FILE, HOST_FILE, ICMPV6, TCP, Action, Address, Direction
from kvorum.network.firewall.needs import Surroundings
from kvorum.network.firewall.steps import Chain, Packet
from kvorum.network.firewall.stored import Reader, Target

_PORTS = (API_PORT, 22)
_SOME_PORT = 50000
_NEIGHBOUR_SOLICITATION = 135


@dataclass(frozen=True, slots=True)
class Judge:
    """Compares what a new connection from the caller meets before and after a change."""

    node: str
    """The node whose file changes, or else the one that the caller talks to."""
    packet: Packet
    surroundings: Surroundings
    good: Texts | None

    @classmethod
    async def of(cls, ctx: Context, target: Target) -> Judge | None:
        """Returns the judge of a request, or ``None`` for a command on a node, which needs no network."""
        try:
            caller = ipaddress.ip_address(ctx.identity.address.partition("%")[0])
        except ValueError:
            return None
        caller = getattr(caller, "ipv4_mapped", None) or caller
        loader, node = ctx.service(Loader), target.owner if target.level is Level.HOST else ctx.store.node
        good = Texts(loader.files.good.cluster, loader.files.good.host) if loader.files else None
        packet = Packet(caller.version, TCP, caller, source_port=_SOME_PORT)
        if node == ctx.store.node:
            dest, iface = await asyncio.to_thread(way_to, caller)
            packet = replace(packet, dest=dest, iface=iface)
        elif good is not None:
            good = Texts(good.cluster, await in_worker(stored.in_force(ctx.store, target.path)))
        return cls(node, packet, await loader.surroundings(), good)

    def check(self, before: Reader, after: Reader) -> None:
        """Raise ``Conflict`` if the page or SSH is less certain to answer the caller afterwards."""
        old, new = self._chain(before), self._chain(after)
        for port in _PORTS:
            packet = replace(self.packet, dest_port=port)
            if _chance(new, packet) < _chance(old, packet):
                address = str(packet.source)
                raise Conflict(
                    f"after this change, {address} could no longer reach port {port} of node '{self.node}'; "
                    "first add the address to the IP set 'management', or write a rule for it"
                ).because(ErrorCode.FIREWALL_CUTS_ACCESS, address=address, node=self.node, port=port)

    def _chain(self, read: Reader) -> Chain | None:
        if not stored.has_consent(read(stored.CONSENT_FILE)):
            return None
        texts = Texts(read(CLUSTER_FILE), read(HOST_FILE.format(node=self.node)))
        files = Chooser().choose(texts, self.good, self.surroundings.local_network, vnet_sets.lookup(read))
        return node_chains(files.cluster, files.host, self.surroundings.needs).get(Direction.IN)


def _chance(chain: Chain | None, packet: Packet) -> int:
    """Returns 2 if the packet passes, 0 if it does not, and 1 if that depends on something unknown."""
    if chain is None:
        return 2
    packets = [packet]
    if packet.version == 6:  # the neighbour that asks is the caller, or else a router
        packets.append(
            Packet(6, ICMPV6, packet.source, icmp_type=_NEIGHBOUR_SOLICITATION, iface=packet.iface)
        )
    answers = map(chain.explain, packets)
    return min(1 if each.depends_on else 2 * (each.step.action is Action.ACCEPT) for each in answers)


def way_to(caller: Address) -> tuple[Address | None, str | None]:
    """Returns this node's address and interface towards a caller, as far as known. This call blocks."""
    family = socket.AF_INET if caller.version == 4 else socket.AF_INET6
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((str(caller), 9))  # this only looks the route up, and sends nothing
        own = probe.getsockname()[0]
        names = (name for name, entries in psutil.net_if_addrs().items() for e in entries if e.address == own)
        return ipaddress.ip_address(own), next(names, None)
    return None, None
