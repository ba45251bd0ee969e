"""Looks after this node's replicas between their runs."""

from __future__ import annotations

import asyncio
import contextlib
import time

from kvorum.core.errors import KvorumError
from kvorum.replication.transfer.replica import Replica
from kvorum.replication.transfer.target import Receiver
from kvorum.store import Store

WATCH_S = 10.0
"""How often the target checks that the volumes of its replicas still exist."""
CHECK_S = 3600.0
"""How often the target lists the snapshots of its replicas between runs. Each list may take a process."""


class ReplicaWatch:
    """Finds lost volumes and restore points, and ends the sessions and runs that are over."""

    def __init__(self, store: Store, receiver: Receiver) -> None:
        self._store, self._receiver = store, receiver
        self._replicas, self._sessions = receiver.replicas, receiver.sessions

    async def watch_points(self, checked: asyncio.Event) -> None:
        """Check that the volumes still have their restore points, at once and then every ``CHECK_S``.

        ``checked`` is set after the first round. Runs until it is cancelled.
        """
        waiting: dict[str, float] = {}
        while True:
            waiting = await self._check_points(waiting)
            checked.set()
            await asyncio.sleep(WATCH_S)

    async def _check_points(self, waiting: dict[str, float]) -> dict[str, float]:
        """Check the jobs that are due. ``waiting`` and the result have the time of each next check."""
        replicas = await asyncio.to_thread(self._replicas.all)
        waiting = {replica.job: waiting.get(replica.job, 0.0) for replica in replicas}
        self._receiver.forget_runs(waiting)
        for job in list(waiting):
            if time.monotonic() < waiting[job]:
                continue
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(WATCH_S), self._receiver.locks[job]:
                    replica = await self._receiver.replica(job)
                    if not replica.lent and await self._replicas.check(job):
                        await self._receiver.stop_serving(job)
                    if not (
                        (await self._receiver.replica(job)).before_loss
                        or await self._replicas.find_vanished(job)
                    ):
                        waiting[job] = time.monotonic() + CHECK_S
        return waiting

    async def watch_volumes(self) -> None:
        """Look for vanished volumes, and for sessions that are over. Runs until it is cancelled."""
        for job in list(self._sessions.attached()):
            async with self._receiver.locks[job]:  # an interrupted merge may be holding the guest's writes
                await self._sessions.settle(job)
        while True:
            await self._check_volumes()
            await asyncio.sleep(WATCH_S)

    async def _check_volumes(self) -> None:
        for replica in await asyncio.to_thread(self._replicas.all):
            with contextlib.suppress(KvorumError, TimeoutError):
                if not self._receiver.locks[replica.job].locked():
                    await self._replicas.watch(replica.job, WATCH_S)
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
