"""Puts a plan into the kernel. The node's rules and each guest's rules fail alone.

tables = Tables(kernel)
tables.load(plan)           # blocks
tables.refused              # the guests that keep their earlier rules, or are blocked
"""

from __future__ import annotations

import logging
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from kvorum.core.errors import KvorumError
from kvorum.network.firewall import nft
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.plan import Part, Plan

log = logging.getLogger(__name__)

RETRY_S = 300.0
"""The pause until a guest's refused rules are tried again, unless they change."""

_Parts = Mapping[str, Part]


@dataclass(frozen=True, slots=True)
class Refusal:
    """Says why the rules of a guest's cards are not in force."""

    cause: str
    parts: _Parts
    at: float


class Tables:
    """What this node's kernel has. The public mappings are only ever replaced, so any thread may read."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._handles: dict[str, int | None] = {}
        self._searched: _Parts | None = None
        self.loaded: Mapping[str, nft.Table] = {}
        """The tables whose contents are known."""
        self.cards: _Parts = {}
        """The last rules that the kernel has taken for each card. A blocked card is missing."""
        self.refused: Mapping[int, Refusal] = {}

    def forget(self) -> None:
        """Make the next ``load`` replace the whole tables, and try every guest."""
        self.loaded, self.refused, self._searched = {}, {}, None

    def retry(self, vmid: int) -> None:
        """Make the next ``load`` try a guest's refused rules again."""
        self.refused = {other: each for other, each in self.refused.items() if other != vmid}

    def load(self, plan: Plan) -> None:
        """Run one transaction for each table that differs.

        Raises ``KvorumError`` if a table fails, and no single guest is the cause.
        """
        present = self._kernel.handles()
        self.loaded = {n: each for n, each in self.loaded.items() if present.get(n) == self._handles[n]}
        try:
            self._put(nft.NODE_TABLE, plan.node.get(nft.NODE_TABLE))
        finally:
            self._load_guests(plan)

    def _load_guests(self, plan: Plan) -> None:
        guests = defaultdict[int, dict[str, Part]](dict)
        for name, part in plan.cards.items():
            guests[part.card.vmid][name] = part
        self.refused = {
            vmid: each
            for vmid, each in self.refused.items()
            if each.parts == guests.get(vmid) and time.monotonic() < each.at + RETRY_S
        }
        for part in plan.cards.values():
            if part.fault and part.card.vmid not in self.refused:
                self._refuse(part.card.vmid, part.fault, guests)
        known = self.loaded
        try:
            self._put_cards(plan)
        except KvorumError:
            if plan.cards is self._searched:
                raise
            self._searched = plan.cards
            if not (culprits := dict(self._culprits(guests))):
                raise
            for vmid, cause in culprits.items():
                self._refuse(vmid, cause, guests)
            self.loaded = known  # the other guests keep their counters
            self._put_cards(plan)
        self._searched = None

    def _refuse(self, vmid: int, cause: str, guests: Mapping[int, _Parts]) -> None:
        log.error("the firewall rules of guest %d can't be loaded: %s", vmid, cause)
        self.refused = {**self.refused, vmid: Refusal(cause, guests[vmid], time.monotonic())}

    def _put_cards(self, plan: Plan) -> None:
        kept, new, blocked = dict[str, Part](), dict[str, Part](), []
        for name, part in plan.cards.items():
            if part.card.vmid not in self.refused:
                (kept if name in plan.waiting else new)[name] = part
            elif (last := self.cards.get(name)) and last.card.mac == part.card.mac:
                kept[name] = last
            else:
                blocked.append(nft.blocked_card(name))
        cards = kept | new  # a later part decides the contents of a shared set
        parts = [*blocked, *(part.table for part in cards.values())]
        self._put(nft.GUEST_TABLE, nft.guest_table(parts) if parts else None)
        self.cards = cards

    def _put(self, name: str, table: nft.Table | None) -> None:
        old, new = self.loaded.get(name), {name: table} if table else {}
        if old or table:
            script = nft.script({name: old} if old else None, new)
        else:
            script = "".join(f"{line}\n" for line in nft.removal(name)) * (name in self._kernel.handles())
        others = {each: self.loaded[each] for each in self.loaded if each != name}
        if script:
            self.loaded = others  # if this fails, somebody may have changed the table
            if (handles := self._kernel.load(script)) is None:
                return
            self._handles[name] = handles.get(name)
        self.loaded = others | new

    def _culprits(self, guests: Mapping[int, _Parts]) -> Iterator[tuple[int, str]]:
        """Yields the guests whose rules the kernel refuses even alone. The search changes no table."""
        changed = {
            vmid: [part.table for part in parts.values()]
            for vmid, parts in guests.items()
            if vmid not in self.refused and any(self.cards.get(name) != part for name, part in parts.items())
        }

        def search(vmids: Sequence[int]) -> Iterator[tuple[int, str]]:
            if not (cause := self._fault([table for vmid in vmids for table in changed[vmid]])):
                return
            if half := len(vmids) // 2:
                yield from (*search(vmids[:half]), *search(vmids[half:]))
            else:
                yield vmids[0], cause

        sets = [nft.guest_table(tables).sets for tables in changed.values()]
        users = Counter(name for each in sets for name in each)
        shared = nft.Table(sets={name: each[name] for each in sets for name in each if users[name] > 1})
        if changed and not self._fault([shared]):
            yield from search(list(changed))

    def _fault(self, parts: Sequence[nft.Table]) -> str:
        try:
            self._kernel.check(nft.script({}, {nft.PROBE_TABLE: nft.guest_table(parts)}))
        except KvorumError as error:
            return str(error)
        return ""
