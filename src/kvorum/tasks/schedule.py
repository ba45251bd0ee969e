"""Decides which jobs in jobs.cfg are due. Pure.

Each job's state records when the job was last due, so a run that no node could start in time is noticed
later. A missed run is started late if the job has ``repeat-missed``, or if the scheduler for its type repeats
missed runs.
"""

from __future__ import annotations

import datetime
from collections.abc import Mapping

import msgspec

from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.sections import Section

MISSED_S = 600.0
"""Seconds after which a due run counts as missed."""
CLOCK_SET_BACK_S = 300.0
"""Seconds by which the nodes' clocks may differ.

If a job's recorded time is further in the future than this, the clock is assumed to have been set back.
"""
OFF = frozenset({"0", "no", "off", "false"})


class JobState(msgspec.Struct, frozen=True):
    """The recorded state of a job."""

    until: float
    """The time up to which all due runs were started or skipped, in Unix seconds."""
    schedule: str
    """The job's schedule when this state was recorded. If the schedule changes, earlier due times are
    ignored."""
    ran: float = 0.0
    """When the job was last started, in Unix seconds, or 0 if it has never run."""


def due(
    jobs: Mapping[str, Section],
    looked: Mapping[str, JobState],
    node: str,
    now: float,
    *,
    repeat_missed: bool = False,
) -> tuple[list[str], dict[str, JobState], float | None]:
    """Returns the ids of the jobs to run now, the state to record, and when the next job is due.

    ``looked`` is the previously recorded state. The new state equals it if nothing has changed.
    """
    run, remembered, following = [], {}, []
    for id, job in jobs.items():
        schedule = job.options.get("schedule", "")
        if not enabled(job) or job.options.get("node", node) != node:
            continue
        try:
            event = CalendarEvent.parse(schedule)
        except ValueError:
            continue  # the list of jobs reports this error
        last = looked.get(id, JobState(now, schedule))
        # A clock that was set back must not keep a job from running.
        if last.schedule != schedule or last.until > now + CLOCK_SET_BACK_S:
            last = JobState(now, schedule, last.ran)
        at = next_run(event, last.until)
        if at is not None and at <= now:
            repeats = repeat_missed or job.options.get("repeat-missed", "0") not in OFF
            recent = next_run(event, max(last.until, now - MISSED_S))
            starts = repeats or (recent is not None and recent <= now)
            run += [id] if starts else []
            last = JobState(now, schedule, now if starts else last.ran)
            at = next_run(event, now)
        remembered[id] = last
        following += [at] if at is not None else []
    return run, remembered, min(following, default=None)


def enabled(job: Section) -> bool:
    """Returns whether a job is enabled."""
    return job.options.get("enabled", "1") not in OFF


def next_run(event: CalendarEvent, moment: float) -> float | None:
    """Returns the schedule's next due time after ``moment``, or ``None`` if there is none.

    Both times are in Unix seconds. The schedule is interpreted in the node's time zone.
    """
    found = event.next_after(datetime.datetime.fromtimestamp(moment))
    if found is None:
        return None
    # When summer time ends, an hour is repeated. During its second pass, the first one is in the past.
    return found.timestamp() if found.timestamp() > moment else found.replace(fold=1).timestamp()
