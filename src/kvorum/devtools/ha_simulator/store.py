"""Simulates the configuration store: the transaction order, the cluster membership, and each node's copy.

A *view* is a group of nodes that have formed a cluster membership. A transaction commits at once if the
sender's view has quorum and has lost no member. Otherwise, the transaction stays pending on the nodes that
received it. It commits when one of these nodes joins a view with quorum, possibly much later.

A node's copy may already show a pending transaction, even one that will never commit.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from kvorum.ha.manager.crm import EMPTY, Owner, Record, StoredState, Transaction


def carry_out(change: Transaction, state: StoredState, version: int) -> StoredState | None:
    """Apply ``change`` to ``state``, and return the new state with the version ``version``.

    Returns ``None`` if a file in ``state`` does not have the version that the change expects.
    """
    if change.status_version not in (None, state.status_version):
        return None
    if any(state.owners[sid].version != expected for sid, expected in change.owner_versions.items()):
        return None
    versions = {node: record.version for node, record in state.records.items()}
    if any(versions.get(node) != expected for node, expected in change.record_versions.items()):
        return None
    if any(old not in (None, state.waivers.get(node)) for node, old in change.waivers.items()):
        return None
    if any(state.marks.get(mark) != expected for mark, expected in change.unmark.items()):
        return None
    if replace(change, status_version=None, record_versions={}) == EMPTY:
        return state
    records = {node: record for node, record in state.records.items() if node not in change.release}
    records |= {node: Record(version, boot) for node, boot in change.fence.items() if node not in records}
    changed = replace(state, version=version, records=records)
    if change.move:
        moved = {sid: Owner(node, version) for sid, node in change.move.items()}
        changed = replace(changed, owners={**state.owners, **moved})
    if change.late_resets:
        changed = replace(changed, late_resets={**state.late_resets, **change.late_resets})
    if change.waivers:
        kept = {node: old for node, old in state.waivers.items() if node not in change.waivers}
        written = {node: version for node, old in change.waivers.items() if old is None}
        changed = replace(changed, waivers=kept | written)
    if change.marks or change.unmark:
        marks = {mark: old for mark, old in state.marks.items() if mark not in change.unmark}
        changed = replace(changed, marks=marks | dict.fromkeys(sorted(change.marks), version))
    if change.status is not None:
        changed = replace(changed, status=change.status, status_version=version)
    return changed


@dataclass(frozen=True, slots=True)
class View:
    """A cluster membership. All members agree that they can reach each other."""

    members: frozenset[str]
    quorate: bool
    since: float
    by_device: bool = False
    """Whether the nodes in ``members`` need the quorum device's vote to have quorum."""


Answer = Callable[[bool], None]


@dataclass(slots=True)
class _Pending:
    node: str
    boot: int
    change: Transaction
    on_answer: Answer
    holders: frozenset[str]
    """The nodes that have received the change."""
    done: bool | None = None
    """Whether the change was committed, or ``None`` if that is not decided yet.

    The result is kept here until it can be delivered to the sender.
    """


class Store:
    """Simulates the cluster's configuration store, including each node's copy of it."""

    def __init__(self, files: StoredState, nodes: Iterable[str]) -> None:
        self.files = files
        self.states = dict.fromkeys(nodes, files)
        """The state that each node's store shows, by node."""
        self.views: dict[str, View | None] = dict.fromkeys(self.states)
        self.broken = set[str]()
        """The nodes that have lost contact with another member and have not formed a new membership yet."""
        self.conflicts = self.overtaken = 0
        self.on_commit: Callable[[Transaction], None] = lambda change: None
        self._pending: list[_Pending] = []
        self._versions = itertools.count(2)

    def send(
        self, node: str, boot: int, change: Transaction, on_answer: Answer, reached: Collection[str] = ()
    ) -> None:
        """Send a change to the store. The store answers by calling ``on_answer(committed)``.

        The sender is ``node``, and ``boot`` is its boot number, which grows with each boot.

        The change stays pending if the sender lacks quorum or has lost contact with another node. ``reached``
        lists the nodes that receive the pending change anyway. Those nodes show the change at once.
        """
        view = self.views[node]
        if view is not None and view.quorate and node not in self.broken:
            on_answer(self._commit(change))
            return
        self.overtaken += 1
        reached = view.members.intersection(reached) if view is not None else frozenset()
        self._pending.append(_Pending(node, boot, change, on_answer, reached | {node}))
        for member in sorted(reached):
            before = self.states[member]
            self.states[member] = carry_out(change, before, next(self._versions)) or before

    def form(self, view: View, boots: Mapping[str, int]) -> None:
        """Form the cluster membership ``view``. If it has quorum, commit its members' pending changes.

        ``boots`` maps each member to its current boot number, which grows with each boot. A member that has
        rebooted since it sent a change gets no answer.
        """
        for node in view.members:
            self.views[node] = view
            self.broken.discard(node)
        if not view.quorate:
            return
        for node in view.members:
            self.states[node] = self.files
        waiting, self._pending = self._pending, []
        for pending in waiting:
            sender_is_member = pending.node in view.members
            if sender_is_member and pending.boot != boots[pending.node]:
                sender_is_member, pending.holders = False, pending.holders - {pending.node}
            if pending.done is None and (sender_is_member or pending.holders & view.members):
                pending.done = self._commit(pending.change)
            if sender_is_member and pending.done is not None:
                pending.on_answer(pending.done)
            elif pending.holders:
                self._pending.append(pending)

    def _commit(self, change: Transaction) -> bool:
        files = carry_out(change, self.files, next(self._versions))
        if files is None:
            self.conflicts += 1
            return False
        self.files = files
        self.on_commit(change)
        for node, view in self.views.items():
            if view is not None and view.quorate and node not in self.broken:
                self.states[node] = files
        return True
