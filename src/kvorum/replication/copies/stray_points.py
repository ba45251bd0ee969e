"""Lets the restore points expire that lie outside the replica of the job that has made them.

A failover passes such *stray* points to the replica of another job. A migration leaves them behind if the
target can't hold them, and a job's deletion leaves those that were promised to stay. Each names its job
(``Point.job``), and expires by that job's rules, or at the end of its day. Without the job, it stays.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from kvorum.core.errors import KvorumError
from kvorum.core.keep import replicas as keeping
from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.core.keep.replicas import Promise
from kvorum.core.reconciler import Reconciler
from kvorum.guests.model.snapshot_tree import CURRENT
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.records import primary
from kvorum.replication.records import replica as core
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.records.replica import PREFIX, Point, Replica
from kvorum.replication.records.retention import Dated
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages, identities
from kvorum.storage.snapshot_cost import is_short
from kvorum.store import Store

log = logging.getLogger(__name__)

SWEEP_S = 60.0
ANSWER_S = 10.0


async def history_of(sender: Sender, job: Job) -> list[Dated]:
    """Returns the points that a job keeps on its target, the oldest first. Raises ``KvorumError``."""
    rows = msgspec.convert(await sender.call(job, "points"), list[dict[str, Any]])
    counted = (row for row in rows[::-1] if not {"until", "job", "extra"} & {*row})
    return [Dated(PREFIX + row["point"], row["time"]) for row in counted]


async def leave_behind(store: Store, receiver: Receiver, job: str, home: str) -> None:
    """Set aside what outlasts a deleted job, if there is any, and remove the rest of its replica.

    ``home`` is as in ``primary.removing``. Raises ``KvorumError``.
    """
    replicas = receiver.replicas
    async with receiver.exclusive(job):
        replica = await receiver.own_replica(job)
        if replica is None or replica.abandoned or primary.is_promoted(store, replica):
            return
        if not (rest := core.outlasting(replica)).points:
            return
        if not await replicas.release(job):
            raise ReplicationError(f"replication job {job}: a replica is being read; try again later")
        async with primary.removing(store, replica.vmid, job, home):
            permit = rules.named(core.states(replica) - core.states(rest))
            await replicas.tidy(await replicas.set_aside(job, rest, permit))


class StrayPoints:
    """Judges the stray points on this node."""

    def __init__(
        self, store: Store, storages: Storages, receiver: Receiver, sender: Sender, inventory: Inventory
    ) -> None:
        self._store, self._receiver, self._sender, self._inventory = store, receiver, sender, inventory
        self._storages, self._replicas = storages, receiver.replicas
        self._has_strays = False
        self.reconciler = Reconciler(
            "replicas outside their jobs",
            self.sweep,
            on=[self._replicas.changed.watch],
            every_s=SWEEP_S,
            while_=lambda: self._has_strays,
            pause_s=SWEEP_S,
        )

    async def sweep(self) -> None:
        """Remove the expired points of the replicas that no job updates, and tell runs of the others."""
        replicas, holds = await asyncio.to_thread(self._replicas.all), self._receiver.holds
        replicas = [each for each in replicas if any(point.job for point in each.points)]
        self._has_strays = bool(replicas)
        given_up = NOTHING
        for replica in filter(self._has_guest, replicas) if self._store.membership.quorate else ():
            try:
                permit = await self._expired(replica)
                if not replica.abandoned:
                    given_up |= permit  # a removal would interrupt the replica's run or session
                elif (permit := permit if permit.things else await self._giving_way(replica)).things:
                    await self._remove(replica, permit)
            except (KvorumError, TimeoutError) as error:
                log.debug("guest %d: its expired replicas are deleted later: %s", replica.vmid, error)
        holds.given_up = given_up

    def _has_guest(self, replica: Replica) -> bool:
        """Nothing goes of a guest that is gone, because it may be all that is left."""
        return bool(identities.token_of(self._store, replica.vmid)) and not self._receiver.is_earlier(replica)

    async def _giving_way(self, replica: Replica) -> Permit:
        """Returns the permit for the strays that go next, if their storage is nearly full."""
        thinning = {id for id, job in jobs(self._store).items() if job.retention.gives_way}
        strays = replace(replica, points=tuple(each for each in replica.points if each.job))
        middle = {each.id for each in strays.points if each.job in thinning and not each.until}
        present = Promise(Thing.of_state(replica.vmid, CURRENT), is_retained=True)
        permit = keeping.giving_way([*core.promises(strays, middle, ()), present], thins=True, is_full=True)
        return permit if permit.things and await is_short(self._storages, replica.all_volumes) else NOTHING

    async def _expired(self, replica: Replica) -> Permit:
        by_job = defaultdict[str, list[Point]](list)
        for point in (each for each in replica.points if each.job and not each.until):
            by_job[point.job].append(point)
        retained = {each.id for each in replica.points if not each.job}
        for id, points in by_job.items():
            retained |= await self._retained(jobs(self._store).get(id), points)
        promises = core.promises(replica, retained, ())
        return keeping.expired(promises, await self._receiver.holds.of(replica), now=time.time())

    async def _retained(self, job: Job | None, points: Sequence[Point]) -> set[str]:
        """Returns the ids of the points that their job still keeps."""
        expired = set[str]()
        if job is not None and not job.removing and self._store.membership.is_online(job.target):
            async with asyncio.timeout(ANSWER_S):
                newer = await history_of(self._sender, job)
            strays = [Dated(each.snapshot, each.at) for each in points]
            expired = job.retention.expired(newer, strays, now=time.time()) if newer else expired
        return {each.id for each in points if each.snapshot not in expired}

    async def _remove(self, replica: Replica, permit: Permit) -> None:
        store, vmid, job = self._store, replica.vmid, replica.job
        home = primary.node_of(store, vmid)
        if await self._inventory.doubt(vmid):
            return
        async with self._receiver.exclusive(job):
            is_used = self._replicas.is_held(job) or primary.is_promoted(store, replica)
            if is_used or await self._replicas.current(job) != replica:
                return
            if core.states(replica) <= permit.things:
                async with primary.removing(store, vmid, job, home):
                    await self._receiver.discard(job, permit)
                log.info(
                    "guest %d: removed the replica %s, whose states have expired or given way", vmid, job
                )
                return
            with primary.about(store, vmid):
                if (record := primary.read(store, vmid)) is not None:
                    record.dooming(store.node, job, home)  # a promotion may be about to use the replica
            for point in replica.points:
                if core.things(vmid, [point]) <= permit.things:
                    await self._replicas.remove_point(await self._receiver.replica(job), point.id, permit)
