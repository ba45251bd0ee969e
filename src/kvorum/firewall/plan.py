"""Compiles all that one node filters: its own chains and those of its guests' cards. No I/O."""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.container.lxc.cards import port as container_port
from kvorum.core.memo import MemoEach
from kvorum.firewall import nft
from kvorum.firewall.chains import Card, Needs, card_chains, node_chains
from kvorum.firewall.last_good import Files
from kvorum.firewall.model import ClusterFirewall, Direction, GuestFirewall, HostFirewall, LogLevel
from kvorum.firewall.steps import Chain, single
from kvorum.guests.config import GuestConfig, Nic
from kvorum.guests.container_config import ContainerConfig
from kvorum.guests.vm_config import VmConfig
from kvorum.network.links.filter import Port
from kvorum.network.links.tap import tap_port

_INTERFACE = re.compile(r"(?:tap|veth)([0-9]+)i([0-9]+)")
_Inputs = tuple[ClusterFirewall, HostFirewall, GuestFirewall, Card]


@dataclass(frozen=True, slots=True)
class Plan:
    """What a node's kernel should have."""

    node: Mapping[str, nft.Table] = field(default_factory=dict)
    """The node's table, unless its own firewall is off."""
    cards: Mapping[str, nft.Table] = field(default_factory=dict)
    """The part of each filtered card, by the name of its interface."""
    logs: bool = False

    def tables(self, *, with_cards: bool = True) -> dict[str, nft.Table]:
        """Returns the tables by name."""
        parts = list(self.cards.values()) if with_cards else []
        return {**self.node, **({nft.GUEST_TABLE: nft.guest_table(parts)} if parts else {})}


class Compiler:
    """Remembers each card's result, so that a change of one guest costs little."""

    def __init__(self) -> None:
        self._cluster: ClusterFirewall | None = None
        self._cards: MemoEach[str, _Inputs, tuple[nft.Table, bool]] = MemoEach(_compile_card)
        self._node: MemoEach[None, tuple[ClusterFirewall, HostFirewall, Needs], Plan] = MemoEach(
            lambda _, inputs: _compile_node(*inputs)
        )

    def plan(self, files: Files, needs: Needs, ports: Iterable[Port]) -> Plan:
        """Returns the plan for the cards with ``firewall=1``. The cluster's firewall must be in force."""
        if files.cluster is not self._cluster:  # comparing large IP sets for each card would take longer
            self._cluster = files.cluster
            self._cards.keep_only(())
        own = self._node.of(None, (files.cluster, files.host, needs))
        cards = {
            port.name: self._cards.of(port.name, (files.cluster, files.host, guest, card_of(port)))
            for port in ports
            if (guest := files.guests.get(port.vmid)) is not None and guest.options.enable
        }
        self._cards.keep_only(cards)
        logs = own.logs or any(logs for _, logs in cards.values())
        return Plan(own.node, {name: part for name, (part, _) in cards.items()}, logs)


def _compile_node(cluster: ClusterFirewall, host: HostFirewall, needs: Needs) -> Plan:
    chains = node_chains(cluster, host, needs)
    tables = {nft.NODE_TABLE: nft.node_table(chains, cluster.options.log_ratelimit)} if chains else {}
    return Plan(tables, logs=_logs(chains))


def _compile_card(name: str, inputs: _Inputs) -> tuple[nft.Table, bool]:
    cluster, _, _, card = inputs
    chains = card_chains(*inputs)
    return nft.card_part(name, card.vmid, chains, cluster.options.log_ratelimit), _logs(chains)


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
