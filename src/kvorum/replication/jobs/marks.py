"""Writes the ``Mark`` that says that a stopped guest's replicas have everything, and withdraws it in time.

The invariant: while a mark stands in the store, no operation has changed the guest's disks since the marked
restore points. So each operation that may change them first withdraws the mark, and fails if it can't. A
running guest has no standing mark, so its runs write nothing to the store.
"""

from __future__ import annotations

import time
from collections import Counter

import msgspec

from kvorum.core.keyed_locks import KeyedLocks
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.guests.model.registry import config_file, path_on
from kvorum.replication.records.freshness import Mark, mark_path
from kvorum.replication.records.freshness_reader import read_mark
from kvorum.store import Edit, Store, edit_files

_REWIND = frozenset({Kind.ROLLBACK, Kind.RESTORE})


class Marks(Participant):
    """Keeps the marks of this node's guests true."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.writes = Counter[int]()
        """How many operations may have changed each guest's disks since the daemon started."""
        self.rewinds = Counter[int]()
        """How many of these operations were rollbacks or restores."""
        self._writes_at_mark = Counter[int]()
        """Each guest's entry in ``writes`` when its mark was last set."""
        self._locks = KeyedLocks[int]()
        self._in_doubt = set[int]()
        """The guests for which a write of the mark has failed. The write may still reach the store."""

    async def prepare(self, operation: Operation) -> None:
        """Withdraw the guest's mark before an operation may change the disks. Raises ``KvorumError``."""
        if operation.may_write and operation.kind is not Kind.START:
            await self._before_writes(operation)

    async def before_boot(self, operation: Operation) -> None:
        """A start withdraws the mark last, so that HA can use the replica if the disks don't open."""
        await self._before_writes(operation)

    async def _before_writes(self, operation: Operation) -> None:
        vmid = operation.vmid
        self.writes[vmid] += 1
        if operation.kind in _REWIND:
            self.rewinds[vmid] += 1
        async with self._locks[vmid]:
            if vmid in self._in_doubt or self._concerns_mark(operation):
                await self._withdraw(vmid, time.time())

    async def set(self, vmid: int, job: str, at: float, writes: int) -> bool:
        """Record that a job's restore point of the time ``at`` has everything. Raises ``KvorumError``.

        ``writes`` is the guest's entry in ``self.writes`` from before the run, when the guest was stopped. If
        an operation has begun since then, nothing is recorded, and the result is ``False``.
        """
        node = self._store.node

        def change(edit: Edit) -> None:
            before = self._standing(vmid)
            points = before.points if before is not None and before.node == node else {}
            if edit.original(path_on(edit.store, node, vmid)) is not None:
                edit.write(mark_path(vmid), msgspec.json.encode(Mark(node=node, points={**points, job: at})))

        async with self._locks[vmid]:
            if self.writes[vmid] != writes:
                return False
            self._in_doubt.add(vmid)
            self._writes_at_mark[vmid] = writes
            await edit_files(self._store, change, who="root@pam")
            self._in_doubt.discard(vmid)
            return True

    async def withdraw(self, vmid: int) -> None:
        """Withdraw a guest's mark before another guest may write to its disks. Raises ``KvorumError``."""
        self.writes[vmid] += 1
        async with self._locks[vmid]:
            if vmid in self._in_doubt or self._standing(vmid) is not None:
                await self._withdraw(vmid, time.time())

    async def revoke(self, vmid: int) -> None:
        """Withdraw a mark that should not stand, without vouching for any time. Raises ``KvorumError``."""
        if self._standing(vmid) is not None:
            async with self._locks[vmid]:
                await self._withdraw(vmid, 0.0)

    def is_outdated(self, vmid: int) -> bool:
        """Returns whether a mark stands that this daemon has withdrawn. A split cluster can bring it back."""
        if self.writes[vmid] == self._writes_at_mark[vmid] or self._locks[vmid].locked():
            return False
        return (mark := self._standing(vmid)) is not None and mark.node == self._store.node

    def _standing(self, vmid: int) -> Mark | None:
        mark = read_mark(self._store, vmid)
        return mark if mark is not None and mark.until is None else None

    def _concerns_mark(self, operation: Operation) -> bool:
        mark, node = self._standing(operation.vmid), self._store.node
        if mark is None or mark.node == node:
            return mark is not None
        # A failover leaves the lost node's disks alone, and may need the mark again for the next replica.
        is_here = config_file(self._store, node, operation.vmid) is not None
        return is_here and operation.kind is not Kind.TAKE_OVER

    async def _withdraw(self, vmid: int, until: float) -> None:
        def change(edit: Edit) -> None:
            # Always write, so that the precondition of a write that is still under way fails.
            mark = read_mark(self._store, vmid) or Mark(node=self._store.node, points={})
            if mark.until is None:
                mark = msgspec.structs.replace(mark, until=until)
            edit.write(mark_path(vmid), msgspec.json.encode(mark))

        await edit_files(self._store, change, who="root@pam")
        self._in_doubt.discard(vmid)
