"""Parses requests for network partitions and packet loss in the lab, and builds nftables rules for them.

The lab's switch consists of three Linux bridges. Each fault is a rule in the ``forward`` hook of nftables'
bridge family (nft(8)), so a fault also affects ARP, broadcasts and guests. The host's own traffic does not
pass that hook. During any fault, the host can still reach Kvorum's web page, and ``kvorum lab exec`` still
works.

This module does no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from kvorum.devtools.lab.plan import LINKS, NETWORKS, Machine


@dataclass(frozen=True, slots=True)
class Partition:
    """Drops all frames from machines in ``sources`` to machines in ``targets`` on ``networks``."""

    sources: frozenset[str]
    targets: frozenset[str]
    networks: tuple[int, ...] = NETWORKS


@dataclass(frozen=True, slots=True)
class Loss:
    """Drops ``percent`` (0 to 100) of all frames between machines on ``networks``."""

    percent: float
    networks: tuple[int, ...] = NETWORKS


@dataclass(frozen=True, slots=True)
class Faults:
    """All active network faults. There can be many partitions, but only one setting for packet loss."""

    partitions: tuple[Partition, ...] = ()
    loss: Loss | None = field(default=None)

    def with_partitions(self, added: Sequence[Partition]) -> Faults:
        """Returns a copy that also has the partitions in ``added``."""
        new = tuple(p for p in added if p not in self.partitions)
        return Faults(self.partitions + new, self.loss)

    def with_loss(self, loss: Loss) -> Faults:
        """Returns a copy with the new packet loss setting ``loss``.

        A value of 0 percent ends the packet loss.
        """
        return Faults(self.partitions, loss if loss.percent else None)

    def describe(self) -> list[str]:
        """Returns each fault as a sentence for ``status``."""
        sentences = []
        for partition in self.partitions:
            sources, targets = (",".join(sorted(s)) for s in (partition.sources, partition.targets))
            sentences.append(f"nothing passes from {sources} to {targets}{_link_suffix(partition.networks)}")
        if self.loss:
            sentences.append(
                f"{self.loss.percent:g} % of all frames are lost{_link_suffix(self.loss.networks)}"
            )
        return sentences


def parse_partition(text: str, machines: Iterable[str], link: int | None = None) -> list[Partition]:
    """Parse the description of a network partition.

    ``A,B|C`` cuts off the machines A and B from C, in both directions. Each further ``|`` adds another side.
    ``A>B`` blocks only the traffic from A to B. With ``link``, the partition affects only Corosync's link 0
    or 1. Without ``link``, it affects both links and the guests' network.

    Raises ``ValueError`` with a message for the user if the text or the link is invalid.
    """
    networks = _networks(link)
    machine_names = frozenset(machines)
    one_way = ">" in text
    if one_way == ("|" in text):
        raise ValueError(f"'{text}' is not a partition: write 'n1,n2|n3', or 'n1>n2' for one way only")
    sides = [_parse_side(part, text, machine_names) for part in re.split(r"[|>]", text)]
    if one_way and len(sides) != 2:
        raise ValueError(f"'{text}' is not a partition: one '>' at most, as in 'n1>n2'")
    seen: set[str] = set()
    for side in sides:
        if duplicates := sorted(seen & side):
            raise ValueError(f"'{text}' is not a partition: {duplicates[0]} is on both sides")
        seen |= side
    if one_way:
        return [Partition(sides[0], sides[1], networks)]
    return [Partition(a, b, networks) for a in sides for b in sides if a != b]


def parse_loss(percent: float, link: int | None = None) -> Loss:
    """Returns a packet loss of ``percent``. Raises ``ValueError`` if that is not between 0 and 100."""
    if not 0 <= percent <= 100:
        raise ValueError(f"a loss of {percent:g} percent is not possible; use 0 to 100")
    return Loss(percent, _networks(link))


def ruleset(faults: Faults, machines: Sequence[Machine]) -> str:
    """Returns the nftables script that replaces all active faults by ``faults`` in one step (nft -f)."""
    by_name = {machine.name: machine for machine in machines}
    lines = ["table bridge faults", "delete table bridge faults", "table bridge faults {", "  chain cut {"]
    lines.append("    type filter hook forward priority 0; policy accept;")
    for partition in faults.partitions:
        for network in partition.networks:
            sources = _ports(partition.sources, by_name, network)
            targets = _ports(partition.targets, by_name, network)
            if sources and targets:
                lines.append(f"    iifname {{ {sources} }} oifname {{ {targets} }} drop")
    if faults.loss:
        ports = ", ".join(f'"{m.port(n)}"' for m in machines for n in m.networks if n in faults.loss.networks)
        rate = round(faults.loss.percent * 100)  # lost frames per 10,000
        match = "" if rate == 10000 else f"numgen random mod 10000 < {rate} "
        lines.append(f"    iifname {{ {ports} }} {match}drop")
    lines += ["  }", "}"]
    return "\n".join(lines) + "\n"


def _ports(names: frozenset[str], machines: dict[str, Machine], network: int) -> str:
    selected = (machines[name] for name in sorted(names))
    return ", ".join(f'"{machine.port(network)}"' for machine in selected if network in machine.networks)


def _parse_side(part: str, text: str, machine_names: frozenset[str]) -> frozenset[str]:
    names = [name.strip() for name in part.split(",")]
    for name in names:
        if name not in machine_names:
            raise ValueError(
                f"'{text}' is not a partition: there is no machine '{name}', only "
                f"{', '.join(sorted(machine_names))}"
            )
    return frozenset(names)


def _networks(link: int | None) -> tuple[int, ...]:
    if link is None:
        return NETWORKS
    if link not in LINKS:
        raise ValueError(f"there is no link {link}; use 0 or 1")
    return (link,)


def _link_suffix(networks: tuple[int, ...]) -> str:
    return "" if networks == NETWORKS else f" on link {networks[0]}"
