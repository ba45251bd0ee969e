"""Keeps the copies on this node and the record of copies in agreement.

A promotion commits in the store, and the nodes follow afterwards, also after a crash. Each node lists its own
copies, secures the disks that a guest has left on it, and drops the record of a replica that was promoted.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import StillInSync
from kvorum.core.reconciler import Reconciler
from kvorum.core.recovery import DaemonLog, Finisher, Log, Pending, Urgency
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.replication.copies import off_nodes
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.paused_primary import awaits_kill
from kvorum.replication.copies.point_snapshots import removal
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.copies.stray_points import leave_behind
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import FILE, Job, jobs, jobs_of
from kvorum.replication.records.index import LastState
from kvorum.replication.records.record import Record, Refused
from kvorum.replication.records.replica import Replica, unfinished
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import identities
from kvorum.store import Edit, edit_files

RETRY_S = 1.0


class CopyKeeper:
    """Does this node's part after each change of a record."""

    def __init__(
        self,
        manager: GuestManager,
        receiver: Receiver,
        promoter: Promoter,
        inventory: Inventory,
        last_states: LastStates,
    ) -> None:
        self._manager, self._store, self._promoter = manager, manager.store, promoter
        self._receiver, self._replicas = receiver, receiver.replicas
        self._inventory, self._last_states = inventory, last_states
        self.tenures = last_states.tenures
        self.finisher = Finisher(
            "replicas of guests", self._keep_all, _nothing, asyncio.Event(), Urgency.BEFORE_GUESTS,
            retry_s=RETRY_S, follows_membership=True,
        )  # fmt: skip
        files = self._store.on_files(primary.FOLDER, FILE, disk_ids.FOLDER, off_nodes.FOLDER)
        self.waker = Reconciler("copies", self._wake_finisher, on=[files])

    async def _wake_finisher(self) -> None:
        self.finisher.needs_recovery.set()

    async def _keep_all(self, log: Log | None) -> None:
        store = self._store
        await off_nodes.forget(store, store.membership.online)
        replicas, states = await asyncio.to_thread(self._replicas.all), await self._last_states.all()
        own_replicas, own_states, errors = defaultdict(list), defaultdict(list), []
        for replica in replicas:
            own_replicas[replica.vmid].append(replica)
        for state in states:
            own_states[state.vmid].append(state)
        for vmid in sorted({*own_replicas, *own_states, *await self.tenures.all(), *primary.vmids(store)}):
            try:
                await self._keep(vmid, own_replicas[vmid], own_states[vmid])
            except KvorumError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    async def _keep(self, vmid: int, replicas: Sequence[Replica], states: Sequence[LastState]) -> None:
        """Do what one guest needs. ``replicas`` and ``states`` may be outdated; they only spare work."""
        store, failovers = self._store, failover.of(self._store, vmid)
        if awaits_kill(self._manager, vmid):  # the other guests don't wait for that
            self.finisher.needs_recovery.set()
            return
        if not await self.tenures.note(vmid):
            self.finisher.needs_recovery.set()
        if any(primary.is_promoted(store, replica) for replica in replicas):
            await self._receiver.release_promoted(vmid)
        if replicas and not any(each.untidy for each in failovers):  # a failover does this after the start
            await self.settle(vmid)
        await self._last_states.secure(vmid)
        for replica in (each for each in replicas if each.points and not each.abandoned):
            if replica.job not in jobs(store) and self._manager.registry.owner(vmid) is None:
                async with self._receiver.exclusive(replica.job):
                    await self._replicas.abandon(replica.job)
        record = primary.stored(store, vmid)
        if record is None and not (replicas or states):
            return
        if record is None or self._listed(vmid, record, replicas, states) != record or not record.copies:
            await self._list(vmid)

    async def _list(self, vmid: int) -> None:
        """Write this node's entries. A change of the record while the copies are read wakes the finisher."""
        before = primary.stored(self._store, vmid)
        replicas = await asyncio.to_thread(self._replicas.of, vmid)
        states = await self._last_states.of(vmid)

        def change(edit: Edit) -> None:
            is_locked = (config := self._inventory.config(vmid)) is not None and config.lock == "migrate"
            if before is None and is_locked:
                self.finisher.needs_recovery.set()  # a migration without an epoch may be using the copy
            elif primary.stored(self._store, vmid) == before:
                primary.apply(edit, vmid, lambda record: self._listed(vmid, record, replicas, states))

        await edit_files(self._store, change, who=primary.ROOT)

    def _listed(
        self, vmid: int, record: Record, replicas: Sequence[Replica], states: Iterable[LastState]
    ) -> Record:
        """Returns the record with this node's copies, and without a promotion that it has given up."""
        store, node = self._store, self._store.node
        failovers = [each for each in failover.of(store, vmid) if each.source == node]
        names = {
            each.job
            for each in replicas
            if not (self._receiver.is_earlier(each) or primary.is_promoted(store, each))
        }
        names |= {e.snapshot for e in states if not identities.is_earlier(store, vmid, e.identity, e.at)}
        expected = {job.id for job in jobs_of(store, vmid) if job.target == node != record.primary}
        expected |= {each.last_state for each in failovers}
        for copy in record.copies:
            if copy.node == node and copy.name not in names | expected:
                record = record.without(node, copy.name)
        for taken in record.taken:
            if taken.node == node and all(each.job != taken.name for each in replicas):
                record = replace(record, taken=tuple(each for each in record.taken if each != taken))
        for name in names:
            record = record.listing(record.find(node, name))
        if record.promotion is not None and record.promotion.by == node:
            if self._manager.gate.busy(vmid) is None and not failover.pending(store, vmid):
                return record.cancelled()
            self.finisher.needs_recovery.set()
        return record

    async def follow(self, vmid: int) -> None:
        """Make a guest's jobs start here, if it is here with its primary. Raises ``KvorumError``."""
        store, node = self._store, self._store.node

        def change(edit: Edit) -> None:
            if primary.node_of(store, vmid) == node and edit.exists(self._manager.registry.path(vmid)):
                primary.follow_jobs(edit, vmid, node, node)

        await edit_files(store, change, who=primary.ROOT)

    async def settle(self, vmid: int) -> None:
        """Complete the move of a guest whose primary and configuration are here. Raises ``KvorumError``.

        The replica that the guest has come to is released. Another one is set aside if a job needs its name.
        """
        if not self._is_here(vmid):
            return
        guest = self._manager.running(vmid)
        if self._manager.registry.lock(vmid) == "migrate" or (guest is not None and guest.is_incoming):
            self.finisher.needs_recovery.set()  # a migration in sync has a replica on each node
            return
        for replica in await asyncio.to_thread(self._replicas.of, vmid):
            if self._is_in_the_way(replica):
                record = primary.stored(self._store, vmid)
                try:
                    await self._remove(replica, stays_in_sync=record is not None and bool(record.in_sync))
                except StillInSync:
                    await self._remove(replica, stays_in_sync=False)

    async def release(self, vmid: int) -> None:
        """Release a promoted replica at once, so that it no longer claims the guest's disks.

        The caller holds the guest's mutex. Raises ``KvorumError``.
        """
        failovers = failover.of(self._store, vmid)
        if not self._is_here(vmid) or any(each.untidy for each in failovers):
            return
        for replica in await asyncio.to_thread(self._replicas.of, vmid):
            if primary.is_promoted(self._store, replica):
                async with self._receiver.exclusive(replica.job):
                    await self._promoter.release_replica(replica.job, DaemonLog())

    async def _remove(self, replica: Replica, *, stays_in_sync: bool) -> None:
        vmid = replica.vmid
        operation = removal(vmid, stays_in_sync=stays_in_sync)
        async with self._manager.gate.hold(operation), self._receiver.exclusive(replica.job):
            if not self._is_here(vmid):
                return
            if not await self._promoter.release_replica(replica.job, DaemonLog()):
                raise ReplicationError(
                    f"a replica of {self._manager.label(vmid)} is being read; try again later"
                )
            if self._is_in_the_way(await self._replicas.current(replica.job)):
                await self._replicas.set_aside(replica.job)
                await self._receiver.discard(
                    replica.job, unfinished(await self._replicas.current(replica.job))
                )
                self.finisher.needs_recovery.set()

    def _is_here(self, vmid: int) -> bool:
        return self._manager.registry.exists(vmid) and primary.node_of(self._store, vmid) == self._store.node

    def _is_in_the_way(self, replica: Replica | None) -> bool:
        if replica is None:
            return False
        job = jobs(self._store).get(replica.job)
        return primary.is_promoted(self._store, replica) or (job is not None and not job.removing)

    async def remove_with_job(self, job: Job) -> bool:
        """Remove the replica of a deleted job. Returns ``False`` while it may be the guest's last copy.

        Raises ``KvorumError``.
        """
        store, vmid = self._store, job.vmid
        owner, node = self._manager.registry.owner(vmid), primary.node_of(store, vmid)
        if owner is not None and not (owner == node and store.membership.is_online(owner)):
            return False
        await self.settle(vmid)
        if owner is not None and node != store.node:
            await self._last_states.keep_if_unique(job.id)
        with contextlib.suppress(Refused):  # a migration is about to use the replica
            if owner is not None:
                await leave_behind(store, self._receiver, job.id, node)
            await self._receiver.remove(job.id, node)
            return True
        return False


async def _nothing() -> list[Pending]:
    return []
