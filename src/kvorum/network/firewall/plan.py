"""Compiles all that one node filters: its own chains and those of its guests' cards. No I/O."""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.core.memo import MemoEach
from kvorum.guests.container.lxc.cards import port as container_port
from kvorum.guests.model.config import GuestConfig, Nic
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig
from kvorum.host_network.links.filter import Port
from kvorum.host_network.links.tap import tap_port
from kvorum.network.firewall import nft
from kvorum.network.firewall.chains import (
    Card,
    Needs,
    card_chains,
    check_count,
    forward_chains,
    forwarded_services,
    node_chains,
)
from kvorum.network.firewall.last_good import Files
from kvorum.network.firewall.model import (
    MAX_GUEST_RULES,
    MAX_LOADED_RULES,
    ClusterFirewall,
    Direction,
    HostFirewall,
    LogLevel,
)
from kvorum.network.firewall.steps import Chain, single

_INTERFACE = re.compile(r"(?:tap|veth)([0-9]+)i([0-9]+)")


@dataclass(frozen=True, slots=True)
class Part:
    """The compiled rules of one card."""

    card: Card
    table: nft.Table
    logs: bool = False
    fault: str = ""
    """Says why the rules can't be compiled."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What a node's kernel should have."""

    node: Mapping[str, nft.Table] = field(default_factory=dict)
    """The node's table, unless its own firewall is off."""
    cards: Mapping[str, Part] = field(default_factory=dict)
    """The part of each filtered card, by the name of its interface."""
    logs: bool = False
    """Whether the node's own rules log packets."""
    waiting: tuple[str, ...] = ()
    """The cards that stay as they are until it is their turn."""

    def tables(self) -> dict[str, nft.Table]:
        """Returns the tables by name."""
        parts = [part.table for part in self.cards.values()]
        return {**self.node, **({nft.GUEST_TABLE: nft.guest_table(parts)} if parts else {})}


class Compiler:
    """Remembers each card's result, so that a change of one guest costs little."""

    def __init__(self) -> None:
        self._files: Files | None = None
        self._last = Plan()
        self._numbers = Counter[int]()
        """How many cards each guest had in the last plan."""
        self._node: MemoEach[None, tuple[ClusterFirewall, HostFirewall, Needs], Plan] = MemoEach(
            lambda _, inputs: _compile_node(*inputs)
        )

    def plan(self, files: Files, needs: Needs, ports: Sequence[Port], turn: str = "") -> Plan:
        """Returns the plan for the cards without ``firewall=0``. The cluster's firewall must not be off.

        If a guest's cards have more than ``MAX_GUEST_RULES`` rules in all, each waits for its ``turn``, so
        that other changes can come between them. The first plan replaces the tables, and leaves none waiting.
        """
        cards, waiting = {}, []
        filtered = files.filtered_guests
        numbers = Counter(port.vmid for port in ports)
        for port in (port for port in ports if port.vmid in filtered):
            part, card = self._last.cards.get(port.name), card_of(port)
            if not part or part.card != card or not self._is_current(files, port, numbers):
                rules = numbers[port.vmid] * files.guests[port.vmid].rule_count(files.cluster)
                if self._files and port.name != turn and MAX_GUEST_RULES < rules <= MAX_LOADED_RULES:
                    waiting.append(port.name)
                else:
                    part = _compile_card(port.name, files, card, rules)
            if part:
                cards[port.name] = part
        queue = dict.fromkeys([*(name for name in self._last.waiting if name in waiting), *waiting])
        own = self._node.of(None, (files.cluster, files.host, needs))
        self._files, self._last = files, Plan(own.node, cards, own.logs, tuple(queue))
        self._numbers = numbers
        return self._last

    def _is_current(self, files: Files, port: Port, numbers: Counter[int]) -> bool:
        if (last := self._files) is None or port.name in self._last.waiting:
            return False
        if self._last.cards[port.name].fault and numbers[port.vmid] < self._numbers[port.vmid]:
            return False
        # ``Chooser`` returns the same objects for the same texts. Comparing large IP sets would take long.
        is_same = last.cluster is files.cluster and last.guests.get(port.vmid) is files.guests[port.vmid]
        return is_same and last.host.options == files.host.options


def _compile_node(cluster: ClusterFirewall, host: HostFirewall, needs: Needs) -> Plan:
    if not (chains := node_chains(cluster, host, needs)):
        return Plan()
    limit = cluster.options.log_ratelimit
    table = nft.node_table(chains, limit)
    nft.add_forwards(table, forward_chains(cluster, host, needs), forwarded_services(needs.forwards), limit)
    return Plan({nft.NODE_TABLE: table}, logs=_logs(chains))


def _compile_card(name: str, files: Files, card: Card, rules: int) -> Part:
    try:
        check_count(rules)
        chains = card_chains(files.cluster, files.host, files.guests[card.vmid], card)
        table = nft.card_part(name, card.vmid, chains, files.cluster.options.log_ratelimit)
    except ValueError as error:
        return Part(card, nft.blocked_card(name), fault=str(error))
    return Part(card, table, _logs(chains))


def _logs(chains: Mapping[Direction, Chain]) -> bool:
    steps = (step for chain in chains.values() for step in (*chain.guards, *chain.rules))
    return any(step.log is not LogLevel.NOLOG for step in steps)


def card_of(port: Port) -> Card:
    """Returns what the rules need to know about a card."""
    addresses = tuple(single(ipaddress.ip_address(address)) for address in port.addresses)
    return Card(port.vmid, port.key, port.nic.mac, addresses)


def ports_of(config: GuestConfig) -> Iterator[Port]:
    """Yields a guest's network cards."""
    if isinstance(config, ContainerConfig):
        yield from (container_port(config.vmid, key, card) for key, card in config.cards.items())
    elif isinstance(config, VmConfig):
        yield from (tap_port(config.vmid, key, nic) for key, nic in config.nics.items())


def running_ports(configs: Sequence[GuestConfig], interfaces: Iterable[str]) -> list[Port]:
    """Returns the cards of running guests. One whose setting is lost or unreadable counts as filtered."""
    ports, vmids = {}, {config.vmid for config in configs}
    for name in interfaces:
        if (match := _INTERFACE.fullmatch(name)) and int(match[1]) in vmids:
            ports[name] = Port(name, int(match[1]), f"net{match[2]}", Nic("", "", "", {"firewall": "1"}))
    for config in configs:
        with contextlib.suppress(ValueError):
            ports |= {port.name: port for port in ports_of(config)}
    return list(ports.values())
