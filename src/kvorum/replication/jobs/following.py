"""Makes replication follow the guest: a stop, a snapshot or a change of disks starts a run.

The module compares how a guest looks now with how it looked when its job last began a run. So it needs no
event from each operation, and also notices a crash or an edited configuration.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.memo import MemoEach
from kvorum.core.reconciler import Source, until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.gate import BACKUP_LOCK, Kind
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.operations.point_in_time import Interrupted
from kvorum.replication.copies import point_snapshots
from kvorum.replication.copies.stray_points import history_of
from kvorum.replication.jobs.borrowers import Borrowers
from kvorum.replication.jobs.marks import Marks
from kvorum.replication.records import carried, contents
from kvorum.replication.records.config import Job
from kvorum.replication.records.freshness import Freshness, Unusable
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.retention import in_disks
from kvorum.replication.sync.source import Sessions
from kvorum.replication.transfer import renewal
from kvorum.replication.transfer.progress import Progress
from kvorum.replication.transfer.room import DoesNotFit
from kvorum.replication.transfer.source import Sender, Sent, replicated
from kvorum.storage import Storages

QUIET_S = 0.9
"""How long a changed guest must be left alone before its run starts.

So a script that stops a guest and then starts, migrates or destroys it does not wait for a run.
"""
ANNOUNCEMENT_S = 15.0
"""How long a run waits until the target has told the cluster about the new restore point."""


class _Look(NamedTuple):
    """What decides whether a guest needs a run."""

    disks: object
    """Changes with the guest's replicated disks, their sizes, snapshots and borrowers, and a rollback."""
    stopped: int | None
    """The guest's entry in ``Marks.writes`` if nothing can write to its disks now, or else ``None``."""


class _Traces(NamedTuple):
    """What tools outside Kvorum leave changed."""

    settings: Mapping[str, str]
    times: object
    """When each image was last written, and how often the tracker has noticed a write."""


class Follower:
    """Tells the runner which jobs need a run, and runs them."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        sender: Sender,
        marks: Marks,
        reader: FreshnessReader,
        borrowers: Borrowers,
        sessions: Sessions,
    ) -> None:
        self._manager, self._storages, self._sender = manager, storages, sender
        self._marks, self._reader, self._borrowers = marks, reader, borrowers
        self._sessions = sessions
        self._disks: MemoEach[int, GuestConfig, object] = MemoEach(self._disks_of)
        self._seen: dict[str, _Look] = {}
        """How each job's guest looked when the job last began a run, or was last made due."""
        self._changed: dict[str, tuple[object, float]] = {}
        """Each changed guest's look and count of operations, and the monotonic time since which they hold."""
        self._was_usable: dict[str, bool] = {}
        """Whether each job's replica has been usable since the job last began a run, or was last made due."""
        self._foreign_writes: dict[int, int] = {}
        """How many writes by other tools each guest had at its last run."""
        self._checked: dict[str, _Traces] = {}
        """The traces of each stopped guest when its replica got everything."""
        self._settled: dict[str, object] = {}
        """What ``due`` knew of each guest when it last found nothing to do or to wait for."""
        self.gave_way_at: dict[int, float] = {}
        """When restore points in each guest's own disks have last given way, in Unix seconds."""
        self._baselines: dict[str, renewal.Baseline] = {}
        self.is_waiting = False
        """Whether the result of ``due`` may change without an event."""

    def sources(self) -> list[Source]:
        """Returns the events for ``due``, besides those of ``FreshnessReader``."""
        return [self._manager.changes, self._manager.gate.changed.watch]

    async def due(self, jobs: Mapping[str, Job], reachable: Collection[str]) -> list[str]:
        """Returns the jobs that need a run outside their schedule. Each change is reported once.

        ``jobs`` are the enabled jobs of this node, and ``reachable`` are the nodes whose daemons run.
        """
        for known in (self._seen, self._changed, self._was_usable, self._checked, self._baselines):
            for id in known.keys() - jobs.keys():
                del known[id]
        self._disks.keep_only({job.vmid for job in jobs.values()})
        due, borrowed = [], self._borrowers.running() if jobs else {}
        self.is_waiting = False
        manager, copies = self._manager, self._reader.copies() if jobs else {}
        cluster = manager.store.version, manager.store.membership, reachable, borrowed
        settled, self._settled = self._settled, {}
        for id, job in jobs.items():
            vmid, has_changed = job.vmid, False
            is_used = manager.running(vmid) is not None or vmid in borrowed
            is_outdated = not is_used and self._marks.is_outdated(vmid)
            # Judging a guest is too slow to repeat for each run of another. It depends only on these facts.
            facts = (
                cluster, copies.get(vmid), is_used, is_outdated, manager.gate.busy(vmid),
                self._marks.writes[vmid], self._seen.get(id), self._was_usable.get(id),
            )  # fmt: skip
            try:
                if settled.get(id) != facts:
                    if is_used or is_outdated:  # only a QEMU that bypassed the gate leaves a mark
                        await self._marks.revoke(vmid)
                    look = self._look(vmid, borrowed)
                    has_changed = self._has_changed(job, look, is_reachable=job.target in reachable)
                if id not in self._changed:
                    self._settled[id] = facts
                if self._sessions.is_due(job, reachable) or has_changed:
                    due.append(id)
                self.is_waiting |= id in self._changed or (job.is_sync and is_used)
            except KvorumError:  # the job's next run reports the error
                self.is_waiting = True
        return due

    async def run(self, job: Job, log: TaskLog, *, forced: bool, extra: bool) -> Sent:
        """Bring a job's replica up to date. Raises ``KvorumError``.

        Unless the run is ``forced``, a replica that has everything is left as it is. ``extra`` is passed to
        ``Sender.run``.
        """
        look = self._seen[job.id] = self._look(job.vmid, self._borrowers.running())
        self._was_usable[job.id] = False
        traces = await self._traces(job.vmid) if look.stopped is not None else None
        if not forced and await self._is_idle(job, traces):
            log.line(f"{self._manager.label(job.vmid)} is stopped, and its replica has everything")
            return Sent(time.time(), 0)
        if not (forced or extra) and (renewed := await self._renew(job)) is not None:
            log.line(f"{self._manager.label(job.vmid)} has not changed, so its replica is up to date")
            self._was_usable[job.id] = True
            return renewed
        job = replace(job, freezes=True) if forced else job
        guest = self._manager.vm(job.vmid)
        tpm = await renewal.tpm_digest(self._storages, guest.config) if guest is not None else None
        checked = self._checked.pop(job.id, None)
        if checked and traces and checked.times != traces.times and self._is_marked(job):
            await self._marks.revoke(job.vmid)  # the mark is false, and this run may fail
        try:
            sent = await self._sender.places.run(
                job.id, log, partial(self._sessions.run, job, log, extra=extra)
            )
        except Interrupted as error:
            log.line(f"{error}, so the run begins again")
            return await self.run(job, log, forced=forced, extra=extra)
        except DoesNotFit:
            if not (count := await self._sender.make_room(job)):
                raise
            log.warn(
                f"the run does not fit on node '{job.target}', so earlier replicas have given way ({count})"
            )
            return await self.run(job, log, forced=forced, extra=extra)
        self._baselines[job.id] = renewal.Baseline(sent.id, tpm)
        if not sent.extra:
            await self._expire_snapshots(job, log)
        marked = False
        if look.stopped is not None and self._manager.running(job.vmid) is None:
            marked = await self._marks.set(job.vmid, job.id, sent.at, look.stopped)
        if marked and traces is not None:
            self._checked[job.id] = traces
        # A run waits only if the state changes its kind, because frequent runs and migrations can't wait.
        if marked or not self._is_usable(job):
            await self.until_announced(job, sent.at)
        self._was_usable[job.id] = self._is_usable(job)
        return sent

    async def _renew(self, job: Job) -> Sent | None:
        must_join = job.is_sync and not self._sessions.standing(job.vmid)
        if must_join or job.id not in self._baselines or not self._is_usable(job):
            return None
        await self._sessions.spare_replica(job)
        return await renewal.renew(self._manager, self._sender, job, self._baselines[job.id])

    def progress(self, job: str) -> Progress:
        """Returns how far a job's latest run is."""
        if job in self._sender.places.waiting:
            return Progress(is_bulk=True, can_make_way=True)  # it has nothing to lose
        return self._sender.progress[job]

    async def _expire_snapshots(self, job: Job, log: TaskLog) -> None:
        """Let a new restore point displace one that lies in the guest's own disks."""
        try:
            if in_disks(self._manager.registry.config(job.vmid), job.id):
                times = await history_of(self._sender, job)
                if await point_snapshots.expire(self._manager, self._storages, job, times, log):
                    self.gave_way_at[job.vmid] = time.time()
        except KvorumError as error:
            log.warn(f"an expired replica stays until the next run: {error}")

    async def until_announced(self, job: Job, at: float) -> bool:
        """Wait until the cluster knows a restore point. Returns ``False`` after ``ANNOUNCEMENT_S``."""

        def lagging() -> Freshness | None:
            state = self._reader.of_job(job)
            return state if state is not None and state.at < at else None

        def is_decided() -> bool:
            return (state := lagging()) is None or state.unusable is Unusable.TARGET_OFF

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANNOUNCEMENT_S):
                await until(is_decided, on=self._reader.sources())
        return lagging() is None

    def _has_changed(self, job: Job, look: _Look, *, is_reachable: bool) -> bool:
        seen, now = self._seen.get(job.id), clock.now()
        is_new = seen is not None and (look.disks != seen.disks or look.stopped not in (None, seen.stopped))
        if self._is_usable(job):
            self._was_usable[job.id] = True
        elif is_reachable and self._was_usable.get(job.id):
            is_new = True  # a disk was replaced under its old name, or the job was deleted and created again
        busy = self._manager.gate.busy(job.vmid)
        if not is_new or (busy is not None and busy.kind is not Kind.BACKUP):
            self._changed.pop(job.id, None)
            return False
        current = look, self._manager.gate.use_count(job.vmid)
        if job.id not in self._changed or self._changed[job.id][0] != current:
            self._changed[job.id] = current, now
        if now - self._changed[job.id][1] < QUIET_S:
            return False
        self._seen[job.id], self._was_usable[job.id] = look, False
        return True

    def _is_usable(self, job: Job) -> bool:
        return (state := self._reader.of_job(job)) is not None and state.usable

    def _is_marked(self, job: Job) -> bool:
        return (state := self._reader.of_job(job)) is not None and state.is_marked

    async def _is_idle(self, job: Job, traces: _Traces | None) -> bool:
        if traces is None or self._checked.get(job.id) != traces or not self._is_marked(job):
            return False
        return bool(await self._sender.call(job, "intact"))

    def _look(self, vmid: int, borrowed: Collection[int]) -> _Look:
        config, busy = self._manager.registry.config(vmid), self._manager.gate.busy(vmid)
        # A lock stands for an operation that goes on without the mutex, or that was interrupted.
        is_idle = config.lock in (None, "", SUSPENDED, BACKUP_LOCK) and not (
            busy is not None and busy.may_write
        )
        is_stopped = is_idle and self._manager.running(vmid) is None and vmid not in borrowed
        disks = self._disks.of(vmid, config), self._marks.rewinds[vmid], vmid in borrowed
        return _Look(disks, self._marks.writes[vmid] if is_stopped else None)

    def _disks_of(self, vmid: int, config: GuestConfig) -> object:
        sizes = {key: disk.size_bytes for key, disk in replicated(config, self._storages).items()}
        shared = contents.read_shared_storages(self._manager.store)
        return contents.needs(config, shared), sizes, carried.wanted(config, shared, sizes)

    async def _traces(self, vmid: int) -> _Traces:
        """Look at a stopped guest's disks. A write by another tool ends the guest's mark."""
        config, paths = self._manager.registry.config(vmid), []
        writes = await self._manager.starter.tracker.foreign_writes(vmid)
        if writes != self._foreign_writes.get(vmid, 0):
            await self._marks.revoke(vmid)  # that of every job, because any run makes the tracker forget
            self._foreign_writes[vmid] = writes
        for disk in replicated(config, self._storages).values():
            if disk.volume is not None and (storage := self._storages.of(disk.volume)).capabilities.files:
                paths.append(storage.file(disk.volume))
        with contextlib.suppress(OSError):  # the run reports a missing image
            times = await asyncio.to_thread(lambda: [path.stat().st_mtime_ns for path in paths])
            return _Traces(config.settings, (times, writes))
        return _Traces(config.settings, object())
