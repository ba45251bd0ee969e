"""Looks after this node's replicas between their runs."""

from __future__ import annotations

import asyncio
import contextlib

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.replication.records.config import FILE, jobs_to_here
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.target import Receiver
from kvorum.store import Store

ANSWER_S = 10.0
"""How long a storage may take for a check."""
CHECK_S = 3600.0
"""How often the target lists the snapshots of its replicas between runs. Each list may take a process."""


class ReplicaWatch:
    """Finds lost volumes and restore points, and ends the sessions and runs that are over."""

    def __init__(self, store: Store, receiver: Receiver) -> None:
        self._store, self._receiver = store, receiver
        self._replicas, self._sessions = receiver.replicas, receiver.sessions
        self.checked = asyncio.Event()
        """Set when the restore points have been checked for the first time."""
        self._has_settled = False
        self._due: dict[str, float] = {}
        """When each job's restore points are checked next."""
        sources = [self._replicas.changed.watch, store.on_files(FILE)]
        self.points = Reconciler("earlier replicas", self._check_points, on=sources)
        self.volumes = Reconciler("replica volumes", self._watch_volumes, on=sources)

    async def _check_points(self) -> float | None:
        """Check that the volumes still have their restore points, at once and then every ``CHECK_S``."""
        if self.checked.is_set():
            await _next_tick()
        replicas = await asyncio.to_thread(self._replicas.all)
        waiting = self._due = {replica.job: self._due.get(replica.job, 0.0) for replica in replicas}
        self._receiver.forget_runs(waiting)
        for job in list(waiting):
            if clock.now() < waiting[job]:
                continue
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(ANSWER_S), self._receiver.locks[job]:
                    if await self._receiver.is_intact(job):
                        waiting[job] = clock.now() + CHECK_S
        self.checked.set()
        return min(waiting.values()) - clock.now() if waiting else None

    async def _watch_volumes(self) -> None:
        """Look for vanished volumes and for sessions that are over, at each tick while there are replicas."""
        if self._has_settled:
            await _next_tick()
        else:
            for job in list(self._sessions.attached()):
                async with self._receiver.locks[job]:  # an interrupted merge may hold the guest's writes
                    await self._sessions.settle(job)
            self._has_settled = True
        await self._check_volumes()

    async def _check_volumes(self) -> None:
        replicas = await asyncio.to_thread(self._replicas.all)
        if replicas or jobs_to_here(self._store):
            self.volumes.wake()
        for replica in replicas:
            with contextlib.suppress(KvorumError, TimeoutError):
                if not self._receiver.locks[replica.job].locked():
                    await self._replicas.watch(replica.job, ANSWER_S)
                if (replica.session or replica.owed) and self._store.membership.quorate:
                    await self._end_session_if_over(replica.job)
                elif self._is_cut_off(replica) and await self._receiver.is_large(replica):
                    async with self._receiver.exclusive(replica.job, while_served=True):
                        if self._is_cut_off(await self._receiver.replica(replica.job)):
                            await self._receiver.stop_serving(replica.job)
                            await self._replicas.give_up(replica.job)  # so that a failover needs no rollback

    def _is_cut_off(self, replica: Replica) -> bool:
        """Returns whether a run's source has died, and the next run would repeat all its writes."""
        membership, job = self._store.membership, replica.job
        if (
            not self._replicas.is_receiving(job)
            or not membership.quorate
            or membership.is_online(replica.source)
        ):
            return False
        has_progress = replica.draft or replica.unfinished or replica.detoured or replica.recent
        return not (has_progress or replica.session or self._sessions.keys(job))

    async def _end_session_if_over(self, job: str) -> None:
        if self._receiver.locks[job].locked():
            return
        async with self._receiver.locks[job]:
            replica = await self._receiver.replica(job)
            if replica.owed and (self._receiver.is_busy(replica.vmid) or self._receiver.is_awaited(job)):
                return  # the guest is waiting
            if self._sessions.is_over(replica):
                await self._receiver.stop_serving(job)
                await self._sessions.end(job)
            await self._sessions.settle(job)


async def _next_tick() -> None:
    """A run writes its record many times, and must not meet a check after each."""
    await clock.current().alarm((clock.now() // TICK_S + 1) * TICK_S)
