"""Decides when replication jobs run.

This module is pure: ``step(state, event, now)`` returns the next state and the jobs to start. A job never
runs twice at the same time. If a job becomes due while it is still running, its next run waits until the
current one has ended. At most ``MAX_AT_ONCE`` jobs run at once, and the job that has waited longest starts
first. The jobs of one guest take turns, because only one run can read its disks. A job also runs when
its guest has changed, and starts afresh when it gets another target.

A comparison or a first copy can take hours. Such a *long* run does not count towards ``MAX_AT_ONCE``, and
makes way for the other jobs of its guest (``keeps_waiting``).

If another operation is using the guest, the job tries again after 5 s. A failed job is retried after 5 s, and
the pause doubles after each failure, up to five minutes. When the job's target comes back online, a failed
job is retried at once, and the pauses start at 5 s again. While a target is off as planned, its jobs wait
instead of failing. They run when it is back.
"""

from __future__ import annotations

import functools
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from types import MappingProxyType

from kvorum.api.tasks.schedule import next_run
from kvorum.core.calendar_event import CalendarEvent

FIRST_RETRY_S = 5.0
LONGEST_RETRY_S = 300.0
MAX_AT_ONCE = 4
LONG_S = 2.0
"""After this time, a comparison or a first copy is a long run."""
CATCH_UP_RUNS = 3
AFTER_REQUEST_S = 1.0
"""The minimum pause between a requested run and the next scheduled run.

A migration requests a run, and needs this pause to lock the guest before the job starts again.
"""


class Excuse(Enum):
    """Why a failed run says nothing about its job."""

    TARGET_OFF = "off"
    TARGET_STARTING = "starting"


@dataclass(frozen=True, slots=True)
class Job:
    """The state of a job on this node. Times are in Unix seconds."""

    event: CalendarEvent
    due: float | None
    """The time of the next run, or ``None`` for never."""
    running: bool = False
    is_long: bool = False
    """Whether the latest run is a long one."""
    requested: bool = False
    """Whether a requested run is waiting to start."""
    on_request: bool = False
    """Whether the latest run was started by a request rather than by the schedule."""
    changed: bool = False
    """Whether the job is due only because its guest has changed."""
    on_change: bool = False
    """Whether the latest run was started only by a change of the guest."""
    target: str = ""
    retargeted: bool = False
    """Whether the job got another target during its current run. The run's result then does not count."""
    removed: bool = False
    """Whether the job was removed or disabled during its current run."""
    last_try: float = 0.0
    last_sync: float = 0.0
    """The time of the newest restore point."""
    duration: float = 0.0
    failures: int = 0
    """The number of failures in a row."""
    retries: int = 0
    """The number of failures in a row since the target last came online. It determines the retry delay."""
    error: str = ""
    target_returned: bool = False
    """Whether the target has come back since the failures in a row began."""
    excuse: Excuse | None = None
    """The excuse of the latest failure."""
    own_failures: int = 0
    """How many of the ``failures`` had no excuse."""
    is_paused: bool = False
    """Whether the target is off as planned. Only a request starts the job then."""

    @property
    def is_catching_up(self) -> bool:
        """Whether ``error`` is out of date, because the job makes up for its target's absence.

        A node's first answers after its boot may be refusals, so a few further runs count too.
        """
        if self.is_paused:
            return False
        if self.excuse is Excuse.TARGET_STARTING:
            return True
        return self.target_returned and (self.retries < CATCH_UP_RUNS if self.running else not self.retries)


@dataclass(frozen=True, slots=True)
class State:
    """The scheduler's state. ``jobs`` maps the id of each job on this node to that job's state."""

    jobs: Mapping[str, Job] = field(default_factory=lambda: MappingProxyType({}))


@dataclass(frozen=True, slots=True)
class Configured:
    """An event that lists the enabled jobs of this node's guests. ``jobs`` maps job ids to schedules."""

    jobs: Mapping[str, CalendarEvent]
    targets: Mapping[str, str] = field(default_factory=dict)
    arrived: Collection[str] = ()
    """The jobs whose first run here only follows their guest, and so counts as caused by a change."""
    paused: Collection[str] = ()
    """See ``Paused``."""


@dataclass(frozen=True, slots=True)
class Tick:
    """An event that makes the function ``step`` check which jobs are due."""

    bulk: Collection[str] = ()
    """The running jobs that compare disks or make a first copy."""


@dataclass(frozen=True, slots=True)
class Requested:
    """A request to run a job at once. If the job is running, it runs again afterwards."""

    id: str
    extra: bool = False
    """Whether the run counts as caused by a change, unless the job is due anyway."""


@dataclass(frozen=True, slots=True)
class Changed:
    """The event for jobs whose guests have stopped or have other disks. The jobs run at once."""

    ids: Collection[str]


@dataclass(frozen=True, slots=True)
class TargetBack:
    """The event for a target node that is online again. ``ids`` lists the jobs that replicate to it."""

    ids: Collection[str]


@dataclass(frozen=True, slots=True)
class Paused:
    """An event that lists all targets that are off as planned."""

    targets: Collection[str]


@dataclass(frozen=True, slots=True)
class Ended:
    """The event for the end of a run.

    After a successful run, ``sync`` is the time of the new restore point. Otherwise ``error`` is set.
    """

    id: str
    sync: float = 0.0
    error: str = ""
    busy: bool = False
    """Whether the run could not start because another operation was using the guest.

    This does not count as a failure.
    """
    excuse: Excuse | None = None


Event = Configured | Tick | Requested | Changed | TargetBack | Paused | Ended


def step(state: State, event: Event, now: float) -> tuple[State, tuple[str, ...]]:
    """Process an event. Returns the new state and the ids of the jobs to start."""
    return steps(state, [event], now)


def steps(state: State, events: Iterable[Event], now: float) -> tuple[State, tuple[str, ...]]:
    """Like ``step``, for several events. No job starts between them."""
    jobs = dict(state.jobs)
    for event in events:
        jobs = _after(jobs, event, now)
    # If the clock was set back, due times lie too far in the future. Move them to the next scheduled run.
    for id, job in jobs.items():
        if job.due is not None and not job.running and job.due > now:
            latest = max(_next_due(job.event, now) or job.due, _retry_at(job), now + AFTER_REQUEST_S)
            jobs[id] = replace(job, due=latest) if latest < job.due else job
    started = _to_start(jobs, now)
    for id in started:
        job, due = jobs[id], _next_due(jobs[id].event, now)
        jobs[id] = replace(
            job, running=True, requested=False, on_request=job.requested, last_try=now, due=due,
            changed=False, on_change=job.changed, is_long=False,
        )  # fmt: skip
    return State(MappingProxyType(jobs)), started


def _after(jobs: dict[str, Job], event: Event, now: float) -> dict[str, Job]:
    if isinstance(event, Configured):
        jobs = _paused(_configured(jobs, event, now), event.paused, now)
    elif isinstance(event, Requested) and event.id in jobs:
        jobs[event.id] = _requested(jobs[event.id], event, now)
    elif isinstance(event, Tick):
        long = [id for id in event.bulk if id in jobs and abs(now - jobs[id].last_try) >= LONG_S]
        jobs |= {id: replace(jobs[id], is_long=True) for id in long}
    elif isinstance(event, Changed):
        jobs |= {id: _changed(job, now) for id, job in jobs.items() if id in event.ids}
    elif isinstance(event, TargetBack):
        jobs |= {id: _target_back(job, now) for id, job in jobs.items() if id in event.ids}
    elif isinstance(event, Paused):
        jobs = _paused(jobs, event.targets, now)
    elif isinstance(event, Ended) and event.id in jobs:
        ended = jobs.pop(event.id)
        if not ended.removed:
            jobs[event.id] = _afresh(ended, now) if ended.retargeted else _ended(ended, event, now)
    return jobs


def _to_start(jobs: Mapping[str, Job], now: float) -> tuple[str, ...]:
    """Returns the due jobs that may start, the longest waiting first."""
    free_slots = MAX_AT_ONCE - sum(job.running and not job.is_long for job in jobs.values())
    # A failing job may wait for minutes for its target, so the guest's other jobs don't wait for it.
    taken = {_guest(id) for id, job in jobs.items() if job.running and not job.failures}
    waiting = [
        (job.due, id)
        for id, job in jobs.items()
        if not job.running and job.due is not None and job.due <= now and (job.requested or not job.is_paused)
    ]
    started: list[str] = []
    for _, id in sorted(waiting):
        if len(started) < free_slots and _guest(id) not in taken:
            started.append(id)
            taken.add(_guest(id))
    return tuple(started)


def keeps_waiting(state: State, id: str, now: float) -> bool:
    """Returns whether another job of the same guest waits for a running job, and can hope to succeed."""
    others = (job for other, job in state.jobs.items() if other != id and _guest(other) == _guest(id))
    # A job with an error and no retries has found the guest busy, or its target is back.
    return any(
        not (job.running or job.retries or job.is_paused)
        and (job.error or (job.due is not None and job.due <= now))
        for job in others
    )


def _guest(id: str) -> str:
    return id.partition("-")[0]


def _configured(jobs: Mapping[str, Job], configured: Configured, now: float) -> dict[str, Job]:
    """Returns the configured jobs. A removed job that is still running is kept until it ends."""
    schedules = configured.jobs
    updated = {id: job for id, job in jobs.items() if id in schedules or job.running}
    for id, job in updated.items():
        if job.removed == (id in schedules):
            updated[id] = replace(job, removed=id not in schedules)
    for id, event in schedules.items():
        target = configured.targets.get(id, "")
        if id not in updated:
            # It is due at once, to get its first restore point.
            updated[id] = Job(event, now, target=target, changed=id in configured.arrived)
        elif (job := updated[id]).target != target:
            job = replace(job, event=event, target=target)
            updated[id] = replace(job, retargeted=True) if job.running else _afresh(job, now)
        elif job.event != event:
            is_due = job.requested or job.changed
            updated[id] = replace(job, event=event, due=job.due if is_due else _next_due(event, now))
    return updated


def _afresh(job: Job, now: float) -> Job:
    """Returns a job without the results that it had with its former target."""
    return Job(job.event, now, requested=job.requested, target=job.target)


def _requested(job: Job, event: Requested, now: float) -> Job:
    is_due = job.due is not None and job.due <= now and not job.changed
    return replace(job, due=now, requested=True, changed=event.extra and not is_due)


def _changed(job: Job, now: float) -> Job:
    if job.due is not None and job.due <= now:
        return job
    is_retry = bool(job.error) and not job.running
    return replace(job, due=now, changed=job.changed or not is_retry)


def _target_back(job: Job, now: float) -> Job:
    job = replace(job, retries=0, target_returned=job.target_returned or job.failures > 0)
    return replace(job, due=now) if job.failures and not job.running else job


def _paused(jobs: Mapping[str, Job], targets: Collection[str], now: float) -> dict[str, Job]:
    """Pauses the jobs to ``targets``, and makes each job due whose pause ends."""
    updated = dict(jobs)
    for id, job in jobs.items():
        if job.target in targets:
            updated[id] = replace(job, is_paused=True)
        elif job.is_paused:
            updated[id] = _changed(replace(job, is_paused=False, retries=0, target_returned=True), now)
    return updated


def _ended(job: Job, event: Ended, now: float) -> Job:
    job = replace(job, running=False, error=event.error)
    if not event.error:
        if job.on_request and not job.requested and job.due is not None:
            job = replace(job, due=max(job.due, now + AFTER_REQUEST_S))
        duration = max(0.0, now - job.last_try)
        job = replace(job, excuse=None, own_failures=0)
        return replace(
            job, failures=0, retries=0, target_returned=False, last_sync=event.sync, duration=duration
        )
    if not event.busy:
        retries = 1 if event.excuse is Excuse.TARGET_STARTING else job.retries + 1
        own = job.own_failures + (event.excuse is None)
        job = replace(job, failures=job.failures + 1, retries=retries, excuse=event.excuse, own_failures=own)
    pause = FIRST_RETRY_S if event.busy else _retry_delay(job)
    return job if job.requested or job.changed else replace(job, due=now + pause, changed=job.on_change)


def _retry_delay(job: Job) -> float:
    return min(LONGEST_RETRY_S, FIRST_RETRY_S * 2.0 ** min(job.retries - 1, 10)) if job.retries else 0.0


def _retry_at(job: Job) -> float:
    """Returns the earliest time at which a failed job is retried, or 0 if it has not failed."""
    return job.last_try + _retry_delay(job) if job.failures else 0.0


def _next_due(event: CalendarEvent, now: float) -> float | None:
    return _next_due_cached(event, int(now))


# Cached, because every step needs the next run of every job, and many jobs have the same schedule.
@functools.lru_cache(maxsize=32)
def _next_due_cached(event: CalendarEvent, second: int) -> float | None:
    return next_run(event, second)
