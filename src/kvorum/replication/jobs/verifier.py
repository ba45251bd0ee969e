"""Verifies the replicas of this node's guests: slowly on their jobs' schedules, and at once on request."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Callable

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.reconciler import Reconciler
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import BACKUP_LOCK, Kind
from kvorum.guests.model.registry import SUSPENDED
from kvorum.replication.copies.survey import HARMLESS_IN_SYNC
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.jobs.schedule import FIRST_RETRY_S
from kvorum.replication.records import verified
from kvorum.replication.records.config import FILE, Job, jobs, sync_job
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.sync.source import Sessions
from kvorum.replication.transfer.comparison import packed_within
from kvorum.replication.transfer.source import Sender, bitmap_prefix
from kvorum.replication.transfer.verification import Verification
from kvorum.storage.blocks.block_set import BlockSet

log = logging.getLogger(__name__)

LOOK_S = 60.0
"""How often the node looks for a verification that is due."""
SLICE_S = 60.0
"""How long one point in time is read, so that its scratch file stays small."""
SHORTEST_SLICE_S = 0.5
"""How long a slice goes on although a run waits, so that frequent runs don't starve it."""
SAVE_S = 300.0
TRIES = 12
"""How often in a row a verification may give way to other operations on the guest."""
FAILURES = 3
"""After so many failures in a row, a scheduled verification is a problem, and waits for ``RETRY_S``."""
RETRY_S = 3600.0
_DAMAGE_CHARACTERS = 8 << 10


class Verifier:
    """Runs the verifications of this node. The scheduled ones take turns."""

    def __init__(
        self,
        manager: GuestManager,
        sender: Sender,
        sessions: Sessions,
        runner: Runner,
        on_change: Callable[[], None],
    ) -> None:
        """``on_change`` is called when the list of problems may have changed."""
        self._manager, self._store, self._reader = manager, manager.store, FreshnessReader(manager.store)
        self._sender, self._sessions, self._runner, self._on_change = sender, sessions, runner, on_change
        self._requested = set[str]()
        self._scheduled: dict[str, asyncio.Task[None]] = {}
        self._failures = Counter[str]()
        self._retry_at: dict[str, float] = {}
        files = self._store.on_files(FILE, verified.FOLDER, f"nodes/{self._store.node}/")
        self.reconciler = Reconciler("verifications", self._step, on=[files])

    async def verify(self, id: str, task_log: TaskLog) -> None:
        """Verify a job's whole replica at full speed, and mend it. Raises ``KvorumError``."""
        job = self._runner.enabled(id)
        if id in self._requested:
            raise KvorumError(f"the replica of job {id} is already being verified; see that task's log")
        self._requested.add(id)
        try:
            if (scheduled := self._scheduled.get(id)) is not None and scheduled.cancel():
                await asyncio.wait([scheduled])
            verification = Verification(self._sender, job, task_log, False, {}, self._damage(job))
            await self._carry_out(verification, is_scheduled=False)
        finally:
            self._requested.discard(id)

    async def _step(self) -> None:
        has_jobs = any(self._manager.registry.exists(job.vmid) for job in jobs(self._store).values())
        if has_jobs or verified.with_removed(self._store):
            await clock.sleep(LOOK_S)
            self.reconciler.wake()
            await self.run_due()

    async def run_due(self) -> None:
        """Carry out each verification that is due. Raises ``KvorumError`` only if the store does."""
        await verified.forget_removed(self._store)
        for id in list(jobs(self._store)):
            if (job := jobs(self._store).get(id)) is None or not self._can_verify(job):
                continue
            entry, now = verified.read(self._store, job), time.time()
            if entry.is_due(job, now):
                task = self._scheduled[id] = asyncio.create_task(self._run_scheduled(job, entry))
                async with cancelled_on_exit(task):
                    await asyncio.wait([task])
                if not self._scheduled.pop(id).cancelled():
                    task.result()
            elif not 0 < (entry.at or entry.since) <= now + RETRY_S:  # the job is new, or a clock was wrong
                await verified.update(self._store, job, since=now, at=0.0)

    def _can_verify(self, job: Job) -> bool:
        if job.disabled or job.removing or not self._manager.registry.exists(job.vmid):
            return False
        if job.id in self._requested or clock.now() < self._retry_at.get(job.id, 0.0):
            return False
        state = self._reader.of_job(job)  # a job that does not work is a problem already
        return state is not None and state.usable and not state.neglect

    async def _run_scheduled(self, job: Job, entry: verified.Entry) -> None:
        log.info("replication job %s: verifying the replica", job.id)
        if entry.positions is None:
            await verified.update(self._store, job, positions={}, is_routine=True)
        positions, damage = dict(entry.positions or {}), self._damage(job)
        verification = Verification(self._sender, job, DaemonLog(), not damage, positions, damage)
        try:
            await self._carry_out(verification, is_scheduled=True)
        except KvorumError as error:
            log.info("replication job %s: the verification goes on later: %s", job.id, error)
            await self._save(verification)
            if verification.positions != positions:
                del self._failures[job.id]
            self._failures[job.id] += not isinstance(error, GuestLocked)
            if self._failures[job.id] >= FAILURES:
                self._retry_at[job.id] = clock.now() + RETRY_S
                await verified.update(self._store, job, error=str(error).rstrip(".")[:300])
                self._on_change()

    async def _carry_out(self, verification: Verification, *, is_scheduled: bool) -> None:
        job, saved_at, needs_run = verification.job, time.monotonic(), not is_scheduled
        while not verification.is_done:
            began, before = time.monotonic(), dict(verification.damage)
            await self._advance(verification, needs_run)
            needs_run = False
            if verification.damage != before or (is_scheduled and time.monotonic() - saved_at >= SAVE_S):
                await self._save(verification)
                saved_at = time.monotonic()
            verification.is_slow &= not verification.damage
            if verification.is_slow and not verification.is_done:
                if self._runner.enabled(job.id).verify is None:
                    return
                await _rest(began)
        if verification.damage:
            await self._mend(verification)
        await verified.update(
            self._store, job, at=time.time(), positions=None, damage={}, is_kept=False, error="",
        )  # fmt: skip
        del self._failures[job.id]
        self._on_change()
        verification.report()

    async def _advance(self, verification: Verification, needs_run: bool) -> None:
        """Compare one slice, after a run if that is needed."""
        reason = f"the replica of job {verification.job.id} keeps changing; try again later"
        for _ in range(TRIES):
            try:
                if needs_run:
                    await self._update_replica(verification)
                if await self._slice(verification, follows_run=needs_run):
                    return
                needs_run = True
            except GuestLocked as error:
                verification.log.line(f"{(reason := str(error))}; the verification goes on afterwards")
                await clock.sleep(FIRST_RETRY_S)
        raise GuestLocked(reason)

    async def _update_replica(self, verification: Verification) -> None:
        await self._runner.run(verification.job.id, lambda line: None, announced=True, extra=True)
        for key in self._sender.progress[verification.job.id].fresh:
            verification.log.warn(
                f"{key}: the replica lacked this disk, or it was unusable; it is complete now"
            )

    async def _slice(self, verification: Verification, *, follows_run: bool) -> bool:
        job = verification.job
        async with self._runner.between_runs(job) as wanted:
            self._check_free(job.vmid)
            began = time.monotonic()

            def must_end() -> bool:
                limit_s = min(SLICE_S, SHORTEST_SLICE_S) if wanted.is_set() else SLICE_S
                return time.monotonic() - began >= limit_s or bool(self._operation(job.vmid))

            return await verification.slice(must_end, follows_run=follows_run)

    def _operation(self, vmid: int) -> str:
        """Returns what works on a guest, unless it only reads."""
        busy, lock = self._manager.gate.busy(vmid), self._manager.registry.lock(vmid)
        if busy is not None and busy.kind not in (Kind.BACKUP, Kind.READ_DISKS):
            return busy.purpose
        return lock if lock and lock not in (BACKUP_LOCK, SUSPENDED) else ""

    def _check_free(self, vmid: int) -> None:
        if operation := self._operation(vmid):
            raise GuestLocked(f"{self._manager.label(vmid)} is busy ({operation})")

    async def _mend(self, verification: Verification) -> None:
        """Have the target keep its state, because either side may be the bad one. Then send what differs."""
        job, warn = verification.job, verification.log.warn
        await self._save(verification)
        if not verified.read(self._store, job).is_kept:
            async with self._runner.between_runs(job, gives_way=False):
                self._check_free(job.vmid)
                await self._sessions.spare_replica(job)
                if job.is_sync:
                    await self._sessions.leave(job.vmid, "its replica is being mended")
                elif (other := sync_job(self._store, job.vmid)) is not None:  # a run in sync compares nothing
                    await self._sessions.distrust(other)
                if copy := await self._sender.call(job, "keep"):
                    warn(f"the former replica is kept as '{copy}'; check both nodes' storages")
                elif job.is_sync:
                    warn(
                        "no further replica was kept; a synchronous job keeps only one from its verifications"
                    )
                if job.is_sync:
                    verification.log.line(HARMLESS_IN_SYNC)
                await verified.update(self._store, job, is_kept=True)
        # If the guest's disk has changed without a trace, its backups and other replicas lack that too.
        await self._manager.starter.tracker.edit(
            job.vmid, lambda record: record.differing(bitmap_prefix(job.id), verification.damage)
        )
        with self._sender.suspecting(job, verification.damage):
            await self._runner.run(job.id, lambda line: None, announced=True)

    async def _save(self, verification: Verification) -> None:
        job, damage = verification.job, verification.damage
        fields: dict[str, object] = {"positions": verification.positions, "is_routine": True}
        if damage != self._damage(job):
            packed = {
                key: packed_within(each, _DAMAGE_CHARACTERS // len(damage)) for key, each in damage.items()
            }
            fields |= {"damage": packed, "is_kept": False}
        await verified.update(self._store, job, **fields)
        self._on_change()

    def _damage(self, job: Job) -> dict[str, BlockSet]:
        try:
            return {
                key: BlockSet.unpack(text) for key, text in verified.read(self._store, job).damage.items()
            }
        except ValueError:
            return {}


async def _rest(began: float) -> None:
    """Leave the guest without a point in time for as long as the last slice has taken."""
    await clock.sleep(min(SLICE_S, time.monotonic() - began))
