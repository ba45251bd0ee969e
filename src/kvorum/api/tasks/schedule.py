"""Decides which jobs in jobs.cfg are due. Does no I/O.

A run is missed if no node starts it in time, for example because the node was down. Each job's state has a
checkpoint (``handled_until``), so missed runs can be detected later.

A missed run is normally skipped. A job with the option ``repeat-missed`` runs late instead. The argument
``repeat_missed=True`` turns this option on for all jobs.
"""

from __future__ import annotations

import bisect
import datetime
from collections.abc import Mapping

import msgspec

from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.sections import Section

MISSED_S = 600.0
"""The delay in seconds after which a run that has not started counts as missed."""
CLOCK_SET_BACK_S = 300.0
"""The tolerated difference between the nodes' clocks, in seconds.

If ``JobState.handled_until`` is more than this far in the future, the clock is assumed to have been set back.
"""


class JobState(msgspec.Struct, frozen=True):
    """The recorded state of a job."""

    handled_until: float = msgspec.field(name="until")
    """A checkpoint in Unix seconds. Every run that was due by then has been started or skipped."""
    schedule: str
    """The job's schedule when this state was recorded.

    If the schedule is edited, the new schedule applies only to times after the edit.
    """
    last_run: float = msgspec.field(default=0.0, name="ran")
    """When the job was last started, in Unix seconds, or 0 if it has never run."""


def due(
    jobs: Mapping[str, Section],
    states: Mapping[str, JobState],
    node: str,
    now: float,
    *,
    repeat_missed: bool = False,
) -> tuple[list[str], dict[str, JobState], float | None]:
    """Returns the ids of the jobs to run now, the new job states, and when the next job is due.

    ``states`` contains the previously recorded job states, by job id. If nothing has changed, the new states
    are equal to ``states``.
    """
    due_ids, new_states, next_times = [], {}, []
    for id, job in jobs.items():
        schedule = job.options.get("schedule", "")
        if not enabled(job) or job.options.get("node", node) != node:
            continue
        try:
            event = CalendarEvent.parse(schedule)
        except ValueError:
            continue  # the check of jobs.cfg reports the invalid schedule
        last = states.get(id, JobState(now, schedule))
        # A clock that was set back must not keep a job from running.
        if last.schedule != schedule or last.handled_until > now + CLOCK_SET_BACK_S:
            last = JobState(now, schedule, last.last_run)
        due_at = next_run(event, last.handled_until)
        if due_at is not None and due_at <= now:
            repeats = repeat_missed or job.flag("repeat-missed", invalid=True)
            recent = next_run(event, max(last.handled_until, now - MISSED_S))
            starts = repeats or (recent is not None and recent <= now)
            due_ids += [id] if starts else []
            last = JobState(now, schedule, now if starts else last.last_run)
            due_at = next_run(event, now)
        new_states[id] = last
        next_times += [due_at] if due_at is not None else []
    return due_ids, new_states, min(next_times, default=None)


def enabled(job: Section) -> bool:
    """Returns whether a job is enabled.

    An unreadable value disables the job, because a run may delete old backups or users.
    """
    return job.flag("enabled", True, invalid=False)


def next_run(event: CalendarEvent, moment: float) -> float | None:
    """Returns the schedule's next due time after ``moment``, or ``None`` if there is none.

    Both times are in Unix seconds. The schedule is interpreted in the node's time zone. When daylight saving
    time ends, a job with certain hours runs once, and a job for every hour keeps its pace.
    """
    moment = int(moment)  # ``fromtimestamp`` would round the end of a second up to the next second
    local = datetime.datetime.fromtimestamp(moment)
    next_time = event.next_after(local)
    if next_time is None:
        return None
    # When daylight saving time ends, the local times of one hour occur twice. If the first occurrence of the
    # due time has already passed, use the second.
    first = next_time.timestamp()
    due_at = first if first > moment else next_time.replace(fold=1).timestamp()
    # A job for every hour of the day runs in both passes, or a frequent one would pause for an hour.
    again = int(local.replace(fold=1).timestamp())
    if len(event.hours) == 24 and again > moment:
        seconds = range(moment, again + 1)
        set_back = seconds[bisect.bisect(seconds, 0, key=lambda at: datetime.datetime.fromtimestamp(at).fold)]
        repeated = event.next_after(datetime.datetime.fromtimestamp(set_back) - datetime.timedelta(seconds=1))
        if repeated is not None:
            return min(due_at, repeated.replace(fold=1).timestamp())
    return due_at
