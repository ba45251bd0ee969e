"""Runs the replication jobs of the guests on this node, and removes replicas that are no longer wanted."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import NamedTuple

import msgspec

from kvorum import notifications
from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.errors import KvorumError, NoQuorum, Unreachable
from kvorum.core.features import NODE_RECORD_KEY
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import Memo
from kvorum.core.reconciler import TICK_S, Reconciler, running, until
from kvorum.core.task_lines import detail, prefixed, step
from kvorum.core.waiting import until_first
from kvorum.guests.model.registry import Registry, config_file
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.notifications import outages
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.jobs import notice, schedule
from kvorum.replication.jobs.following import Follower
from kvorum.replication.jobs.schedule import (
    Changed,
    Configured,
    Ended,
    Event,
    Excuse,
    Paused,
    Requested,
    State,
    TargetBack,
    Tick,
)
from kvorum.replication.records import primary
from kvorum.replication.records.config import FILE, Job, jobs, without
from kvorum.replication.records.failover import pending
from kvorum.replication.records.freshness_reader import (
    CATCH_UP_KEY,
    ERRORS_KEY,
    FreshnessReader,
    encode_errors,
)
from kvorum.replication.transfer.progress import Progress
from kvorum.replication.transfer.room import DoesNotFit
from kvorum.replication.transfer.source import Sent, bitmap_prefix
from kvorum.store import Edit, Store, absences, edit_files

log = logging.getLogger(__name__)

GATHER_S = 0.5
"""How long changes are gathered. A command that follows at once, such as ``pvesr run``, goes first."""
LOOK_S = 1.0
"""The pause between two steps while something is under way that has no event."""
MAX_LINES = 1000
MAX_WARNINGS = 5
_MADE_WAY = "the run has made way for another job of its guest, and goes on afterwards"
_NOT_READY = ("no-quorum", "daemon-down", "node-offline")
"""The codes of the errors with which a node answers while it starts."""
SHARE_S = 30.0
"""How long a long run, or a verification that hangs, may keep another run of its guest waiting."""


class JobLog:
    """The log of a job's last run. It is kept in memory, because runs may be only seconds apart."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.warnings: list[str] = []

    def line(self, text: str) -> None:
        """Add a line."""
        if len(self.lines) < MAX_LINES:
            self.lines.append(prefixed(time.strftime("%F %T "), text))

    def warn(self, text: str) -> None:
        """Add a warning."""
        self.line(f"WARN: {text}")
        if len(self.warnings) < MAX_WARNINGS and text not in self.warnings:
            self.warnings.append(text)

    def progress(self, fraction: float, text: str = "") -> None:
        """Does nothing, because no client shows the progress of a run."""


class _Run(NamedTuple):
    """One run of a job."""

    task: asyncio.Task[Ended]
    log: JobLog

    async def follow(self, on_line: Callable[[str], None]) -> Ended:
        """Pass the log to ``on_line`` until the run has ended."""
        lines_sent = 0
        while True:
            await asyncio.wait({self.task}, timeout=0.2)
            for line in self.log.lines[lines_sent:]:
                on_line(line)
            lines_sent = len(self.log.lines)
            if self.task.done():
                return self.task.result()


class _Pause(NamedTuple):
    """A time in which a guest's jobs begin no work."""

    wanted: asyncio.Event
    """Set when a run waits."""
    ended: asyncio.Event


class Runner:
    """Runs the replication jobs of this node."""

    def __init__(
        self,
        store: Store,
        follower: Follower,
        points: PointsInTime,
        keeper: CopyKeeper,
        notify: Callable[[notifications.Event], Awaitable[None]],
        on_change: Callable[[], None],
    ) -> None:
        """``notify`` sends the notification about a job that keeps failing.

        ``on_change`` is called when a job has begun or ceased to fail, or to catch up.
        """
        self._on_change = on_change
        self._keeper = keeper
        self._notify = notify
        self._store = store
        self._follower = follower
        self._reader = FreshnessReader(store)
        self._points = points
        self._state = State()
        self._configured_at = -1
        """The store's version at the last ``_configuration``."""
        self._local: Memo[int, set[str]] = Memo(
            lambda version: {id for id, job in jobs(store).items() if self._is_local(job)}
        )
        self._logs: dict[str, JobLog] = {}
        self._warnings: dict[str, list[str]] = {}
        """The first warnings of the run that made each job's newest restore point."""
        self._without_space = set[str]()
        """The jobs whose changes did not fit on the target, and that have not succeeded since."""
        self._runs: dict[str, asyncio.Task[Ended]] = {}
        self._pauses: dict[str, _Pause] = {}
        """By the guest's id."""
        self._steps = Reconciler(  # the tick notices a wall clock that was set
            "replication", self._step, every_s=TICK_S, while_=lambda: self._state.jobs, retry_s=LOOK_S
        )
        self._next_runs: dict[str, asyncio.Future[_Run | None]] = {}
        """Maps each job id to a future for its next run. A future yields ``None`` if its job is removed."""
        self._reachable = frozenset[str]()
        """The nodes that were reachable at the last call of ``_retry_returned_targets``."""
        self._away = set[str]()
        """The jobs that have last run on another node."""
        self._bitmap_jobs = set[str]()
        """The jobs for which a guest on this node may have dirty bitmaps."""
        self._unsettled: dict[str, str] = {}
        """Why this node could not remove or correct each of these jobs at its last try."""
        self._published = self._told = set[str](), set[str]()
        """The jobs that fail and those that catch up, as last published and at the last ``on_change``."""

    def status(self, id: str) -> dict[str, object]:
        """Returns a job's status fields for the API; empty if the job doesn't run on this node."""
        job = self._state.jobs.get(id)
        if job is None:
            return {}
        row: dict[str, object] = {
            "last_sync": int(job.last_sync), "last_try": int(job.last_try), "fail_count": job.failures,
            "duration": round(job.duration, 3),
        }  # fmt: skip
        row |= {"error": job.error} if job.error else {}
        row |= {"catching_up": self._percent(id)} if self._is_catching_up(job) else {}
        progress = self._follower.progress(id) if job.running else None
        if progress is not None and (seconds := progress.remaining_s(time.monotonic())) is not None:
            row |= {"phase": progress.phase, "remaining": seconds}
        if job.last_sync and (warnings := self._warnings.get(id)):
            row["kvorum-trouble"] = "\n".join(f"job {id}: {text}" for text in warnings)
        # A running job reports its start as the next run, so that a hanging run shows up as overdue.
        due = job.last_try if job.running else job.due
        row |= {"next_sync": int(due)} if due is not None else {}
        return row | ({"pid": os.getpid()} if job.running else {})

    def is_due(self, id: str) -> bool:
        """Returns whether a job is running, waits for its turn, or is so new that it has no state yet."""
        job = self._state.jobs.get(id)
        return job is None or job.running or (job.due is not None and job.due <= time.time())

    def lacks_space(self, id: str) -> bool:
        """Returns whether a job fails because its target has no space for the guest's changes."""
        return id in self._without_space

    def is_excused(self, id: str) -> bool:
        """Returns whether a job's last run has failed only because its target was offline or starting."""
        return id in self._state.jobs and self._state.jobs[id].excuse is not None

    def owed_to(self, node: str) -> list[str]:
        """Returns the jobs of this node for whose sake their target ``node`` should stay on.

        An ordinary run does not count, because a frequent job would keep its target on for ever.
        """
        self._configure()
        return [
            id
            for id, job in self._state.jobs.items()
            if job.target == node
            and (job.is_paused or job.target_returned or not job.last_sync or (job.running and job.is_long))
        ]

    def log(self, id: str) -> list[str]:
        """Returns the log lines of a job's last run."""
        return [str(line) for line in self._logs[id].lines] if id in self._logs else []

    def progress(self, id: str) -> Progress:
        """Returns how far the job's latest run has got."""
        return self._follower.progress(id)

    def enabled(self, id: str) -> Job:
        """Returns a job. Raises ``KvorumError`` if it is disabled, or if its guest is on another node."""
        self._configure()
        if id not in self._state.jobs or self._state.jobs[id].removed:
            raise self._not_enabled(id)
        return jobs(self._store)[id]

    @contextlib.asynccontextmanager
    async def between_runs(self, job: Job, *, gives_way: bool = True) -> AsyncIterator[asyncio.Event]:
        """Wait for the present runs of a job's guest, and let later ones wait. Raises ``KvorumError``.

        The event is set when one waits. A block that ``gives_way`` gets ``GuestLocked`` ``SHARE_S`` later.
        """
        guest = job.id.partition("-")[0]
        while (other := self._pauses.get(guest)) is not None:
            await other.ended.wait()
        pause = self._pauses[guest] = _Pause(asyncio.Event(), asyncio.Event())

        async def limit(deadline: asyncio.Timeout) -> None:
            await pause.wanted.wait()
            deadline.reschedule(asyncio.get_running_loop().time() + SHARE_S if gives_way else None)

        try:
            async with (
                asyncio.timeout(None) as deadline,
                cancelled_on_exit(asyncio.create_task(limit(deadline))),
            ):
                if runs := [run for id, run in self._runs.items() if id.partition("-")[0] == guest]:
                    await asyncio.wait(runs)
                if self.enabled(job.id).target != job.target:
                    raise KvorumError(f"replication job '{job.id}' has a new target")
                yield pause.wanted
        except TimeoutError:
            raise GuestLocked(
                f"a run of job {job.id} or of its guest's other jobs can't wait any longer"
            ) from None
        finally:
            self._pauses.pop(guest).ended.set()

    def run_now(self, id: str, *, extra: bool = False) -> None:
        """Start a job as soon as possible.

        Raises ``KvorumError`` if the job is disabled, or if its guest is on another node.
        """
        # A job that is new here starts at once. That run must be the requested one, with its kind of point.
        self._handle_event(*self._configuration(), Requested(id, extra))
        self.enabled(id)

    async def run(
        self, id: str, on_line: Callable[[str], None], *, announced: bool = False, extra: bool = False
    ) -> None:
        """Make a restore point of the guest's disks as they are now, and pass the job's log to ``on_line``.

        If the job is already running, this call waits for the next run, because the current run copies an
        older state. With ``announced``, it also waits until the cluster knows the new restore point. With
        ``extra``, that point displaces no other. Raises ``KvorumError``.
        """
        ended = await self._run_once(id, on_line, extra)
        # The scheduler lets a failing job run beside the guest's other jobs, but only one can read the disks.
        while ended.busy and ((others := self._other_runs(id)) or ended.error == _MADE_WAY):
            on_line(
                f"{id}: waiting for another job of the "
                f"{GuestType.of_id(self._store.guests(), id.partition('-')[0]).noun}"
            )
            await _after(others)
            ended = await self._run_once(id, on_line, extra)
        if ended.error:
            raise (GuestLocked if ended.busy else KvorumError)(ended.error)
        job = jobs(self._store).get(id)
        if announced and job is not None and not await self._follower.until_announced(job, ended.sync):
            raise KvorumError(
                f"the replica is complete, but node '{job.target}' has not told the cluster about it, "
                "so HA can't use it yet; check pvedaemon on that node"
            )

    async def _run_once(self, id: str, on_line: Callable[[str], None], extra: bool) -> Ended:
        next_run = self._next_runs.setdefault(id, asyncio.get_running_loop().create_future())
        self.run_now(id, extra=extra)
        if not next_run.done() and id in self._runs:
            on_line(f"{id}: waiting for the current run to end")
            await _Run(self._runs[id], self._logs[id]).follow(on_line)
        run = await asyncio.shield(next_run)
        if run is None:
            raise self._not_enabled(id)
        return await run.follow(on_line)

    def _other_runs(self, id: str) -> list[asyncio.Task[Ended]]:
        """Returns the running jobs of the same guest."""
        guest = id.partition("-")[0]
        return [run for other, run in self._runs.items() if other != id and other.partition("-")[0] == guest]

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Start due jobs, and remove replicas that are no longer wanted, while the context is open."""
        sources = [*self._reader.sources(), *self._follower.sources()]
        try:
            async with running(self._steps, Reconciler("changes of guests", self._gather, on=sources)):
                yield
        finally:
            async with cancelled_on_exit(*self._runs.values()):
                pass

    async def _gather(self) -> None:
        if jobs(self._store):
            await clock.sleep(GATHER_S)
        self._steps.wake()

    async def _step(self) -> float | None:
        if not self._store.membership.quorate:  # other nodes may have taken over the guests
            self._reachable = frozenset()
            return None
        await self._reconcile()
        self._configure()
        if (planned := absences.planned(self._store)) or any(j.is_paused for j in self._state.jobs.values()):
            self._handle_event(Paused(planned.keys()))
        self._retry_returned_targets()
        await self._follow_guests()
        now = time.time()  # a job that is due by now and doesn't start waits for the end of a run
        self._handle_event(Tick([id for id in self._runs if self._follower.progress(id).is_bulk]))
        self._publish_errors()
        waits = [job.due - now for job in self._state.jobs.values() if job.due and job.due > now]
        return min([*waits, LOOK_S] if self._is_under_way() else waits, default=None)

    def _is_under_way(self) -> bool:
        all_jobs = jobs(self._store)
        starting = {*self._store.membership.online} - self._reachable
        return bool(
            self._unsettled
            or self._follower.is_waiting
            or self._told != self._published
            or self._bitmap_jobs - all_jobs.keys()
            or any(
                job.running or (not job.is_paused and (job.failures or job.target in starting))
                for job in self._state.jobs.values()
            )
            or any(job.removing and job.target == self._store.node for job in all_jobs.values())
        )

    def _not_enabled(self, id: str) -> KvorumError:
        job, store = jobs(self._store).get(id), self._store
        if job is not None and self._is_local(job) and primary.node_of(store, job.vmid) != store.node:
            return KvorumError(primary.absence(store, job.vmid))
        if job is not None and (owner := Registry(store).owner(job.vmid)) not in (None, store.node):
            return KvorumError(
                f"replication job '{id}' does not run on node '{store.node}', because its "
                f"{Registry(store).type_of(job.vmid).noun} is on another node; run this on node '{owner}'"
            )
        return KvorumError(
            f"replication job '{id}' does not run on node '{self._store.node}': it is disabled or being "
            "removed"
        )

    def _is_local(self, job: Job) -> bool:
        is_local = config_file(self._store, self._store.node, job.vmid) is not None
        return is_local and not pending(self._store, job.vmid)

    def _configure(self) -> None:
        """Tell the scheduler which of the configured jobs have to run on this node."""
        if events := self._configuration():
            self._handle_event(*events)

    def _configuration(self) -> list[Configured]:
        """Returns the event that lists this node's jobs, unless the store is as at the last call."""
        if self._configured_at == self._store.version:
            return []
        self._configured_at = self._store.version
        schedules = {
            id: job.event for id, job in jobs(self._store).items()
            if job.event and not (job.disabled or job.removing) and job.target != self._store.node
            and self._is_local(job)
        }  # fmt: skip
        all_jobs = jobs(self._store)
        arrived = [id for id in schedules if id in self._away and all_jobs[id].points > 1]
        self._away = {
            id for id, job in all_jobs.items()
            if id not in schedules and (id in self._away or job.source not in ("", self._store.node))
        }  # fmt: skip
        targets = {id: job.target for id, job in all_jobs.items()}
        return [Configured(schedules, targets, arrived, absences.planned(self._store).keys())]

    async def _follow_guests(self) -> None:
        local = {id: job for id, job in jobs(self._store).items() if id in self._state.jobs}
        if ids := await self._follower.due(local, self._reachable):
            self._handle_event(Changed(ids))

    def _publish_errors(self) -> None:
        """Tell all nodes which jobs fail or catch up, and which replicas can't be removed."""
        errors = {id: job.error for id, job in self._state.jobs.items() if job.failures and job.error}
        removed = (id for id, job in jobs(self._store).items() if job.removing and id in self._unsettled)
        errors |= {id: self._unsettled[id] for id in removed}
        # This round's changes take a moment to come back from the store, so the next round reports them.
        if self._told != self._published:
            self._told = self._published
            self._on_change()
        percents = {
            id: self._percent(id) for id, job in self._state.jobs.items() if self._is_catching_up(job)
        }
        if errors or percents or any(self._published):  # an earlier daemon's errors stay until they expire
            self._store.keep_published(ERRORS_KEY, encode_errors(errors) if errors else None)
            self._store.keep_published(CATCH_UP_KEY, msgspec.msgpack.encode(percents) if percents else None)
        self._published = set(errors), set(percents)

    def _is_catching_up(self, job: schedule.Job) -> bool:
        return job.is_catching_up or (job.excuse is not None and job.target in outages.starting(self._store))

    def _percent(self, id: str) -> int:
        return self._follower.progress(id).percent if self._state.jobs[id].running else 0

    def _retry_returned_targets(self) -> None:
        """Retry failed jobs at once if their target node has come back.

        A node counts as back when it is online in the cluster and has published its node record again, which
        shows that its daemons are running.
        """
        online = set(self._store.membership.online)
        reachable = frozenset(online & self._store.published(NODE_RECORD_KEY).keys())
        if returned := reachable - self._reachable:
            self._handle_event(
                TargetBack({job.id for job in jobs(self._store).values() if job.target in returned})
            )
        self._reachable = reachable

    def _handle_event(self, *events: Event) -> None:
        self._state, started = schedule.steps(self._state, events, time.time())
        for id in started:
            self._steps.wake()
            job_log = self._logs[id] = JobLog()
            run = self._run(id, job_log, self._pauses.get(id.partition("-")[0]))
            task = self._runs[id] = asyncio.create_task(run, name=f"replication {id}")
            if id in self._next_runs:
                self._next_runs.pop(id).set_result(_Run(task, job_log))
        for id in self._next_runs.keys() - self._state.jobs.keys():
            self._next_runs.pop(id).set_result(None)

    async def _run(self, id: str, job_log: JobLog, pause: _Pause | None) -> Ended:
        if pause is not None:
            pause.wanted.set()
            await pause.ended.wait()
        job_log.line(step(f"{id}: start replication job", shown="updating the replica"))
        try:
            if not self._store.membership.quorate:
                raise NoQuorum("cluster not ready - no quorum?")
            job = jobs(self._store).get(id)
            if job is None:
                raise KvorumError(f"replication job '{id}' was removed")
            await self._keeper.follow(job.vmid)
            sent = await self._send(job, job_log)
            if sent.id:
                self._warnings[id] = job_log.warnings
            job_log.line(detail(f"{id}: end replication job"))
            ended = Ended(id, sync=sent.at)
            self._without_space.discard(id)
        except GuestLocked as error:
            ended = Ended(id, error=str(error), busy=True)
        except KvorumError as error:
            ended = self._failure(id, error)
        except Exception as error:
            log.exception("replication job %s", id)
            ended = Ended(id, error=f"internal error: {describe_unexpected(error)}")
        if ended.error:
            job_log.line(detail(f"{id}: end replication job with error: {ended.error}"))
            before = self._state.jobs.get(id)
            if before is None or before.error != ended.error:
                log.warning("replication job %s: %s", id, ended.error)
        self._runs.pop(id, None)
        self._handle_event(ended)
        self._steps.wake()
        await self._notify_failure(id, ended)
        return ended

    def _failure(self, id: str, error: KvorumError) -> Ended:
        store, target = self._store, self._state.jobs[id].target
        if isinstance(error, DoesNotFit):
            self._without_space.add(id)
        if (absence := absences.planned(store).get(target)) is not None:
            return Ended(id, error=f"node '{target}' {absence.state}", excuse=Excuse.TARGET_OFF)
        if target in outages.absent(store):
            return Ended(id, error=str(error), excuse=Excuse.TARGET_OFF)
        is_early = isinstance(error, Unreachable) or (error.cause and error.cause["code"] in _NOT_READY)
        if is_early and store.membership.quorate and target in outages.starting(store):
            return Ended(id, error=f"node '{target}' is still starting", excuse=Excuse.TARGET_STARTING)
        return Ended(id, error=str(error))

    async def _send(self, job: Job, job_log: JobLog) -> Sent:
        """Run a job, and cancel the run if its target goes offline or the job gets another target.

        Without the cancellation, the run would hang for minutes until its connection fails.
        """

        async def until_offline() -> None:
            was_online = False
            async for membership in self._store.watch_membership():
                if was_online and not membership.is_online(job.target):
                    return
                was_online = membership.is_online(job.target)

        async def until_retargeted() -> None:
            async for _ in self._store.watch(FILE):
                if jobs(self._store).get(job.id, job).target != job.target:
                    return

        def is_in_the_way() -> bool:
            progress = self._follower.progress(job.id)
            return progress.can_make_way and schedule.keeps_waiting(self._state, job.id, time.time())

        async def until_in_the_way() -> None:
            await clock.sleep(SHARE_S)
            await until(is_in_the_way, every_s=LOOK_S)

        state = self._state.jobs[job.id]
        run = self._follower.run(job, job_log, forced=state.on_request, extra=state.on_change)
        sending, retargeted = asyncio.create_task(run), asyncio.create_task(until_retargeted())
        in_the_way = asyncio.create_task(until_in_the_way())
        ended = await until_first(sending, retargeted, in_the_way, asyncio.create_task(until_offline()))
        if sending in ended:
            return sending.result()
        if in_the_way in ended:
            raise GuestLocked(_MADE_WAY)
        if retargeted in ended:
            raise KvorumError(
                f"the run to node '{job.target}' was cancelled, because the job has a new target"
            )
        raise Unreachable(f"node '{job.target}' went offline; the job runs again when the node is back")

    async def _notify_failure(self, id: str, ended: Ended) -> None:
        job, state = jobs(self._store).get(id), self._state.jobs.get(id)
        if job is None or state is None or not ended.error or ended.busy or state.is_paused:
            return
        replica = self._reader.of_job(job)
        label, point = Registry(self._store).label(job.vmid), replica.at if replica else 0.0
        if (event := notice.failed(job, label, state, self._store.node, point)) is not None:
            await self._notify(event)

    async def _reconcile(self) -> None:
        """Remove the replicas of removed jobs, and correct jobs that don't start at their guest's primary."""
        all_jobs, unsettled = jobs(self._store), {}
        local, node = self._local.of(self._store.version), self._store.node
        for job in [
            job for id, job in all_jobs.items() if job.removing or (job.source != node and id in local)
        ]:
            try:
                await self._reconcile_job(job)
            except KvorumError as error:
                unsettled[job.id] = str(error)
                if self._unsettled.get(job.id) != str(error):
                    log.info("replication job %s: %s", job.id, error)
        self._unsettled = unsettled
        for id in self._logs.keys() - all_jobs.keys() - self._runs.keys():
            del self._logs[id]
            self._warnings.pop(id, None)
        self._bitmap_jobs.update(all_jobs, self._state.jobs)
        for id in self._bitmap_jobs - all_jobs.keys() - self._runs.keys():
            try:
                await self._points.forget(int(id.partition("-")[0]), bitmap_prefix(id))
                self._bitmap_jobs.discard(id)
            except KvorumError as error:
                log.info("replication job %s: %s", id, error)

    async def _reconcile_job(self, job: Job) -> None:
        node, id = self._store.node, job.id
        if job.keeps_replica:
            await self._edit(id, lambda text: without(text, id))
        elif job.removing and job.target == node:
            if await self._keeper.remove_with_job(job):
                await self._edit(id, lambda text: without(text, id))
        elif job.source != node and self._is_local(job):
            await self._keeper.follow(job.vmid)

    async def _edit(self, id: str, change: Callable[[str], str]) -> None:
        """Apply ``change`` to replication.cfg, unless somebody has removed the job ``id`` meanwhile."""

        def change_existing(edit: Edit) -> None:
            if id in jobs(self._store):
                edit.write(FILE, change(edit.text(FILE)))

        await edit_files(self._store, change_existing, who="root@pam")


async def _after(runs: list[asyncio.Task[Ended]]) -> None:
    """Wait until these runs have ended. If there are none, give a waiting job the time to begin."""
    await (asyncio.wait(runs) if runs else clock.sleep(schedule.FIRST_RETRY_S))
