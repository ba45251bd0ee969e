"""Declares what guests need from the firewall: rules before a card's first packet, and after a migration."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Protocol

from kvorum.core import property_string
from kvorum.core.findings import Finding
from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import Signal
from kvorum.host_network.links.nic import Nic

UNFILTERED = "give the card 'firewall=0' to use it unfiltered"


@dataclass(frozen=True, slots=True)
class Port:
    """A guest's network card, as the firewall sees it."""

    name: str
    """The card's interface on the node, such as ``tap100i0``."""
    vmid: int
    key: str
    nic: Nic
    addresses: Sequence[str] = ()
    """A container's static addresses, without the lengths of their prefixes."""

    @property
    def has_firewall(self) -> bool:
        """Whether its guest's firewall applies to the card. Only ``firewall=0`` prevents that."""
        return _has_firewall(self.nic)

    @property
    def is_behind_nat(self) -> bool:
        """Whether this is a VM's card without a bridge. QEMU itself sends its packets, past any filter."""
        return self.nic.bridge is None and self.name.startswith("tap")


@dataclass(frozen=True, slots=True)
class Filtering:
    """Which cards a node must filter, and whether it can. Nodes publish it, so fields may only be added."""

    guests: frozenset[int] = frozenset()
    """The cluster's guests whose rules would be in force on the node."""
    tracks_bridges: bool = True
    unusable: Mapping[str, str] = field(default_factory=dict)
    """Says for each guests' network that the node can't offer why that is so, and what to do."""
    refusals: Mapping[str, Finding] = field(default_factory=dict)
    """The same as findings. Nodes before Kvorum 0.6 publish only ``unusable``."""

    def refusal(self, bridge: str) -> Finding | None:
        """Returns why the node can't offer a guests' network."""
        text = self.unusable.get(bridge)
        return self.refusals.get(bridge) or (Finding.in_plain(text) if text else None)

    def check(self, vmid: int, key: str, nic: Nic, *, is_behind_nat: bool) -> None:
        """Raise ``GuestError`` if a card should be filtered, but can't be, or if its network is unusable."""
        if refusal := self.unusable.get(nic.bridge or ""):
            raise GuestError(f"{key}: {refusal}")
        if vmid not in self.guests or not _has_firewall(nic):
            return
        if is_behind_nat:
            raise GuestError(f"{key} can't be filtered without a bridge; add bridge=BRIDGE, or {UNFILTERED}")
        if not self.tracks_bridges:
            raise GuestError(
                f"{key} can't be filtered, because this node's kernel can't track connections on a bridge "
                f"(it lacks nf_conntrack_bridge); boot Debian's kernel, or {UNFILTERED}"
            )


def _has_firewall(nic: Nic) -> bool:
    return property_string.boolean(nic.options.get("firewall", "1"))


class CardRules(Protocol):
    """A feature that must have its rules in force for the cards of this node's guests."""

    def filtering(self) -> Filtering:
        """Returns the facts by which ``admit`` refuses a card."""

    async def admit(self, port: Port) -> None:
        """Put a card's rules and network in force. Call this before its interface is created or connected.

        Raises ``GuestError`` if the card should be filtered, but can't be, or if it gets no address.
        """

    async def hand_over(self, vmid: int, target: str, warn: Callable[[str], None]) -> None:
        """Copy a migrating guest's open connections to the target. A failure is only a warning."""


class CardFilter(CardRules, Protocol):
    """Filters the cards of this node's guests."""

    changed: Signal
    """Tells that ``filtering`` may have changed."""


class CardFilters:
    """Implements ``CardFilter`` with the rules of all features, in the order in which they were added."""

    def __init__(self) -> None:
        self.changed = Signal()
        self._all: list[CardRules] = []

    def add(self, rules: CardRules) -> None:
        self._all.append(rules)

    def filtering(self) -> Filtering:
        found = [rules.filtering() for rules in self._all]
        return Filtering(
            guests=frozenset[int]().union(*(each.guests for each in found)),
            tracks_bridges=all(each.tracks_bridges for each in found),
            unusable={name: text for each in found for name, text in each.unusable.items()},
            refusals={name: reason for each in found for name, reason in each.refusals.items()},
        )

    async def admit(self, port: Port) -> None:
        for rules in self._all:
            await rules.admit(port)

    async def hand_over(self, vmid: int, target: str, warn: Callable[[str], None]) -> None:
        for rules in self._all:
            await rules.hand_over(vmid, target, warn)


@asynccontextmanager
async def changing(card_filter: CardFilter, old: Port, new: Port) -> AsyncIterator[None]:
    """Surrounds the change of a connected card. It stays filtered as long as either setting asks for that."""
    try:
        if new.has_firewall:
            await card_filter.admit(new)
        yield
    except BaseException:
        with suppress(GuestError):
            await card_filter.admit(old)
        raise
    if not new.has_firewall:
        await card_filter.admit(new)
