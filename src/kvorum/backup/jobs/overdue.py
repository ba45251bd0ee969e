"""Finds the guests whose last good backup is older than their job's schedule allows. Does no I/O.

For example, a job runs daily at 21:00, and a guest's last good backup started on Monday at 21:05. The next
run is due on Tuesday at 21:00. After a grace period of 12 hours, on Wednesday at 09:00, the backup is
overdue.

The grace period is needed because a run may back up other guests first. It is half of the interval between
the missed run and the next one, but at most 12 hours. Also, a backup is never overdue while it is younger
than the shortest interval between the job's runs.

The cluster-wide file ``backup-state.json`` records two times for each guest: when its last good backup
started, and since when it has had a backup job. The later of these times counts as the time of the backup.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import itertools
import math
from collections.abc import Collection, Iterable, Mapping

import msgspec
from msgspec.structs import replace

from kvorum.api.tasks.schedule import enabled
from kvorum.backup.jobs.coverage import covered
from kvorum.core import lenient
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.error_codes import Cause
from kvorum.core.keep import periods
from kvorum.core.sections import Section

FILE = "backup-state.json"
LONGEST_RUN_S = 12 * 3600.0
MAX_BYTES_WITH_FAILURES = 512 << 10
"""A larger file leaves out why backups have failed. Otherwise, it could outgrow the store's limit."""
_RUNS_COMPARED = 8


class Failure(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why a backup has failed. Never change or remove a stored field name."""

    reason: str
    upid: str = ""
    """The task whose log has the details."""
    cause: Cause | None = None


class BackupState(msgspec.Struct, frozen=True):
    """The recorded state of a guest's backups. Never change or remove a stored field name."""

    covered_since: float = msgspec.field(default=0.0, name="since")
    """The time at which a job began to cover the guest, in Unix seconds, or 0 if no job covers it."""
    last_success: float = msgspec.field(default=0.0, name="good")
    """The start of the guest's last good backup, in Unix seconds, or 0 if there is none."""
    last_failure: float = msgspec.field(default=0.0, name="failed")
    """The time at which the guest's last backup failed, in Unix seconds, or 0 if that backup succeeded."""
    ended: float = 0.0
    """The end of the last good backup, in Unix seconds. A record may lack this field and the following."""
    storage: str = ""
    """The storage that got the last good backup; empty for a ``dumpdir``."""
    node: str = ""
    """The node that made the last good backup."""
    disks: tuple[str, ...] | None = None
    """The keys of the disks or mount points in the last good backup. ``None`` if they are unknown."""
    jobs: Mapping[str, BackupState] = {}
    """The same for each job of the guest alone, by its id."""
    order: int = 0
    """The order of the last good backup. The next one gets a higher order, in whichever place."""
    leaps: tuple[int, ...] = ()
    """For a job: the orders of its last backups that have followed a leap of the clock, or missed runs."""
    late: int = 0
    """For a job: the order of a recent backup that has followed a shorter leap, or 0."""
    failure: Failure | msgspec.UnsetType = msgspec.UNSET
    """What is known about ``last_failure``."""

    def disks_of(self, backup_time: int) -> tuple[str, ...] | None:
        """Returns ``disks`` if a backup with this time is the last good one. Its name has whole seconds."""
        return self.disks if int(self.last_success) <= backup_time <= self.ended else None


def leaps_after(state: BackupState, schedule: str, start: float, order: int) -> dict[str, object]:
    """Returns a job's ``leaps`` and ``late`` after a good backup. ``start`` is its time, in Unix seconds."""
    due = None
    with contextlib.suppress(ValueError, OverflowError):  # somebody has edited the schedule or the state
        if state.last_success:
            due = CalendarEvent.parse(schedule).next_after(
                datetime.datetime.fromtimestamp(state.last_success)
            )
    at = datetime.datetime.fromtimestamp(start)
    return {
        "leaps": periods.leaps_after(state.leaps, order, due=due or at, at=at),
        "late": periods.late_after(state.late, order, due=due or at, at=at),
    }


def decode(data: bytes) -> dict[int, BackupState]:
    """Parses backup-state.json into a mapping from guest id to state. An invalid file counts as empty."""
    return lenient.from_json(data, dict[int, BackupState]) or {}


def encode(states: Mapping[int, BackupState]) -> bytes:
    """Encodes the guests' states as the content of backup-state.json."""
    data = msgspec.json.encode({str(vmid): states[vmid] for vmid in sorted(states)})
    if len(data) <= MAX_BYTES_WITH_FAILURES:
        return data
    return msgspec.json.encode({str(vmid): _without_failure(states[vmid]) for vmid in sorted(states)})


def _without_failure(state: BackupState) -> BackupState:
    jobs = {id: _without_failure(each) for id, each in state.jobs.items()}
    return replace(state, failure=msgspec.UNSET, jobs=jobs)


def updated_states(
    states: Mapping[int, BackupState],
    covered: Mapping[int, Collection[str]],
    existing: Iterable[int],
    now: float,
) -> dict[int, BackupState]:
    """Returns a copy of ``states`` that reflects which guests exist and which of them have a backup job.

    ``existing`` has the ids of all guests, and ``covered`` the jobs of each guest that has any.
    Guests that no longer exist are dropped. ``covered_since`` becomes ``now`` for a guest that had no job
    before and has one now. It becomes 0 for a guest without a job.
    """
    updated = {}
    for vmid in existing:
        before = states.get(vmid, BackupState())
        jobs = {id: _covered(before.jobs.get(id, BackupState()), now) for id in covered.get(vmid, ())}
        state = replace(_covered(before, now if vmid in covered else 0.0), jobs=jobs)
        if state != BackupState():
            updated[vmid] = state
    return updated


def _covered(state: BackupState, now: float) -> BackupState:
    return replace(state, covered_since=now and (state.covered_since or now))


def overdue(
    jobs: Iterable[Section],
    owners: Mapping[int, str],
    user_cfg: str,
    states: Mapping[int, BackupState],
    now: float,
) -> set[int]:
    """Returns the ids of the guests whose backup is overdue.

    ``user_cfg`` is the text of user.cfg, which defines the pools.
    """
    vmids: set[int] = set()
    for job in jobs:
        try:
            event = CalendarEvent.parse(job.options.get("schedule", ""))
        except ValueError:
            continue
        if enabled(job):
            guests = covered([job], owners, user_cfg) & owners.keys() & states.keys()
            vmids |= {vmid for vmid in guests if _is_overdue(event, states[vmid], now)}
    return vmids


def _is_overdue(event: CalendarEvent, state: BackupState, now: float) -> bool:
    return now > overdue_at(event, max(state.last_success, state.covered_since))


@functools.lru_cache(maxsize=16384)
def overdue_at(event: CalendarEvent, backup: float) -> float:
    """Returns when a backup from the time ``backup`` becomes overdue. Both are in Unix seconds."""
    if (run := event.next_after(datetime.datetime.fromtimestamp(backup))) is None:
        return math.inf
    if (next_run := event.next_after(run)) is None:
        return run.timestamp() + LONGEST_RUN_S
    grace_s = min((next_run - run).total_seconds() / 2, LONGEST_RUN_S)
    return max(run.timestamp() + grace_s, backup + _shortest_interval(event, run))


@functools.lru_cache(maxsize=256)  # the guests of a job share its runs
def _shortest_interval(event: CalendarEvent, run: datetime.datetime) -> float:
    """Returns the shortest interval between the next few runs, starting at ``run``, in seconds.

    The schedule must have at least one run after ``run``.
    """
    runs = [run]
    while len(runs) < _RUNS_COMPARED and (next_run := event.next_after(runs[-1])) is not None:
        runs.append(next_run)
    return min(later - earlier for earlier, later in itertools.pairwise(runs)).total_seconds()
