"""Finds the guests whose last good backup is older than their job's schedule allows. Does no I/O.

For example, a job runs daily at 21:00, and a guest's last good backup started on Monday at 21:05. The next
run is due on Tuesday at 21:00. After a grace period of 12 hours, on Wednesday at 09:00, the backup is
overdue.

The cluster-wide file ``backup-state.json`` stores two times for each guest: the start of its last good
backup, and the time at which a job began to cover the guest. The later of the two is the *reference time*. A
backup is overdue if both of these conditions hold:

- The job's first run after the reference time was due more than a grace period ago.
- Since the reference time, more time has passed than the shortest interval between the job's runs.

The grace period is needed because a run may back up other guests first. Its length is half of the interval
between the missed run and the next one, but at most 12 hours.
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


class BackupState(msgspec.Struct, frozen=True):
    """The recorded state of a guest's backups. This is a stored format, so never rename or remove a field."""

    since: float = 0.0
    """The time at which a job began to cover the guest, in Unix seconds, or 0 if no job covers it."""
    good: float = 0.0
    """The start of the guest's last good backup, in Unix seconds, or 0 if there is none."""


def decode(data: bytes) -> dict[int, BackupState]:
    """Parses backup-state.json into a mapping from guest id to state. An invalid file counts as empty."""
    try:
        return msgspec.json.decode(data, type=dict[int, BackupState])
    except msgspec.MsgspecError:
        return {}


def encode(saved: Mapping[int, BackupState]) -> bytes:
    """Encodes the guests' states as the content of backup-state.json."""
    return msgspec.json.encode({str(vmid): saved[vmid] for vmid in sorted(saved)})


def updated_states(
    saved: Mapping[int, BackupState], covered: Collection[int], exist: Iterable[int], now: float
) -> dict[int, BackupState]:
    """Returns a copy of ``saved`` that is updated to the current guests and jobs.

    ``exist`` has the ids of all guests, and ``covered`` the ids of those that a job covers. Guests that no
    longer exist are dropped. A guest's ``since`` is set to ``now`` if the guest is newly covered, and to 0 if
    no job covers it.
    """
    found = {}
    for vmid in exist:
        before = saved.get(vmid, BackupState())
        each = BackupState((before.since or now) if vmid in covered else 0.0, before.good)
        if each != BackupState():
            found[vmid] = each
    return found


def overdue(
    jobs: Iterable[Section],
    owners: Mapping[int, str],
    users: str,
    saved: Mapping[int, BackupState],
    now: float,
) -> set[int]:
    """Returns the ids of the guests whose backup is overdue.

    ``users`` is the text of user.cfg, which defines the pools.
    """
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


def _is_overdue(event: CalendarEvent, saved: BackupState, now: float) -> bool:
    last = max(saved.good, saved.since)
    run = event.next_after(datetime.datetime.fromtimestamp(last))
    following = event.next_after(run) if run is not None else None
    if run is None or following is None:
        return run is not None and now > run.timestamp() + LONGEST_RUN_S
    interval = (following - run).total_seconds()
    late = now > run.timestamp() + min(interval / 2, LONGEST_RUN_S)
    return late and now > last + _shortest_interval(event, run)


def _shortest_interval(event: CalendarEvent, run: datetime.datetime) -> float:
    """Returns the shortest interval between the next few runs, starting at ``run``, in seconds.

    The schedule must have at least one run after ``run``.
    """
    runs = [run]
    while len(runs) < _RUNS_COMPARED and (following := event.next_after(runs[-1])) is not None:
        runs.append(following)
    return min(later - earlier for earlier, later in itertools.pairwise(runs)).total_seconds()
