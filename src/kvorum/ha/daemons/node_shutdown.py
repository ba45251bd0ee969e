"""Does what a node's shutdown needs besides stopping the guests, so that no write is lost.

    await shutdown.begin(log)            # as early as possible; cancels backups
    ...                                  # the guests shut down
    await shutdown.replicate(log)        # the last runs

``around_guests`` takes these steps for pve-guests, and then waits for the nodes that still need this one.

While the node's shutdown record exists, HA starts the node's guests only from replicas that have everything.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable

from kvorum.api.declaration import TaskLog
from kvorum.api.tasks import TaskRunner
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, until
from kvorum.guests.lifecycle.ordered import WORKERS, walk
from kvorum.guests.model.registry import Registry, owners
from kvorum.ha import closing
from kvorum.ha.agent import Leaving
from kvorum.ha.closing import Closing
from kvorum.ha.daemons.cluster import read_cluster
from kvorum.ha.daemons.leaving import detect_exit_reason
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.model import State
from kvorum.ha.settings.changes import read_file, read_status
from kvorum.ha.settings.config import RESOURCES
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.records.freshness_reader import FreshnessReader, read_mark
from kvorum.replication.records.reports import SyncState
from kvorum.store import Delete, Store, Write

LONG_TASKS = frozenset(
    {"vzdump", "qmclone", "qmmove", "qmimport", "qmrestore", "restoretest", "replicatest", "replicaclone"}
    | {"vzclone", "move_volume", "vzrestore", "qmlaunch"}
)
"""The types of the tasks that a shutdown cancels. They can keep a guest or its disks busy for hours."""
REPLICATE_S, REPLICATE_ALL_S = 300.0, 600.0
"""The time limits for each last run and for all of them. systemd forces a node off after 30 minutes."""
GRACE_S = 3.0
"""How long a node waits for other nodes to say that they shut down too. A UPS doesn't reach all at once."""
WAIT_S = 600.0
"""How long a node waits for other nodes that shut down at the same time."""
LEAVE_SYNC_S = 30.0
"""How long a node waits until the guests that write to its replicas have left sync."""
_TOO_LATE = "the time for its last run is up"


class NodeShutdown:
    """This node's shutdown or reboot."""

    def __init__(
        self,
        store: Store,
        state: Closing,
        tasks: TaskRunner,
        run_job: Callable[[str, Callable[[str], None]], Awaitable[object]],
    ) -> None:
        self._store, self._closing, self._tasks, self._run_job = store, state, tasks, run_job
        self._freshness = FreshnessReader(store)
        self.reconciler = Reconciler("the node's shutdown", self._step)
        self._published = closing.NOTHING

    def announce(self, *, going: bool) -> None:
        """Note that systemd is shutting this node down, or that it no longer is. ``_step`` does the rest."""
        self._closing.state = (self._closing.state or closing.BUSY) if going else closing.NOTHING
        self.reconciler.wake()

    async def _step(self) -> float | None:
        """Keep the published state and the shutdown record true, and cancel long tasks."""
        with contextlib.suppress(KvorumError):
            await self._publish()
        await asyncio.gather(self._update_record(), self._cancel_long_tasks())
        record = self._store.read(shutdown_record_path(self._store.node))
        return closing.REFRESH_S if self._closing.is_under_way or self._published or record else None

    @contextlib.asynccontextmanager
    async def around_guests(self, log: TaskLog) -> AsyncIterator[None]:
        """Surrounds the shutdown of all guests by pve-guests. Does nothing if only that service stops."""
        if not self._closing.state and await detect_exit_reason() is Leaving.RESTART:
            yield
            return
        self.announce(going=True)
        grace_ends = clock.now() + GRACE_S
        await self.begin(log)
        yield
        await self.replicate(log)
        self._closing.state = closing.DONE
        self.reconciler.wake()
        await self._wait_for_others(log, grace_ends)
        await self._wait_until_out_of_sync(log)

    async def begin(self, log: TaskLog) -> None:
        """Write the shutdown record, and cancel the long tasks."""
        self.reconciler.wake()
        await self._update_record()
        for upid in await self._cancel_long_tasks():
            log.line(f"cancelled the task {upid}")

    async def replicate(self, log: TaskLog) -> None:
        """Run each job of this node's guests whose replica lacks something. A failure is a warning."""
        nodes = owners(self._store.guests())
        own = [job for job in jobs(self._store).values() if nodes.get(job.vmid) == self._store.node]
        end = time.monotonic() + REPLICATE_ALL_S

        async def run_jobs(vmid: int, log: TaskLog) -> None:
            for job in own:
                if job.vmid == vmid and not job.removing and (reason := await self._catch_up(job, log, end)):
                    label = Registry(self._store).label(vmid)
                    log.warn(f"The replica of {label} on node '{job.target}' is not up to date: {reason}")

        await walk(sorted({job.vmid for job in own}), WORKERS, run_jobs, log)

    async def _catch_up(self, job: Job, log: TaskLog, end: float) -> str:
        """Bring a job's replica up to date before ``end``. Returns why that failed, or ""."""
        state, membership = self._freshness.of_job(job), self._store.membership
        if state is None or state.is_marked:
            return ""
        if job.disabled:
            return f"job {job.id} is disabled"
        if not membership.is_online(job.target):
            # It announces no replica, but may have gone off after the last run, as in the cluster's shutdown.
            mark = read_mark(self._store, job.vmid)
            is_complete = (
                mark and mark.until is None and mark.node == self._store.node and job.id in mark.points
            )
            return "" if is_complete else "that node is offline"
        if not membership.quorate:
            return "the cluster has no quorum"
        if (left_s := end - time.monotonic()) <= 0:
            return _TOO_LATE
        try:
            async with asyncio.timeout(min(REPLICATE_S, left_s)):
                try:
                    await self._run_job(job.id, log.line)
                except KvorumError:
                    await clock.sleep(closing.REFRESH_S)  # a cancelled task may still be cleaning up
                    await self._run_job(job.id, log.line)
        except TimeoutError:
            return _TOO_LATE
        except KvorumError as error:
            return str(error)
        return ""

    async def _wait_for_others(self, log: TaskLog, grace_ends: float) -> None:
        store, named = self._store, list[str]()

        def is_alone() -> bool:
            has_others = store.membership.quorate and len(store.membership.online) > 1
            return not (has_others and (jobs(store) or self._has_resources()))

        def is_needed() -> bool:
            nodes = owners(store.guests())
            sources = {nodes.get(job.vmid, "") for job in jobs(store).values() if job.target == store.node}
            states, ballot = store.published(closing.NODE_KEY), read_cluster(store).ballot
            waiting = closing.must_wait_for(store.node, states, store.membership.online, sources, ballot)
            if waiting and waiting != named:
                log.line(f"waiting until these nodes have shut their guests down: {', '.join(waiting)}")
                named[:] = waiting
            return bool(waiting)

        events = [store.on_published(closing.NODE_KEY), store.watch, store.watch_membership]
        with contextlib.suppress(TimeoutError):
            await until(is_alone, on=events, within_s=grace_ends - clock.now())
        try:
            await until(lambda: is_alone() or not is_needed(), on=events, within_s=WAIT_S)
        except TimeoutError:
            log.warn(f"This node goes off, although these nodes still need it: {', '.join(named)}")

    async def _wait_until_out_of_sync(self, log: TaskLog) -> None:
        """Wait until no running guest writes to a replica here. Their nodes see that this one is ``DONE``."""
        store, events = self._store, self._freshness.sources()

        def writers() -> list[str]:
            nodes = owners(store.guests())
            states = (
                self._freshness.of_job(job)
                for job in jobs(store).values()
                if job.is_sync and job.target == store.node and nodes.get(job.vmid) in store.membership.online
            )
            return [str(e.vmid) for e in states if e and e.sync and e.sync.state is SyncState.IN_SYNC]

        try:
            await until(
                lambda: not (store.membership.quorate and writers()), on=events, within_s=LEAVE_SYNC_S
            )
        except TimeoutError:
            log.warn(f"This node goes off, so these VMs will wait for a few seconds: {', '.join(writers())}")

    async def _publish(self) -> None:
        state = self._closing.state
        if state or self._published:
            await self._store.publish(closing.NODE_KEY, state, closing.TTL_S)
            self._published = state

    async def _update_record(self) -> None:
        """Write or delete the shutdown record. ``_step`` tries again after a failure."""
        store, path = self._store, shutdown_record_path(self._store.node)
        exists = store.read(path) is not None
        if not store.membership.quorate or exists == self._closing.is_under_way:
            return
        with contextlib.suppress(KvorumError):
            if not exists:
                if self._has_resources():
                    record = Write.of(path, json.dumps({"since": int(time.time())}))
                    await store.transact([record], who="root@pam")
            elif not self._is_being_recovered():
                await store.transact([Delete(path)], who="root@pam")

    def _has_resources(self) -> bool:
        return bool(read_file(self._store, RESOURCES).file.sections)

    def _is_being_recovered(self) -> bool:
        """Returns whether HA has yet to notice that this node is back, and may still choose a replica."""
        return any(
            status.node == self._store.node and status.state in (State.FENCE, State.RECOVERY)
            for status in read_status(self._store).resources.values()
        )

    async def _cancel_long_tasks(self) -> list[str]:
        """Cancel the long tasks if the node shuts down, and return their UPIDs."""
        running = self._tasks.running() if self._closing.is_under_way else []
        upids = [str(record.upid) for record in running if record.upid.type in LONG_TASKS]
        stops = (self._tasks.stop(upid, "the node's shutdown") for upid in upids)
        await asyncio.gather(*stops, return_exceptions=True)  # a slow clean-up must not hold the guests up
        return upids
