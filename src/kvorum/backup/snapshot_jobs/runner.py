"""Runs the snapshot jobs for this node's guests.

The schedule only marks a job's guests as due. The node then works on each guest when that guest is free.
So a job never interrupts a backup or a replication, and a job that shares their times still gets its turn.
Runs that a busy guest has missed become one.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Collection, Mapping, Set
from functools import partial
from pathlib import Path

from kvorum.api.declaration import ROOT, TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.schedule import enabled
from kvorum.api.tasks.scheduler import FILE, LocalJobStateStore, Scheduler
from kvorum.backup.jobs import watch
from kvorum.backup.snapshot_jobs import JOB_TYPE, RULES_KEY, obstacles, retention, snapshot_jobs
from kvorum.backup.snapshot_jobs.obstacles import Obstacles
from kvorum.backup.snapshot_jobs.record import GuestRecord, Records
from kvorum.core import clock, reconciler
from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.core.guest_errors import GuestError, GuestLocked
from kvorum.core.keep import rules as keep_rules
from kvorum.core.keep.permit import Thing
from kvorum.core.problems import Problem
from kvorum.core.reconciler import TICK_S, Reconciler, Signal
from kvorum.core.sections import Section
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.store import rescue_marker, restore_marker
from kvorum.store.file_checks import FileChecks

CHECK = "snapshot-jobs"
TASK = "snapshotjob"
START_DELAY_S = 60.0
"""A daemon takes no snapshot in its first minute, in which the node starts its guests."""
LONG_BUSY_S = 24 * 3600.0


class SnapshotJobs(Participant):
    """Takes and deletes the jobs' snapshots. As a participant, it learns when a stopped guest may change."""

    def __init__(
        self,
        manager: GuestManager,
        snapshots: Snapshots,
        obstacles: Obstacles,
        tasks: TaskRunner,
        files: FileChecks,
        folder: Path,
    ) -> None:
        self._manager, self._store, self._registry = manager, manager.store, manager.registry
        self._snapshots, self._tasks, self._files = snapshots, tasks, files
        self._obstacles = obstacles
        self._records = Records(folder / "guests.json")
        states = LocalJobStateStore(folder / "schedule.json")
        self.scheduler = Scheduler(self._store, JOB_TYPE, states, self._mark_due, repeat_missed=True)
        self._worker = Reconciler("snapshot jobs' guests", self._step, on=[self._store.on_files(FILE)])
        self._begins_at = 0.0
        self._one_run = asyncio.Lock()
        self.changed = Signal()
        """Tells that ``problems`` may have another result."""

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Follow the jobs' schedules while the context is open."""
        self._begins_at = clock.now() + START_DELAY_S
        async with reconciler.running(self.scheduler.reconciler, self._worker):
            yield

    async def prepare(self, operation: Operation) -> None:
        """Note that a guest which has stayed off may now differ from its last snapshots."""
        if not operation.may_write or operation.kind in (Kind.SNAPSHOT, Kind.DELETE_SNAPSHOT):
            return
        for records in self._records.by_job.values():
            if (record := records.get(operation.vmid)) is not None and record.unchanged_since:
                record.unchanged_since = ""
                await self._records.save()

    async def problems(self) -> list[Problem]:
        """Returns an entry for each guest of this node that a job can't serve."""
        found = []
        for job in self._working().values():
            configs = self._guests_of(job).values()
            full = await self._obstacles.full_storages(configs)
            found += [self._problem(config, job.id, full) for config in configs]
        return [problem for problem in found if problem is not None]

    def _problem(self, config: GuestConfig, job: str, full: Set[str]) -> Problem | None:
        record = self._records.by_job.get(job, {}).get(config.vmid, GuestRecord())
        with contextlib.suppress(KvorumError):  # a run records that a storage can't be used
            if obstacle := self._obstacles.of_guest(config, job) or obstacles.no_space(config, job, full):
                return obstacle
        if record.failure:
            return obstacles.failed(config, job, record.failure)
        is_late = record.due_since and time.time() - record.due_since > LONG_BUSY_S
        return obstacles.long_busy(config, job) if is_late and self._is_busy(config.vmid) else None

    # Tasks

    def run_now(self, id: str) -> Work:
        """Returns the task that runs a job outside of its schedule. Raises ``KvorumError``."""
        if (job := self._working().get(id)) is None:
            raise KvorumError(f"snapshot job '{id}' is disabled, or has an error in {FILE}")

        async def run(log: TaskLog) -> None:
            async with self._one_run:
                await self._mark_due(job)
                if not (vmids := self._records.due(id)):
                    log.line(f"snapshot job {id} has no guest on node '{self._store.node}'")
                if missed := await self._run(id, vmids, log):
                    raise GuestError(f"snapshot job {id} has taken no snapshot of {', '.join(missed)}")

        return Work(TASK, id, run)

    def clear(self, id: str, vmids: Collection[int], who: str) -> Work:
        """Returns the task that deletes all snapshots of a job from these guests."""

        async def run(log: TaskLog) -> None:
            errors = []
            for vmid in vmids:
                try:
                    await self._delete_expired(vmid, id, None, who, log)
                except KvorumError as error:
                    errors.append(str(error))
            if errors:
                raise GuestError("; ".join(errors))

        return Work(f"{TASK}clear", id, run, result=f"no snapshot of job {id} is left on these guests")

    # The schedule

    def _working(self) -> dict[str, Section]:
        broken, jobs = self._files.without_effect(FILE), snapshot_jobs(self._store)
        return {id: job for id, job in jobs.items() if enabled(job) and id not in broken}

    def _guests_of(self, job: Section) -> dict[int, GuestConfig]:
        """Returns a job's guests on this node, without the templates."""
        configs = {}
        for vmid in watch.local_guests(self._store, [job]):
            with contextlib.suppress(KvorumError):  # an invalid file is a problem of its own
                configs[vmid] = self._registry.config(vmid)
        return {vmid: config for vmid, config in configs.items() if not config.template}

    async def _mark_due(self, job: Section) -> None:
        for vmid in self._guests_of(job):
            record = self._records.of(job.id, vmid)
            record.due_since, record.is_taken = record.due_since or time.time(), False
        await self._records.save()
        # A backup or a replication that begins in the same second goes first.
        self._begins_at = max(self._begins_at, clock.now() + TICK_S)
        self._worker.wake()

    def _forget_others(self) -> None:
        """Drop the records of the jobs that no longer run, and of the guests that have left."""
        jobs, by_job = self._working(), self._records.by_job
        for id in by_job.keys() - jobs.keys():
            del by_job[id]
        for id, records in by_job.items():
            for vmid in records.keys() - self._guests_of(jobs[id]).keys():
                del records[vmid]

    async def _step(self) -> float | None:
        self._forget_others()
        await self._records.save()
        if not (jobs := [id for id in self._records.by_job if self._records.due(id)]):
            return None
        if (wait_s := self._begins_at - clock.now()) > 0:
            return wait_s
        for id in jobs:
            async with self._one_run:
                if free := [vmid for vmid in self._records.due(id) if not self._is_busy(vmid)]:
                    work = Work(TASK, id, partial(self._run_scheduled, id, free))
                    await self._tasks.wait(self._tasks.start(work, ROOT))
        return TICK_S

    def _is_busy(self, vmid: int) -> bool:
        """Returns whether a snapshot would be refused, or would get in the way of other work on a guest."""
        gate = self._manager.gate
        if gate.busy(vmid) or gate.runs(vmid, Kind.READ_DISKS) or not self._store.membership.quorate:
            return True
        # A task with several steps, such as a reboot, leaves the gate between them.
        for task in (each.upid for each in self._tasks.running()):
            is_about_guest = task.id == str(vmid) and task.type.startswith(("qm", "vz"))
            if is_about_guest or task.type in ("startall", "stopall"):
                return True
        return self._registry.lock(vmid) not in ("", SUSPENDED)

    # One run

    async def _run_scheduled(self, id: str, vmids: Collection[int], log: TaskLog) -> None:
        """A missed guest is no failure here: the job comes back to it, or a problem names it."""
        await self._run(id, vmids, log)

    async def _run(self, id: str, vmids: Collection[int], log: TaskLog) -> list[str]:
        """Returns the guests that were busy, or could not get a snapshot. Raises ``GuestError``."""
        failed, missed = [], list[int]()
        try:
            for vmid in vmids:
                if not await self._serve(id, vmid, missed, log):
                    failed.append(self._registry.label(vmid))
        except asyncio.CancelledError:
            for vmid in vmids:  # otherwise the next tick would undo a user's stop
                self._records.of(id, vmid).due_since = 0.0
            raise
        finally:
            self.changed.notify()
            await self._records.save()
        if failed:
            raise GuestError(f"snapshot job {id} has failed for {', '.join(failed)}")
        return [self._registry.label(vmid) for vmid in missed]

    async def _serve(self, id: str, vmid: int, missed: list[int], log: TaskLog) -> bool:
        """Do a job's work on one guest, which stays due if it is busy. Returns false after an error."""
        job, record = self._working().get(id), self._records.of(id, vmid)
        if job is None or not record.due_since or not self._registry.exists(vmid):
            return True
        try:
            if not await self._take_and_prune(job, vmid, record, log):
                missed.append(vmid)
            record.failure = ""
        except (GuestLocked, NoQuorum) as error:
            log.line(f"{error}; the job comes back to {self._registry.label(vmid)} by itself")
            missed += [vmid] * (not record.is_taken)
            return True
        except (KvorumError, TimeoutError) as error:
            record.failure = (str(error) or "a step took too long").rstrip(".")
            log.warn(record.failure)
        record.due_since = 0.0
        return not record.failure

    async def _take_and_prune(self, job: Section, vmid: int, record: GuestRecord, log: TaskLog) -> bool:
        """Returns false if the guest can't get its snapshot."""
        config = self._registry.config(vmid)
        if config.lock == SUSPENDED:
            log.line(f"{config.label} is hibernated, so it gets no snapshot")
            return False
        if obstacle := self._obstacles.of_guest(config, job.id):
            log.warn(f"{obstacle.message} {obstacle.remedy}")
            return False
        if not record.is_taken:
            if obstacle := obstacles.no_space(config, job.id, await self._obstacles.full_storages([config])):
                log.warn(f"{obstacle.message} {obstacle.remedy}")
            else:
                await self._take(job.id, vmid, record, log)
            record.is_taken = True
        if restore_marker.is_paused(self._store):
            log.line(f"no snapshot expires {restore_marker.UNTIL}")
        else:
            await self._delete_expired(vmid, job.id, retention.parse_rules(job.options[RULES_KEY]), ROOT, log)
        return obstacle is None

    async def _take(self, job: str, vmid: int, record: GuestRecord, log: TaskLog) -> None:
        config = await self._free_guest(vmid)
        is_off = self._manager.running(vmid) is None
        newest = [each.name for each in retention.of_job(config, job)[:1]]
        if is_off and newest == [record.unchanged_since]:
            # More snapshots of the same state would only displace the older ones.
            log.line(f"{config.label} has stayed off since snapshot '{record.unchanged_since}'")
            return
        name = retention.new_name(config, job, time.time())
        record.unchanged_since = name if is_off else ""
        await self._snapshots.take(
            vmid, name, description=retention.note(job), extra=tree.expiry(name, job=job), who=ROOT, log=log
        )

    async def _delete_expired(
        self, vmid: int, job: str, rules: Mapping[str, int] | None, who: str, log: TaskLog
    ) -> None:
        """Delete the job's snapshots that ``rules`` don't keep. Without rules, all of them go."""

        def unwanted(config: GuestConfig) -> list[str]:
            if rules is None:
                return [each.name for each in reversed(retention.of_job(config, job))]
            rescue = rescue_marker.pending(self._store)
            return retention.expired(config, job, rules, rescue.time if rescue else 0)

        while unwanted(self._registry.config(vmid)):
            config = await self._free_guest(vmid)
            others = tree.snapshots(config).keys() - {each.name for each in retention.of_job(config, job)}
            for name in unwanted(config)[:1]:
                kept = (Thing.of_state(vmid, each) for each in others)
                permit = keep_rules.expired([Thing.of_state(vmid, name)], kept=kept)
                await self._snapshots.delete(vmid, name, permit, who=who, log=log)

    async def _free_guest(self, vmid: int) -> GuestConfig:
        """Returns the configuration of a guest that is not busy. Raises ``GuestLocked`` for any other.

        A caller that awaits nothing else before its operation gets the guest's mutex at once. So its
        decision still holds then, and it never deletes a snapshot that a user has just chosen to keep.
        """
        await clock.pass_turn()  # an operation that waits for the mutex takes it
        if self._is_busy(vmid):
            raise GuestLocked(f"{self._registry.label(vmid)} is busy")
        return self._registry.config(vmid)
