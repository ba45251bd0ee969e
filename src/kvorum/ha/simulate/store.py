"""Models the configuration store: one order of changes, membership views, and what each node sees.

A change is committed while its node's view is quorate and complete. If a new view interrupts it, the change
is committed in the next quorate view of a node that has it, which may be much later. Until then, the nodes
that have the change may show it. So a node that remains without quorum may show a change that never happened.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from kvorum.ha.crm import EMPTY, Owner, Record, Shown, Transaction


def carry_out(change: Transaction, shown: Shown, version: int) -> Shown | None:
    """Return the content after a change, with the given version, or ``None`` if an expectation fails."""
    if change.status_version not in (None, shown.status_version):
        return None
    if any(shown.homes[sid].version != expected for sid, expected in change.home_versions.items()):
        return None
    found = {node: record.version for node, record in shown.records.items()}
    if any(found.get(node) != expected for node, expected in change.record_versions.items()):
        return None
    if replace(change, status_version=None, record_versions={}) == EMPTY:
        return shown
    records = {node: record for node, record in shown.records.items() if node not in change.release}
    records |= {node: Record(version, boot) for node, boot in change.fence.items() if node not in records}
    changed = replace(shown, version=version, records=records)
    if change.move:
        moved = {sid: Owner(node, version) for sid, node in change.move.items()}
        changed = replace(changed, homes={**shown.homes, **moved})
    if change.status is not None:
        changed = replace(changed, status=change.status, status_version=version)
    return changed


@dataclass(frozen=True, slots=True)
class View:
    """A membership that its members agreed on."""

    members: frozenset[str]
    quorate: bool
    since: float
    by_device: bool = False
    """Whether it is quorate only with the quorum device's vote."""


Answer = Callable[[bool], None]


@dataclass(slots=True)
class _Pending:
    node: str
    life: int
    change: Transaction
    on_answer: Answer
    holders: frozenset[str]
    """The nodes that have the change."""
    done: bool | None = None
    """The result, until its node has received it."""


class Store:
    """The stores of all nodes."""

    def __init__(self, files: Shown, nodes: Iterable[str]) -> None:
        self.files = files
        self.shown = dict.fromkeys(nodes, files)
        """What each node sees."""
        self.views: dict[str, View | None] = dict.fromkeys(self.shown)
        self.broken = set[str]()
        """The nodes whose view has lost a member and has not been replaced yet."""
        self.conflicts = self.overtaken = 0
        self.on_commit: Callable[[Transaction], None] = lambda change: None
        self._pending: list[_Pending] = []
        self._versions = itertools.count(2)

    def send(
        self, node: str, life: int, change: Transaction, on_answer: Answer, reached: Collection[str] = ()
    ) -> None:
        """Send a change. ``on_answer`` is called with whether it was committed.

        If the view is broken, the change arrives only at the members in ``reached``, and they show it.
        """
        view = self.views[node]
        if view is not None and view.quorate and node not in self.broken:
            on_answer(self._commit(change))
            return
        self.overtaken += 1
        reached = view.members.intersection(reached) if view is not None else frozenset()
        self._pending.append(_Pending(node, life, change, on_answer, reached | {node}))
        for member in sorted(reached):
            before = self.shown[member]
            self.shown[member] = carry_out(change, before, next(self._versions)) or before

    def form(self, view: View, lives: Mapping[str, int]) -> None:
        """Begin a view. ``lives`` has the current boot number of each member."""
        for node in view.members:
            self.views[node] = view
            self.broken.discard(node)
        if not view.quorate:
            return
        for node in view.members:
            self.shown[node] = self.files
        waiting, self._pending = self._pending, []
        for each in waiting:
            here = each.node in view.members
            if here and each.life != lives[each.node]:
                here, each.holders = False, each.holders - {each.node}
            if each.done is None and (here or each.holders & view.members):
                each.done = self._commit(each.change)
            if here and each.done is not None:
                each.on_answer(each.done)
            elif each.holders:
                self._pending.append(each)

    def _commit(self, change: Transaction) -> bool:
        files = carry_out(change, self.files, next(self._versions))
        if files is None:
            self.conflicts += 1
            return False
        self.files = files
        self.on_commit(change)
        for node, view in self.views.items():
            if view is not None and view.quorate and node not in self.broken:
                self.shown[node] = files
        return True
