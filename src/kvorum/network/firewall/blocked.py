"""Finds the rule that blocks a port forward for all clients.

    for forward, block in (await blocks(ctx, forwards)).items():
        warnings.append(block.warning(forward))

A rule that only limits the clients blocks nothing in this sense.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from kvorum.api.declaration import Context
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.guests.model.configs import parse_config
from kvorum.host_network.links.filter import Port
from kvorum.host_network.vnets import stored as networks
from kvorum.host_network.vnets import values
from kvorum.host_network.vnets.forwards import Forward
from kvorum.network.firewall import stored, vnet_sets, vnets
from kvorum.network.firewall.chains import Forwarded, Needs, card_chains, forward_chains
from kvorum.network.firewall.large_files import in_worker
from kvorum.network.firewall.last_good import Chooser, Texts
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.model import CLUSTER_FILE, GUEST_FILE, HOST_FILE, Action, Direction
from kvorum.network.firewall.plan import card_of, ports_of
from kvorum.network.firewall.steps import Chain, Origin, Packet


@dataclass(frozen=True, slots=True)
class Block:
    """The step that blocks a forward."""

    file: str
    """``cluster``, ``host`` or ``guest``."""
    pos: int | None
    """The rule's position in that file, or None for its policy."""
    node: str = ""
    """The node whose own file has the rule."""

    def warning(self, forward: Forward) -> CodedWarning:
        """Returns the warning that names the rule."""
        pos, file, vmid = self.pos, self.file, forward.vmid
        owner = {"cluster": "the cluster", "host": f"node {self.node}", "guest": f"guest {vmid}"}[file]
        rule = f"the policy of {owner}" if pos is None else f"rule {pos} of {owner}"
        remedy = "add a rule that accepts the port" if pos is None else "change or remove that rule"
        cause = ErrorCode.FORWARD_BLOCKED.cause(
            port=f"{forward.protocol.upper()} {values.span(forward.ports)}",
            vmid=vmid,
            why=f"{file}-{'policy' if pos is None else 'rule'}",
            pos=pos or 0,
            node=self.node,
            reason=rule,
        )
        return CodedWarning(f"the firewall blocks the forward of {forward.label} by {rule}; {remedy}", cause)


async def blocks(ctx: Context, forwards: Iterable[Forward]) -> dict[Forward, Block]:
    """Returns those of the forwards that the stored rules block on at least one node, or at their guest."""
    store = ctx.store
    known, read = vnets.NOTHING.updated(store), stored.reader(store)
    targets = {each: target for each in forwards if (target := known.forwarded(each))}
    rules = {each.vmid: text for each in targets if (text := read(GUEST_FILE.format(vmid=each.vmid)))}
    is_armed = stored.is_armed(store)
    if not targets or not (rules or is_armed):
        return {}
    local_network = (await ctx.service(Loader).surroundings()).local_network
    nodes, paths = sorted(networks.reports(store)) or [store.node], dict(store.guests())

    def find() -> dict[Forward, Block]:
        chooser, sets, found = Chooser(), vnet_sets.lookup(read), dict[Forward, Block]()
        for node in nodes:
            texts = Texts(read(CLUSTER_FILE), read(HOST_FILE.format(node=node)), rules)
            files = chooser.choose(texts, None, local_network, sets, is_confirmed=is_armed)
            chains = forward_chains(files.cluster, files.host, Needs(forwards=tuple(targets.values())))
            for forward, target in targets.items():
                if forward not in found and (block := _at_node(node, chains, target)):
                    found[forward] = block
        for forward, target in targets.items():
            if forward in found or files.cluster.is_off or forward.vmid not in files.filtered_guests:
                continue
            with contextlib.suppress(KeyError, KvorumError, ValueError):  # each has a problem of its own
                path = paths[str(forward.vmid)]
                card = _card(known, ports_of(parse_config(forward.vmid, read(path), path)), target)
                guest = files.guests[forward.vmid]
                chains = card_chains(files.cluster, files.host, guest, card_of(card)) if card else {}
                if block := _at_guest(chains, target):
                    found[forward] = block
        return found

    return await in_worker(find)


def _card(known: vnets.Known, ports: Iterable[Port], target: Forwarded) -> Port | None:
    """Returns the filtered card that has the forward's address."""
    filtered = (known.with_leases(port) for port in ports if port.has_firewall)
    return next((port for port in filtered if str(target.address) in port.addresses), None)


def _at_node(node: str, chains: Mapping[Direction, Chain], target: Forwarded) -> Block | None:
    for chain in chains.values():
        for origin in _blocking(chain, Packet(4, target.protocol), target.ports):
            return Block(origin.file or "cluster", origin.pos, node if origin.file == "host" else "")
    return None


def _at_guest(chains: Mapping[Direction, Chain], target: Forwarded) -> Block | None:
    if chain := chains.get(Direction.IN):
        for origin in _blocking(chain, Packet(4, target.protocol, dest=target.address), target.guest_ports):
            return Block("guest", origin.pos)
    return None


def _blocking(chain: Chain, packet: Packet, ports: range) -> Iterator[Origin]:
    """Yields the steps that stop every client of one of the ports."""
    for port in _samples(chain, ports):
        answer = chain.explain(replace(packet, dest_port=port))
        if answer.step.action is not Action.ACCEPT and not answer.depends_on:
            yield answer.step.origin


def _samples(chain: Chain, ports: range) -> Sequence[int]:
    """Returns the first port of each part of a range that the rules treat alike."""
    if len(ports) == 1:
        return ports
    named = (ends for step in chain.rules if step.service for ends in step.service.dest_ports)
    return sorted({ports[0], *(edge for low, high in named for edge in (low, high + 1) if edge in ports)})
