"""Keeps the guests of this node in sync with their synchronous replicas.

A job's run does the catch-up: it makes an ordinary restore point, and the guest joins from there. So the
scheduler's retries and the job's log cover a join too. Later runs make restore points within the session.

In the gate, each operation that may change a guest's disks past the quorum first takes the guest out of sync.
Afterwards, ``is_due`` asks for the run that brings it back.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Collection
from dataclasses import dataclass
from functools import partial

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit, start_task
from kvorum.core.current_task import current_log
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.lifecycle import disk_faults
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.gate import BACKUP_LOCK, Kind, Operation, Origin, Participant
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.snapshots.quiesce import Quiesce
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.synchronous.graph import Graph
from kvorum.replication.records import obstacles, primary, reports
from kvorum.replication.records.config import FILE, Job, jobs, sync_job
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.replica import Replica
from kvorum.replication.records.reports import Report, SyncState
from kvorum.replication.sync import starts
from kvorum.replication.sync.protocol import Entry
from kvorum.replication.sync.session import Base, Session
from kvorum.replication.sync.trims import Trims
from kvorum.replication.transfer.renewal import tpm_digest
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.source import InSync, MustLeave, Sender, Sent, bitmap_prefix, replicated
from kvorum.storage import Storages

log = logging.getLogger(__name__)

TICK_S = 1.0
HOLDING_TICK_S = 0.1
"""How soon a withdrawal is tried again while the guest's writes wait for it."""
STATE_DISKS_S = 5.0
"""How often a guest's EFI disk and TPM are checked for changes."""
TIMES_S = 15.0
"""How often the times of a guest's files are noted. Its replica has writes that no restore point has."""
PAUSE_S = 10.0
"""How long a guest may be paused for a restore point of several disks."""
EFI = "efidisk0"
_UNSURE = "its replica must be compared"


@dataclass(slots=True)
class _Followed:
    """A guest's session, and what decides about its next run."""

    session: Session
    ended: Session | None = None
    """For a stopped guest: the session of its last QEMU, if this daemon has seen it."""
    task: asyncio.Task[None] | None = None
    obstacle: str = ""
    """Why this QEMU can't join."""
    foreseen: str | None = None
    """The obstacle that the first run will find; ``None`` before the first look. Only reports use it."""
    may_ask: bool = True
    """Whether ``is_due`` may ask for a run. After a failed run, the scheduler tries again by itself."""
    is_running: bool = False
    error: str = ""
    """The error of the last run."""
    point: str = ""
    """The id of the last run's restore point."""
    tpm: bytes | None = None
    """The digest of the TPM's state before the last run."""
    has_new_state: bool = False
    needs_point: bool = False
    """Whether the guest has joined without a run, which begins the watch over its EFI disk and TPM."""
    checked_at: float = 0.0


@dataclass(slots=True)
class _Start:
    """A start that holds its guest."""

    equal_in: str | None
    """As in ``Base``."""
    ended: asyncio.Event


class Sessions(Participant):
    """The source's side of all synchronous jobs on this node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        points: PointsInTime,
        sender: Sender,
        is_going_off: Callable[[str], bool],
        failures: DiskFailures,
    ) -> None:
        """``is_going_off`` returns whether a node's shutdown waits until this node's guests leave sync."""
        self._manager, self._store, self._storages = manager, manager.store, storages
        self._points, self._sender, self._is_going_off = points, sender, is_going_off
        self._failures = failures
        self._followed: dict[int, _Followed] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        sources = [self._store.on_files(FILE), self._store.watch_membership, manager.changes]
        self.reconciler = Reconciler("synchronous replication", self._step, on=sources)
        self._starts: dict[int, _Start] = {}
        self._reader = FreshnessReader(self._store)
        self._trims = Trims(manager)

    # The gate

    async def before_start(self, operation: Operation, log: TaskLog) -> None:
        """Raise ``DiskDamaged`` while the replica still lacks nothing, so that HA can use it."""
        manager, vmid = self._manager, operation.vmid
        is_sync = sync_job(self._store, vmid) and manager.type_of(vmid) is GuestType.VM
        if is_sync and self._owns(vmid) and not manager.registry.lock(vmid):
            await disk_faults.check_before_start(manager.gate, manager.starter, manager.registry.config(vmid))

    async def prepare(self, operation: Operation) -> None:
        """Take a guest out of sync, unless the operation may run in sync. Raises ``KvorumError``."""
        if operation.kind is Kind.START:
            self._starts[operation.vmid] = _Start(self._equal_in(operation.vmid), asyncio.Event())
        elif self._leaves_sync(operation):
            await self.leave(operation.vmid, _busy(operation))

    def _equal_in(self, vmid: int) -> str | None:
        job, followed = sync_job(self._store, vmid), self._of(vmid)
        if job is None or followed is None or (state := self._reader.of_job(job)) is None:
            return None
        if state.is_marked:
            return ""
        return state.session if state.session and not self._has_diverged(followed.ended) else None

    async def before_boot(self, operation: Operation) -> None:
        """End a starting VM's last session. If its replica lacks nothing, begin the next one at once."""
        start = self._starts.get(operation.vmid)  # replication may have been activated during the start
        vmid, equal_in = operation.vmid, start.equal_in if start else None
        await self.leave(vmid, _busy(operation))
        job, followed = sync_job(self._store, vmid), self._of(vmid)
        if equal_in is None or job is None or followed is None or followed.session.guest is None:
            return
        if self._why_not(job) or (state := self._reader.of_job(job)) is None or not state.usable:
            return  # a pending change may have given the VM other disks
        try:
            async with asyncio.timeout(starts.JOIN_S):
                if base := await starts.base_of(self._manager, self._sender, job, equal_in):
                    await followed.session.join(base)
        except (KvorumError, TimeoutError) as error:
            log.warning("VM %d starts without its replica: %s", vmid, str(error) or "no answer in time")
            await self.leave(vmid, _busy(operation))
        followed.needs_point = followed.session.is_in_sync
        self.reconciler.wake()
        if followed.session.is_in_sync and (task_log := current_log()) is not None:
            task_log.line(f"VM {vmid} is in sync with node {job.target}")

    async def finish(self, operation: Operation) -> None:
        if (start := self._starts.pop(operation.vmid, None)) is not None:
            start.ended.set()

    def _leaves_sync(self, operation: Operation) -> bool:
        is_change = operation.kind is Kind.CONFIGURE and self._manager.registry.exists(operation.vmid)
        present = self._manager.registry.config(operation.vmid).settings if is_change else {}
        return obstacles.leaves_sync(operation, present)

    async def leave(self, vmid: int, reason: str) -> None:
        """Let anything write to a guest's disks. ``reason`` is a clause. Raises ``KvorumError``."""
        if (followed := self._of(vmid)) is None:
            return
        session = followed.session
        await session.inspect()
        if (session.is_alone and not self._owns(vmid)) or self._has_left(session):
            return
        if session.is_in_sync and (task_log := current_log()) is not None:
            task_log.line(f"VM {vmid} leaves sync with its replica for this operation, and then catches up")
        await session.leave(reason)

    def standing(self, vmid: int) -> str:
        """Returns the session in which a running guest is in sync, or ""."""
        followed = self._of(vmid)
        return followed.session.id if followed is not None and followed.session.is_in_sync else ""

    def _has_left(self, session: Session) -> bool:
        """Returns whether a paused QEMU's guest belongs to another node, as after a migration."""
        return (
            session.guest is not None and session.guest.status != "running" and not self._owns(session.vmid)
        )

    def _check_not_turning(self, vmid: int) -> None:
        """Raise ``GuestLocked`` during a migration in sync, on either node. A run would end the session."""
        busy, guest = self._manager.gate.busy(vmid), self._manager.running(vmid)
        is_leaving = busy is not None and busy.kind is Kind.MIGRATE and busy.stays_in_sync
        if is_leaving or (guest is not None and guest.is_incoming):
            raise GuestLocked(f"VM {vmid} is migrating; the job runs afterwards")

    # Runs

    def is_due(self, job: Job, reachable: Collection[str]) -> bool:
        """Returns whether a job needs a run outside its schedule. Each need is reported once."""
        if not job.is_sync or (followed := self._followed.get(job.vmid)) is None or followed.is_running:
            return False
        session = followed.session
        if session.is_in_sync:
            is_due = followed.has_new_state or followed.needs_point
            followed.has_new_state = followed.needs_point = False
            return is_due or self._trims.is_due(job)
        is_ready = followed.may_ask and session.is_alone and session.may_rejoin and job.target in reachable
        if not is_ready or self._why_alone(job, followed):
            return False
        followed.may_ask = False
        return True

    async def run(self, job: Job, log: TaskLog, *, extra: bool) -> Sent:
        """Like ``Sender.run``. A synchronous job's guest stays in sync meanwhile, or joins afterwards."""
        send = partial(self._sender.run, job, log, extra=extra)
        if job.is_sync and (start := self._starts.get(job.vmid)) is not None:
            await start.ended.wait()
        await self.spare_replica(job)
        followed = self._of(job.vmid)
        if followed is None or not (self._is_sync(job) or self._is_recorded(job)):
            return await send()
        self._check_not_turning(job.vmid)
        session, followed.is_running, followed.may_ask = followed.session, True, False
        followed.needs_point = False
        try:
            await session.inspect()
            await self._trims.run_if_due(job, log)
            followed.tpm = await tpm_digest(self._storages, session.guest.config) if session.guest else None
            sent = None
            reason = self._operation(job.vmid) or self._why_not(job) or "its replica needs a run"
            if (in_sync := self._in_sync(job, followed, log)) is not None:
                try:
                    sent = await send(in_sync=in_sync)
                except MustLeave as error:
                    log.line(f"VM {job.vmid} leaves sync for this run, because {(reason := str(error))}")
            if sent is None:
                await self.spare_replica(job)
                await session.leave(reason)
                leaves, epoch = session.leaves, primary.epoch_of(self._store, job.vmid)
                sent = await send()
                await self._join(followed, Base(job, sent.id, sent.ids, epoch), leaves, log)
        except KvorumError as error:
            followed.error = str(error).rstrip(".")
            raise
        finally:
            followed.is_running = False
            self.reconciler.wake()
        followed.point, followed.error, followed.may_ask = sent.id, "", True
        return sent

    async def distrust(self, job: Job) -> None:
        """Have a job's next run compare the whole disks, out of sync. Raises ``KvorumError``."""
        await self.spare_replica(job)
        if self._is_recorded(job):
            self._check_not_turning(job.vmid)
            await self.leave(job.vmid, _UNSURE)
        await self._points.distrust(job.vmid, bitmap_prefix(job.id))

    async def spare_replica(self, job: Job) -> None:
        """Raise ``ReplicationError`` if a run could spoil the failover away from a failed local disk.

        A disk that has only failed a read still has the right data, so an asynchronous run saves what it can.
        """
        reason = await self._failures.stall(job.vmid) if self._is_recorded(job) else ""
        failure = self._failures.of(job.vmid)
        if failure and (failure.is_given_up or self._is_recorded(job) or not failure.error.is_read):
            reason = failure.error.reason
        if reason:
            raise ReplicationError(
                f"{self._manager.label(job.vmid)}: {reason}, so its replica stays as it is; "
                "see 'pvenode problems'"
            )

    def _in_sync(self, job: Job, followed: _Followed, log: TaskLog) -> InSync | None:
        """Returns the session within which a run can make its restore point."""
        if not self._is_recorded(job) or self._operation(job.vmid):
            return None
        if (session := followed.session).guest is None:
            return None if self._has_diverged(followed.ended) else InSync(session.recorded(), None)
        return InSync(session.id, partial(self._capture, job, session, log)) if session.is_in_sync else None

    def _has_diverged(self, ended: Session | None) -> bool:
        """Returns whether a stopped guest's last QEMU wrote outside the recorded session, or to other disks.

        The store may have lost a withdrawal, and the configuration may have been edited by hand.
        """
        if ended is None or ended.guest is None:
            return False
        before, now = (
            {key: disk.file for key, disk in replicated(config, self._storages).items()}
            for config in (ended.guest.config, self._manager.registry.config(ended.vmid))
        )
        return ended.state.entry is not Entry.STANDS or ended.id != ended.recorded() or before != now

    async def _capture(self, job: Job, session: Session, log: TaskLog, point: str, replica: Replica) -> None:
        """Have the target take the snapshots. Only those of qcow2 images can be taken at one instant."""
        assert session.guest is not None
        keys = obstacles.session_keys(session.guest.config, replica.volumes)
        volumes = [VolumeId.parse(replica.volumes[key][0]) for key in keys]
        if len(volumes) == 1 or all(self._storages.of(each).format(each) == "qcow2" for each in volumes):
            await self._sender.call(job, "capture", point=point)
        else:
            async with self._paused(session.guest, log):
                await self._sender.call(job, "capture", point=point)
        if not session.is_in_sync:
            raise MustLeave(session.reason)

    @contextlib.asynccontextmanager
    async def _paused(self, guest: RunningGuest, log: TaskLog) -> AsyncIterator[None]:
        operation = Operation(Kind.UNFREEZE, guest.vmid, Origin.RECOVERY, "replication")
        async with self._manager.gate.hold(operation), Quiesce(self._manager, guest, log) as quiesce:
            await quiesce.pause()
            try:
                async with asyncio.timeout(PAUSE_S):
                    yield
            except TimeoutError:
                raise ReplicationError(
                    f"the target's snapshots took more than {PAUSE_S:g} s, for which VM {guest.vmid} was "
                    "paused; check the target's storage"
                ) from None

    async def _join(self, followed: _Followed, base: Base, leaves: int, log: TaskLog) -> None:
        """Bring a guest into sync, unless something has come between since the run began."""
        job, session = base.job, followed.session
        if session.guest is None or self._of(job.vmid) is not followed:
            return
        followed.obstacle, followed.foreseen = await self.guest_obstacle(job.vmid), ""
        if reason := self._why_alone(job, followed):
            log.line(f"VM {job.vmid} {obstacles.NOT_IN_SYNC} {reason}")
        elif session.leaves == leaves:
            await session.join(base)
            if session.is_in_sync:
                log.line(f"VM {job.vmid} is in sync with node {job.target}")

    # Obstacles

    async def guest_obstacle(self, vmid: int) -> str:
        """Returns why a guest's running QEMU can't join, as a clause, or "". Raises ``KvorumError``."""
        if (guest := self._guest(vmid)) is None:
            return ""
        config = self._manager.registry.config(vmid)
        disks = replicated(config, self._storages)
        if not (keys := obstacles.session_keys(config, disks)):
            return "the VM has no writable local disk"
        for key, node in (
            await block_nodes.inserted(guest.monitor, disks.keys() - keys - {*STATE_DISKS})
        ).items():
            if not node["ro"]:
                return (
                    f"the VM can still write to {key}, which now has the option ro=1; run 'qm reboot {vmid}'"
                )
        return await Graph(guest, self._manager.starter).obstacle(keys)

    def _why_not(self, job: Job | None) -> str:
        """Returns why a job's guest must not be in sync now, or ""."""
        membership = self._store.membership
        if job is None or not self._is_sync(job):
            return "its replication is no longer synchronous"
        if job.disabled or job.event is None:
            return f"job {job.id} {'is disabled' if job.disabled else 'has an invalid schedule'}"
        if not membership.quorate:
            return ""  # nothing can be recorded, and the replica may work
        if not membership.is_online(job.target):
            return f"node {job.target} is offline"
        if self._is_going_off(job.target):
            return f"node {job.target} is shutting down"
        return obstacles.in_cluster(self._store, self._store.node, job.target)

    def _operation(self, vmid: int) -> str:
        """Returns a clause about an operation that keeps a guest out of sync, or ""."""
        gate = self._manager.gate
        if (busy := gate.busy(vmid)) is not None and self._leaves_sync(busy):
            return _busy(busy)
        if gate.runs(vmid, Kind.MIGRATE):
            return "the VM is migrating"
        lock = self._manager.registry.lock(vmid)
        return f"the VM is locked ({lock})" if lock and lock != BACKUP_LOCK else ""

    def _why_alone(self, job: Job, followed: _Followed) -> str:
        """Returns why a guest can't join now, or ""."""
        if (guest := followed.session.guest) is None:
            return "the VM is stopped"
        if guest.status == "io-error":
            return "an I/O error has paused the VM"
        return self._why_not(job) or followed.obstacle or self._operation(job.vmid)

    def _owns(self, vmid: int) -> bool:
        return self._manager.registry.exists(vmid) and primary.node_of(self._store, vmid) == self._store.node

    def _is_sync(self, job: Job) -> bool:
        """Returns whether a job is its guest's synchronous job. Its other settings may have changed."""
        present = sync_job(self._store, job.vmid)
        return present is not None and (present.id, present.target) == (job.id, job.target)

    def _is_recorded(self, job: Job) -> bool:
        record = primary.stored(self._store, job.vmid)
        return record is not None and bool(record.find(job.target, job.id).session)

    # Following the guests

    def _guest(self, vmid: int) -> RunningGuest | None:
        guest = self._manager.qemu(vmid) if self._manager.type_of(vmid) is GuestType.VM else None
        return None if guest is None or guest.record.incoming else guest

    def _of(self, vmid: int) -> _Followed | None:
        """Returns the session of a guest's present QEMU, or ``None`` if the guest has no use for one."""
        guest, followed = self._guest(vmid), self._followed.get(vmid)
        if followed is not None and followed.session.guest is guest:
            return followed
        record = primary.stored(self._store, vmid)
        is_recorded = record is not None and record.in_sync is not None
        had_replica = (guest is not None and guest.record.synchronous) or followed is not None
        self._drop(vmid)
        if not (is_recorded or had_replica or sync_job(self._store, vmid)):
            return None
        if self._manager.type_of(vmid) is GuestType.CONTAINER:  # its job was made synchronous by hand
            return None
        ended = followed.session if followed is not None and guest is None else None
        followed = self._followed[vmid] = _Followed(Session(self._manager, self._sender, vmid, guest), ended)
        if guest is not None:
            followed.task = start_task(self._attend(followed), keep_in=self._tasks, name=f"sync of VM {vmid}")
        return followed

    def _drop(self, vmid: int) -> None:
        if (followed := self._followed.pop(vmid, None)) is not None:
            followed.session.cancel()
            if followed.task is not None:
                followed.task.cancel()

    async def close(self) -> None:
        """Stop following the guests, which stay in sync."""
        sessions = [followed.session for followed in self._followed.values()]
        self._followed.clear()
        async with cancelled_on_exit(*self._tasks):
            await asyncio.gather(*(session.close() for session in sessions))

    async def _step(self) -> float | None:
        """Follow the guests that have a synchronous job, or may still be in a session."""
        own = self._reconcile()
        with contextlib.suppress(KvorumError):
            entries = {job.id: report for job in own if (report := self._report(job))}
            self._store.keep_published(reports.KEY, reports.encode(entries) if entries else None)
        return TICK_S if own else None

    def _reconcile(self) -> list[Job]:
        """Give each guest that needs one a session. Returns the synchronous jobs of this node's guests."""
        registry = self._manager.registry
        own = [job for job in jobs(self._store).values() if job.is_sync and registry.exists(job.vmid)]
        started = (guest.vmid for guest in self._manager.all_qemus() if guest.record.synchronous)
        for vmid in {*self._followed, *started, *(job.vmid for job in own)}:
            if self._guest(vmid) is None and not registry.exists(vmid):
                self._drop(vmid)
            elif (followed := self._of(vmid)) is not None:
                followed.session.changed.notify()
        return [job for job in own if not job.removing]

    async def _attend(self, followed: _Followed) -> None:
        session, last_error = followed.session, ""

        async def note_times() -> float:
            if session.is_in_sync:
                with contextlib.suppress(KvorumError):
                    await self._points.tracker.note_times(session.vmid)
            return TIMES_S

        async def follow() -> None:
            nonlocal last_error
            try:
                await self._follow(followed)
                last_error = ""
            except KvorumError as error:
                if str(error) != last_error:
                    log.warning("VM %d: its synchronous replication has to wait: %s", session.vmid, error)
                last_error = str(error)
                await clock.sleep(HOLDING_TICK_S if session.is_broken else TICK_S)
                session.changed.notify()

        async with running(Reconciler(f"times of VM {session.vmid}", note_times)):
            await Reconciler(f"sync of VM {session.vmid}", follow, on=[session.changed.watch]).run()

    async def _follow(self, followed: _Followed) -> None:
        """Take a running guest out of sync if that is due. Raises ``KvorumError``."""
        session = followed.session
        await session.inspect()
        if reason := self._why_leave(session):
            if stall := await self._stall(session):
                await clock.sleep(TICK_S)
                raise ReplicationError(f"{stall}, so it stays in sync")
            session.is_broken |= self._has_lost_target(session)
            await session.leave(reason)
            self.reconciler.wake()
        elif session.is_in_sync:
            followed.may_ask = True
            await self._check_state_disks(followed)
        elif session.is_alone and (followed.foreseen is None or (followed.foreseen and followed.is_running)):
            await self._foresee(followed)

    async def _stall(self, session: Session) -> str:
        """Returns why leaving sync would not let a guest write. A disk that hangs silences the probe too."""
        stands = session.state.entry is Entry.STANDS and session.recorded() == session.id
        return await self._failures.stall(session.vmid) if stands else ""

    async def _foresee(self, followed: _Followed) -> None:
        """Look for an obstacle before the first run has ended, which can take hours."""
        with contextlib.suppress(KvorumError, TimeoutError):  # the run reports that
            async with asyncio.timeout(TICK_S):
                obstacle = await self.guest_obstacle(followed.session.vmid)
            if followed.foreseen not in ("", obstacle):
                followed.foreseen = obstacle
                self.reconciler.wake()

    def _has_lost_target(self, session: Session) -> bool:
        """Returns whether a release need not wait for the writes that are on their way to the replica."""
        job = sync_job(self._store, session.vmid)
        return not session.is_alone and job is not None and not self._store.membership.is_online(job.target)

    def _why_leave(self, session: Session) -> str:
        if self._has_left(session):
            return ""
        if session.is_in_sync and session.recorded() != session.id:
            return "its replica was needed for something else"
        if session.is_in_sync or session.is_joining:
            return self._why_not(sync_job(self._store, session.vmid))
        if not session.is_alone or (session.recorded() and self._owns(session.vmid)):
            return session.reason or "its last session was interrupted"
        return ""

    async def _check_state_disks(self, followed: _Followed) -> None:
        """Note a change of the EFI disk or the TPM. Their writes don't wait, so only a run copies them."""
        guest, now = followed.session.guest, clock.now()
        job = sync_job(self._store, followed.session.vmid)
        if guest is None or job is None or followed.is_running or now < followed.checked_at + STATE_DISKS_S:
            return
        followed.checked_at, point = now, followed.point
        is_changed = await tpm_digest(self._storages, guest.config) != followed.tpm
        if EFI in replicated(guest.config, self._storages):
            bitmap = f"{bitmap_prefix(job.id)}.{point}"
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(TICK_S):  # a failure of the replica must not wait for this
                    is_changed |= bool(await self._points.dirty_bytes(guest.vmid, bitmap, [EFI]))
        is_current = point == followed.point != "" and not (followed.is_running or followed.error)
        followed.has_new_state = is_changed and is_current

    # Reports

    def _report(self, job: Job) -> Report | None:
        if (followed := self._followed.get(job.vmid)) is None or followed.session.guest is None:
            return Report(SyncState.STOPPED)
        session, since = followed.session, int(followed.session.since)
        if not self._is_sync(job):
            return Report(SyncState.ALONE, since, "only one job of a VM can be synchronous")
        if session.is_in_sync:
            return None
        percent = self._sender.progress[job.id].percent if followed.is_running else 0
        reason = self._why_alone(job, followed) or followed.foreseen or ("" if percent else followed.error)
        reason = reason or ("" if followed.is_running or session.may_rejoin else session.reason)
        if reason:
            return Report(SyncState.ALONE, since, reason)
        return Report(SyncState.CATCHING_UP, since, percent=99 if session.is_joining else percent)


def _busy(operation: Operation) -> str:
    return f"an operation needs the VM's disks ({operation.purpose})"
