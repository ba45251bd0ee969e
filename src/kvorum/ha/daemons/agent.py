"""Defines the HA agent, the part of pvedaemon that carries out the HA manager's decisions on this node.

The agent starts a guest only after pve-ha-lrm has given it a *grant*. The grant confirms that the watchdog is
armed and that the node has a lease (a time-limited right to run HA guests). Each action of the agent is an
ordinary task, so it has a log and can be stopped.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Protocol

import msgspec
import psutil

from kvorum.api.access.rights.tenants import tenants_of
from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.core import clock, node_memory, reconciler
from kvorum.core.error_codes import CodedText
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_errors import DiskDamaged, StorageFailed
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import TICK_S, Reconciler, Signal, until
from kvorum.core.waiting import until_first
from kvorum.guests.model.gate import Participant
from kvorum.guests.placement.model import Usage
from kvorum.ha import agent as decisions
from kvorum.ha import closing
from kvorum.ha.agent import Action, Agent, Job, Leaving
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.daemons.followers import Followers, SharedLog
from kvorum.ha.daemons.guest_pause import GuestPause
from kvorum.ha.daemons.link import Grant, Link, LogText, Need, client
from kvorum.ha.manager.status_file import FILE as MANAGER_STATUS
from kvorum.ha.model import (
    FailedDisk,
    ManagerStatus,
    Mode,
    Request,
    Resource,
    State,
    label_of,
    sid_in,
    type_of,
    vmid_of,
)
from kvorum.ha.settings.changes import read_status
from kvorum.ha.start_queue import StartQueue, advance, started
from kvorum.ha.status import reports
from kvorum.ha.status.reports import FailedJob, LrmReport, Outage
from kvorum.store import Expect, Severity, Store

log = logging.getLogger(__name__)

PROTECTION_TIMEOUT_S = 15.0
"""How many seconds a move waits for the target node to get a lease and arm its watchdog."""
RETRY_S = 1.0
"""Seconds before a failed action is retried."""
GRANT_S = 3.0
"""How long a start that has just been planned waits for the renewal of the grant."""
START_SLOTS = max(4, psutil.cpu_count() or 1)
"""How many guests start at once. With more, each start would be slower, and some would time out."""
_MIGRATION_TASKS = {GuestType.VM: "qmigrate", GuestType.CONTAINER: "vzmigrate"}


class Guests(Protocol):
    """This node's guests."""

    def running(self) -> frozenset[int]:
        """Returns the guests that run here."""

    def busy(self, vmid: int) -> bool:
        """Returns whether an operation is running on the guest. A stale lock does not count."""

    def may_start(self, vmid: int) -> bool:
        """Like ``busy``, but an operation that only reads the guest's disks does not count."""

    def failed_disks(self) -> Mapping[int, FailedDisk]:
        """Returns the running guests whose local disk has failed. ``changes`` tells of a new one."""

    async def give_up(self, vmid: int, log: TaskLog) -> None:
        """End a guest whose disk has failed, so that it can't run here any more."""

    def changes(self) -> AsyncIterator[None]:
        """Yields whenever a guest starts or ends here."""

    async def start(self, vmid: int, log: TaskLog) -> None:
        """Start a guest."""

    async def stop(self, vmid: int, timeout: int | None, log: TaskLog) -> None:
        """Shut a guest down, and force it off after ``timeout`` seconds.

        If ``timeout`` is ``None``, the guest's configured shutdown timeout applies.
        """

    async def migrate(self, vmid: int, target: str, log: TaskLog) -> None:
        """Move a running or stopped guest to another node. A container is off afterwards."""

    def announce_shutdown(self, *, going: bool) -> None:
        """Note whether the node is shutting down or rebooting. Tasks that would delay it are cancelled."""


class GuestAgent(Participant):
    """The agent in pvedaemon that starts, stops and moves this node's guests for the HA manager."""

    def __init__(
        self,
        store: Store,
        guests: Guests,
        tasks: TaskRunner,
        socket: Path,
        followers: Followers,
        pause: GuestPause,
        *,
        cluster_log: Callable[[str, Severity], None],
    ) -> None:
        """``socket`` is pve-ha-lrm's socket, and ``cluster_log`` writes a line to the cluster's log."""
        self._store, self._guests, self._tasks = store, guests, tasks
        self._cluster_log = cluster_log
        self._followers = followers
        self._pause = pause
        self._outage: Outage | None = None
        """The latest outage that is in the cluster's log."""
        self._failed: dict[str, FailedJob] = {}
        """The resources of this node whose latest job has failed."""
        self._facts = GuestFacts(store)
        self._agent = Agent(store.node)
        self._grant = Grant(0.0)
        self._version = 0
        self._released = False
        """Whether the LRM may disarm the watchdog."""
        self._confirmed_record: Expect | None = None
        """The latest version of ha/manager_status that the store has confirmed as committed."""
        self._confirming: asyncio.Task[None] | None = None
        self._jobs: dict[str, asyncio.Task[None]] = {}
        self._shutdowns: dict[str, asyncio.Event] = {}
        """Maps each guest that is shutting down to an event that cuts the shutdown short."""
        self._retry_at: dict[str, float] = {}
        self._starts = StartQueue()
        self._changed, self._granted = Signal(), Signal()
        self._last_report: object = None
        self.reconciler = client(store, socket, self._serve_link)
        """Carries out the HA manager's decisions. Does nothing while pve-ha-lrm is down."""

    def check_arrival(self, vmid: int) -> None:
        """Refuse a guest that HA moves here, if this node may have disarmed its watchdog.

        The source checks this node's report first, but the node may begin to go down right afterwards. Once
        the guest has passed this check, its waiting QEMU keeps the watchdog armed (``_busy_guests``).
        """
        sid = sid_in(self._store.guests(), vmid)
        if sid not in self._facts.resources(placed=False):
            return
        entry = read_status(self._store).resources.get(sid)
        is_leaving = self._is_going_down() or self._grant.leaving or self._grant.has_waiver
        if entry is not None and entry.target == self._store.node and (is_leaving or self._released):
            raise KvorumError(
                f"node '{self._store.node}' or its HA service is shutting down, so its watchdog would not "
                f"protect {label_of(sid)}"
            ).meaning(Failure.TRY_AGAIN)

    async def _serve_link(self, link: Link) -> None:
        # The LRM may have restarted, so forget its previous grant and its reason for exiting.
        if self._agent.leaving is not None:
            self._guests.announce_shutdown(going=False)
        self._agent, self._grant, self._released = Agent(self._store.node), Grant(0.0), False

        async def step() -> float | None:
            await self._step(link)
            has_marks = self._pause.tidy_marks(self._jobs)
            waits = self._retry_at or self._starts.holds_back or self._is_going_down() or has_marks
            return RETRY_S if waits else None

        sources = [self._store.on_files("ha", "nodes"), self._store.on_published(closing.CLUSTER_KEY)]
        sources += [self._guests.changes, self._changed.watch]
        async with reconciler.running(Reconciler("HA", step, on=sources, every_s=TICK_S, retry_s=RETRY_S)):
            await self._listen(link)

    async def _listen(self, link: Link) -> None:
        async for message in link.messages():
            if isinstance(message, Grant):
                before, self._grant = self._grant, message
                self._granted.notify()
                if before.pause.paused != message.pause.paused:
                    self._pause.announce()
                self._log_outage(message.pause.outage)
                if _with_new_expiry(before, message) != message:
                    self._changed.notify()
            elif isinstance(message, LogText):
                text = CodedText(message.text, message.cause) if message.cause else message.text
                self._cluster_log(text, Severity(message.severity))

    def _log_outage(self, outage: Outage | None) -> None:
        """Write each guest whose pause has just ended to the cluster's log."""
        before, self._outage = self._outage, outage or self._outage  # a restarted LRM knows none
        if outage is None or outage == before or time.time() - outage.ended_at > reports.TTL_S:
            return  # an earlier pvedaemon has seen an older outage
        known = (*before.resumed, *before.taken) if before and before.lost_at == outage.lost_at else ()
        cause = f"{self._store.node} had no majority for {outage.ended_at - outage.lost_at} s"
        for sids, fate in ((outage.resumed, "goes on"), (outage.taken, "has moved, and is killed here")):
            for sid in sids:
                if sid not in known:
                    self._cluster_log(f"HA: {sid} was paused, because {cause}. It {fate}", Severity.WARNING)

    # One step

    async def _step(self, link: Link) -> None:
        """Start the jobs that bring this node's guests into the states that the HA manager has chosen.

        Also tell pve-ha-lrm whether this node needs a lease, and publish a report for the HA manager.
        """
        try:
            status = read_status(self._store)
        except KvorumError as error:
            log.error("%s", error)
            return
        resources = self._facts.resources(placed=False)
        paths = self._store.guests()
        running = {sid_in(paths, vmid, status.resources) for vmid in self._guests.running()}
        disks = {sid_in(paths, vmid): disk for vmid, disk in self._guests.failed_disks().items()}
        self._note_departures()
        if self._is_going_down():
            running |= self._jobs.keys()  # a job that has begun may still start or move its guest
        self._agent = decisions.with_mode(self._agent, status)  # the mode decides whether a lease is needed
        busy = self._busy_guests(status)
        arriving = {sid for sid in busy if status.resources[sid].target == self._store.node}
        # A rollback may start a guest again, although the paused agent would not.
        expected = running | busy if self._agent.is_paused and not self._released else running
        needed = decisions.needs_lease(self._agent, status, expected)
        frozen = self._agent.leaving is not None and decisions.may_end(self._agent, status, running, arriving)
        self._version = self._facts.version(resources)
        runs = bool(arriving) or any(sid in running for sid in status.resources)
        if needed and not frozen:
            self._released = False
        elif not self._released:
            self._released = decisions.may_disarm(running, final=bool(running) and self._is_final())
        pausables = self._pause.listed(status, running, self._version)
        link.send(Need(needed, runs, self._version, frozen, self._released, pausables))
        self._retry_at = {sid: at for sid, at in self._retry_at.items() if at > clock.now()}
        # A node that needs a lease must wait for its grant, because its copy of the store may be outdated.
        if not needed or self._has_grant() or self._agent.has_waiver:
            self._agent, jobs = decisions.plan(
                self._agent, status, resources, running, self._damaged_but_busy(status), disks
            )
            jobs = self._in_start_order(jobs)
            for job in jobs + _stop_jobs_for_strays(self._store.node, status, resources, running):
                self._start_job(job, resources)
        if self._outage and needed and self._has_grant() and not self._is_going_down():
            self._pause.repair_resumed(self._outage, status, self._cluster_log)
        here = {sid for sid, entry in status.resources.items() if entry.node == self._store.node}
        self._failed = {sid: failed for sid, failed in self._failed.items() if sid in here}
        managed = {sid for sid, resource in resources.items() if resource.request is not Request.IGNORED}
        disks |= {
            sid: FailedDisk(job.reason)
            for sid, job in self._failed.items()
            if job.lacks_storage and sid not in running
        }
        await self._report(needed, running - managed, {sid: disks[sid] for sid in disks if sid in here})

    def _busy_guests(self, status: ManagerStatus) -> set[str]:
        """Returns the resources on which an operation runs here, if the node or its LRM is going down."""
        if not self._is_going_down():
            return set()
        node = self._store.node
        here = (sid for sid, entry in status.resources.items() if node in (entry.node, entry.target))
        return {sid for sid in here if self._guests.busy(vmid_of(sid))}

    def _damaged_but_busy(self, status: ManagerStatus) -> set[str]:
        """Returns the resources that must not fail over yet, because a job or an operation may start them."""
        damaged = (sid for sid, entry in status.resources.items() if entry.damaged)
        busy = {sid for sid in damaged if sid in self._jobs or self._guests.may_start(vmid_of(sid))}
        self._retry_at |= dict.fromkeys(busy, clock.now() + RETRY_S)  # no event signals the end
        return busy

    def _runs(self, sid: str) -> bool:
        return vmid_of(sid) in self._guests.running()

    def _is_going_down(self) -> bool:
        return self._agent.leaving is not None or self._agent.is_paused

    def _in_start_order(self, jobs: list[Job]) -> list[Job]:
        """Returns ``jobs`` without the starts whose turn has not come yet."""
        wanted = {job.sid for job in jobs if job.action is Action.START}
        wanted |= self._starts.admitted.keys() & self._jobs.keys()  # QEMU runs before its start has ended
        startups = {
            sid: replace(startup, tenants=tenants_of(self._store, vmid_of(sid)))
            for sid, startup in self._facts.startups(wanted).items()
        }
        queue = advance(self._starts, startups, clock.now(), START_SLOTS)
        self._starts = queue
        return [job for job in jobs if job.sid in queue.admitted or job.sid not in queue.waiting]

    def _note_departures(self) -> None:
        """Note whether this node, its LRM or the whole cluster is going down."""
        is_paused = bool(closing.cluster_closers(self._store))
        self._agent = replace(self._agent, has_waiver=self._grant.has_waiver, is_paused=is_paused)
        if self._agent.leaving is not None:
            return
        if self._grant.leaving:
            self._agent = decisions.leave(self._agent, self._grant.leaving, self._facts.shutdown_policy())
            if self._grant.leaving is not Leaving.RESTART:
                self._guests.announce_shutdown(going=True)
        elif is_paused:
            self._agent = replace(self._agent, policy=self._facts.shutdown_policy())

    def _is_final(self) -> bool:
        """Returns whether this node's copy of ha/manager_status is known to be final.

        The store may roll back a recent change. So this method asks the store, in the background, to confirm
        each new version of the file.
        """
        record = Expect.as_read(MANAGER_STATUS, self._store.read(MANAGER_STATUS))
        if self._confirmed_record != record and (self._confirming is None or self._confirming.done()):
            self._confirming = asyncio.create_task(self._confirm(record), name="HA: confirm the record")
        return self._confirmed_record == record

    async def _confirm(self, record: Expect) -> None:
        try:
            await self._store.transact((), [record], who="root@pam")
            self._confirmed_record = record
        except KvorumError:
            await clock.sleep(RETRY_S)
        self._changed.notify()

    def _has_grant(self) -> bool:
        """Returns whether pve-ha-lrm's grant allows the agent to act on guests now."""
        # The store could still roll back any change that is newer than ``self._grant.version``.
        return time.monotonic() < self._grant.until and self._version <= self._grant.version

    def _start_job(self, job: Job, resources: Mapping[str, Resource]) -> None:
        """Run ``job`` as a task. The job is skipped if it must wait, or if its guest has a running job."""
        if job.uid and job.timeout == 0 and job.sid in self._shutdowns:
            self._shutdowns[job.sid].set()  # an order to stop at once cuts the running shutdown short
        if job.sid in self._jobs or job.sid in self._retry_at:
            return
        if self._start_must_wait(job) or self._pause.holds(vmid_of(job.sid)):
            self._retry_at[job.sid] = clock.now() + RETRY_S  # no event signals the operation's end
            return
        self._jobs[job.sid] = asyncio.create_task(self._carry_out(job, resources), name=f"HA: {job.sid}")

    def _start_must_wait(self, job: Job) -> bool:
        """Returns whether a start job must wait, because the guest is busy or is already running again.

        A rollback or a backup may stop a guest for a while. HA waits for such an operation to end, instead of
        counting the stopped guest as a failed start.
        """
        vmid = vmid_of(job.sid)
        if job.action is not Action.START:
            return False
        return self._guests.busy(vmid) or vmid in self._guests.running() or self._pause.holds(vmid)

    async def _carry_out(self, job: Job, resources: Mapping[str, Resource]) -> None:
        failed: FailedJob | None = FailedJob(Failure.TRY_AGAIN, "its task did not end")
        try:
            failed = await self._run_as_task(job)
        except KvorumError as error:
            log.error("%s of %s: %s", job.action, job.sid, error)
            failed = FailedJob(Failure.TRY_AGAIN, str(error))
        finally:
            del self._jobs[job.sid]
            self._failed.pop(job.sid, None)
            if failed is None and job.action is Action.START:
                self._starts = started(self._starts, job.sid, clock.now())
            if failed is None or not self._start_must_wait(job):
                try_again = failed is not None and failed.failure == Failure.TRY_AGAIN
                if resource := resources.get(job.sid):
                    if failed and job.action is Action.START and self._facts.cannot_start_here(job.sid):
                        resource = replace(resource, max_restart=0)
                    resources = {**resources, job.sid: reports.with_useful_retries(resource, failed)}
                damaged = bool(failed and failed.damaged)
                self._agent = decisions.finish(
                    self._agent, job, failed is None, resources, try_again=try_again, damaged=damaged
                )
            if failed is not None:
                self._failed[job.sid] = failed
                self._retry_at[job.sid] = clock.now() + RETRY_S
            self._followers.end(job, failed)
            self._changed.notify()

    async def _run_as_task(self, job: Job) -> FailedJob | None:
        """Run a job, and return its failure, if any. Raises ``KvorumError`` if its task can't begin."""
        work, failure, damaged, lacks_storage = self._work(job), Failure.NOT_HERE, False, False

        async def run(log: TaskLog) -> None:
            nonlocal failure, damaged, lacks_storage
            try:
                await work.run(SharedLog(log, self._followers, job.sid))
            except KvorumError as error:
                failure, damaged = error.failure, isinstance(error, DiskDamaged)
                lacks_storage = isinstance(error, StorageFailed)
                raise

        upid = self._tasks.start(replace(work, run=run), "root@pam")
        self._followers.begin(job, upid)
        record = await self._tasks.wait(upid)
        return (
            None
            if record.succeeded
            else FailedJob(failure, record.status, record.cause, damaged, lacks_storage)
        )

    def _work(self, job: Job) -> Work:
        vmid = vmid_of(job.sid)
        guests, type = self._guests, type_of(job.sid)

        async def start(log: TaskLog) -> None:
            # The start of another guest may have changed the store, which takes a moment to confirm.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(GRANT_S):
                    await until(self._has_grant, on=[self._granted.watch])
            if not self._has_grant():
                error = KvorumError(f"{type.label(vmid)} can't be started yet: {self._grant.reason}")
                raise error.meaning(Failure.TRY_AGAIN)
            await guests.start(vmid, log)

        async def stop(log: TaskLog) -> None:
            await (guests.give_up(vmid, log) if job.gives_up else self._stop(job, log))

        async def migrate(log: TaskLog) -> None:
            await self._wait_until_protected(job.target)
            await guests.migrate(vmid, job.target, log)

        async def relocate(log: TaskLog) -> None:
            await stop(log)
            await migrate(log)

        match job.action:
            case Action.START:
                return Work(f"{type.tasks}start", str(vmid), start)
            case Action.STOP:
                return Work(f"{type.tasks}stop", str(vmid), stop)
            case Action.MIGRATE:
                return Work(_MIGRATION_TASKS[type], str(vmid), migrate)
            case Action.RELOCATE:
                return Work(_MIGRATION_TASKS[type], str(vmid), relocate)

    async def _stop(self, job: Job, log: TaskLog) -> None:
        """Shut a guest down, and force it off after the job's timeout.

        A later order for an immediate stop cuts the shutdown short.
        """
        vmid = vmid_of(job.sid)
        if job.timeout != 0:
            cut_short = self._shutdowns[job.sid] = asyncio.Event()
            self._changed.notify()  # an order to stop at once may have arrived since the job began
            shutdown = asyncio.create_task(self._guests.stop(vmid, job.timeout, log))
            try:
                if shutdown in await until_first(shutdown, asyncio.create_task(cut_short.wait())):
                    shutdown.result()
                    return
            finally:
                del self._shutdowns[job.sid]
            log.line(
                f"{label_of(job.sid)} is stopped at once, because a stop was ordered during its shutdown."
            )
        await self._guests.stop(vmid, 0, log)

    async def _wait_until_protected(self, node: str) -> None:
        """Wait until ``node`` has a lease and an armed watchdog. Raises ``KvorumError`` after a timeout."""

        def is_protected() -> bool:
            report = reports.lrm_reports(self._store).get(node)
            return bool(
                report and report.state == "active" and report.mode not in (Mode.RESTART, Mode.SHUTDOWN)
            )

        try:
            await until(
                is_protected, on=[self._store.on_published(reports.LRM)], within_s=PROTECTION_TIMEOUT_S
            )
        except TimeoutError:
            raise KvorumError(
                f"The HA agent of node '{node}' is not ready; run 'systemctl status pve-ha-lrm' there."
            ) from None

    async def _report(self, needed: bool, others: Collection[str], disks: Mapping[str, FailedDisk]) -> None:
        """Publish the state of this LRM when it changes, and otherwise at each tick.

        ``needed`` is whether this node needs a lease. ``others`` contains the ids of the guests that run on
        this node but are not managed by HA.
        """
        queued, behind = self._starts.queued[: reports.MAX_WAITING], self._starts.behind
        pause = self._grant.pause
        report = LrmReport(
            "active" if needed and (self._grant.is_protected or self._grant.until) else "idle",
            self._agent.mode,
            0,
            dict(self._agent.results),
            slow_reason=self._grant.slow_reason,
            watchdog=self._grant.watchdog,
            failed=reports.truncate_failed(self._failed),
            queued=tuple(queued),
            behind={sid: behind[sid] for sid in queued if sid in behind},
            failed_disks=reports.truncate_disks(disks),
            pause=msgspec.structs.replace(pause, paused=tuple(filter(self._runs, pause.paused))),
        )
        if (content := (report, clock.now() // TICK_S)) == self._last_report:
            return
        report = msgspec.structs.replace(
            report,
            timestamp=int(time.time()),
            capacity=_capacity(),
            unmanaged_usage=self._facts.total(others),
        )
        with contextlib.suppress(KvorumError):
            await self._store.publish(reports.LRM, reports.encode(report), reports.TTL_S)
            self._last_report = content


def _with_new_expiry(old: Grant, new: Grant) -> Grant:
    """Returns ``old`` with the expiry time of ``new``, so that a comparison ignores a mere renewal.

    If either grant is a denial, ``old`` is returned unchanged.
    """
    return msgspec.structs.replace(old, until=new.until) if old.until and new.until else old


def _stop_jobs_for_strays(
    node: str, status: ManagerStatus, resources: Mapping[str, Resource], running: set[str]
) -> list[Job]:
    """Returns forced-stop jobs for the guests that run on this node but belong to another node.

    The other node could start such a guest a second time. Guests that HA is migrating or relocating are left
    out.
    """
    return [
        Job(Action.STOP, sid, "", timeout=0)
        for sid in sorted(running & resources.keys())
        if resources[sid].node not in ("", node)
        and sid in status.resources
        and status.resources[sid].node != node
        and status.resources[sid].state not in (State.MIGRATE, State.RELOCATE)
    ]


def _capacity() -> Usage:
    return Usage(float(psutil.cpu_count() or 1), float(node_memory.read().total))
