"""Finds the guests whose last good backup is older than their job's schedule allows. Pure.

The cluster's file ``backup-state.json`` has the start of each guest's last good backup, and the time since
when a job covers the guest. A guest is overdue if a run of its job was due after the later of these two
times, and more than the job's shortest interval has passed since that time. The run has a grace period to
reach the guest: half of the interval, but at most 12 hours.
"""

from __future__ import annotations

import datetime
import itertools
from collections.abc import Collection, Iterable, Mapping

import msgspec

from kvorum.backup.jobs.coverage import covered
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.sections import Section
from kvorum.tasks.schedule import enabled

FILE = "backup-state.json"
LONGEST_RUN_S = 12 * 3600.0
_RUNS_COMPARED = 8


class Saved(msgspec.Struct, frozen=True):
    """The recorded state of a guest's backups. Fields may only be added."""

    since: float = 0.0
    """The time since when a job covers the guest, in Unix seconds, or 0 if none does."""
    good: float = 0.0
    """The start of its last good backup, or 0 if there is none."""


def decode(data: bytes) -> dict[int, Saved]:
    """Returns the content of the file. A file that can't be read counts as empty."""
    try:
        return msgspec.json.decode(data, type=dict[int, Saved])
    except msgspec.MsgspecError:
        return {}


def encode(saved: Mapping[int, Saved]) -> bytes:
    """Returns the file's content."""
    return msgspec.json.encode({str(vmid): saved[vmid] for vmid in sorted(saved)})


def known(
    saved: Mapping[int, Saved], covered: Collection[int], exist: Iterable[int], now: float
) -> dict[int, Saved]:
    """Returns the updated record, with the guests that exist and that jobs cover now."""
    found = {}
    for vmid in exist:
        before = saved.get(vmid, Saved())
        each = Saved((before.since or now) if vmid in covered else 0.0, before.good)
        if each != Saved():
            found[vmid] = each
    return found


def overdue(
    jobs: Iterable[Section], owners: Mapping[int, str], users: str, saved: Mapping[int, Saved], now: float
) -> set[int]:
    """Returns the guests whose backup is overdue. ``users`` is the text of user.cfg, for the pools."""
    found: set[int] = set()
    for job in jobs:
        try:
            event = CalendarEvent.parse(job.options.get("schedule", ""))
        except ValueError:
            continue
        if enabled(job):
            guests = covered([job], owners, users) & owners.keys() & saved.keys()
            found |= {vmid for vmid in guests if _is_overdue(event, saved[vmid], now)}
    return found


def _is_overdue(event: CalendarEvent, saved: Saved, now: float) -> bool:
    last = max(saved.good, saved.since)
    run = event.next_after(datetime.datetime.fromtimestamp(last))
    following = event.next_after(run) if run is not None else None
    if run is None or following is None:
        return run is not None and now > run.timestamp() + LONGEST_RUN_S
    interval = (following - run).total_seconds()
    late = now > run.timestamp() + min(interval / 2, LONGEST_RUN_S)
    return late and now > last + _shortest_interval(event, run)


def _shortest_interval(event: CalendarEvent, run: datetime.datetime) -> float:
    """Returns the shortest time between the runs from ``run`` on, in seconds. There must be a next run."""
    runs = [run]
    while len(runs) < _RUNS_COMPARED and (following := event.next_after(runs[-1])) is not None:
        runs.append(following)
    return min(later - earlier for earlier, later in itertools.pairwise(runs)).total_seconds()
