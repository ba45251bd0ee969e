"""Judges how fresh a guest's replicas are. Does no I/O.

A replica has everything, is some seconds behind, or is unusable. The status of a job, HA, the notifications
and the list of problems all get this fact from ``FreshnessReader``::

    for replica in FreshnessReader(store).of(vmid):
        if replica.usable:
            print(replica.node, replica.behind_s(time.time()), replica.neglect_text)
        else:
            print(replica.unusable, replica.unusable_text)
"""

from __future__ import annotations

import functools
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Annotated

import msgspec

from kvorum.api.tasks.schedule import next_run
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.guest_types import GuestType
from kvorum.replication.records import contents
from kvorum.replication.records.age_limit import span
from kvorum.replication.records.config import Job
from kvorum.replication.records.contents import Announced, Needs
from kvorum.replication.records.record import Record
from kvorum.replication.records.replica import same_guest
from kvorum.replication.records.reports import Report, SyncState
from kvorum.store.absences import Absence

MARKS = "replicated"
"""The store's folder for the ``Mark`` of each guest."""
GRACE_S = 86400.0
"""The part of ``Freshness.default_limit_s`` that every replica gets."""
OVERDUE_S = 600.0
"""A job is overdue if it has missed two scheduled runs, and the first was due at least this long ago."""


class Unusable(StrEnum):
    """Why a guest can't start from a replica."""

    NO_POINT = "no-point"
    OTHER_TARGET = "other-target"
    """The job has a new target, and its only restore points are on a former one."""
    TARGET_OFF = "target-off"
    LACKS_DISK = "lacks-disk"
    DISK_REPLACED = "disk-replaced"
    OTHER_GUEST = "other-guest"
    """The replica belongs to an earlier guest with this id."""
    NO_DISKS = "no-disks"
    """The guest has no disk to replicate, or its configuration is missing or invalid."""


class Neglect(StrEnum):
    """Why no job keeps a replica fresh."""

    NO_JOB = "no-job"
    """The job was deleted, or has another target now."""
    REMOVING = "removing"
    DISABLED = "disabled"
    NO_SCHEDULE = "no-schedule"
    FAILING = "failing"
    OVERDUE = "overdue"
    """The job reports no error, but makes no restore points."""


NO_RUNS = (Neglect.OVERDUE, Neglect.NO_SCHEDULE)
"""The reasons that apply to an enabled job that reports no error."""


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """Says which restore points hold everything on a stopped guest's disks.

    The guest's node writes the mark to the store, and withdraws it before anything may change the disks.
    Other versions of Kvorum read it, so fields may only be added.
    """

    node: str
    """The node that has the disks."""
    points: Mapping[str, float]
    """Maps each job's id to the time of its restore point, as in ``Announced.at``."""
    until: Annotated[float, msgspec.Meta(ge=0, le=1e11)] | None = None
    """When the mark was withdrawn, in Unix seconds; ``None`` while it stands."""


def mark_path(vmid: int) -> str:
    """Returns the path of a guest's ``Mark`` in the store."""
    return f"{MARKS}/{vmid}"


@dataclass(frozen=True, slots=True)
class Freshness:
    """The state of one job's replica on one node."""

    job: str
    vmid: int
    node: str
    """The node that has the replica, or should have it."""
    at: float = 0.0
    """The time of the newest restore point, in Unix seconds; 0 if none is known."""
    is_marked: bool = False
    """Whether the guest's disks have not changed since that restore point, nor its EFI disk and TPM."""
    unchanged_until: float = 0.0
    """The time up to which the disks are known to have stayed as in that restore point, or 0."""
    unusable: Unusable | None = None
    unusable_text: str = ""
    """The reason as a clause, such as ``node n2 is offline``."""
    is_resting: bool = False
    """Whether the replica's node is away on purpose."""
    neglect: Neglect | None = None
    neglect_text: str = ""
    """The reason as a clause, such as ``job 100-0 is disabled``."""
    error: str = ""
    """The last error of a failing job, or why the target can't remove the replica of a deleted job."""
    excluded: tuple[str, ...] = ()
    """The guest's local disks with ``replicate=0``. They don't count here, but HA needs every disk."""
    session: str = ""
    """The session in which the replica is in sync, unless it is marked."""
    sync: Report | None = None
    """The state of a synchronous job."""
    catching_up: int | None = None
    """How far the job is, in percent, while it makes up for its target's absence. ``error`` is then old."""
    is_unknown: bool = False
    """Whether the replica lacked nothing when this node last had quorum. The guest may have gone on since."""
    type: GuestType = GuestType.VM
    schedule: CalendarEvent | None = None
    """The job's schedule, also if the job is disabled."""

    @property
    def default_limit_s(self) -> float:
        """How far the replica may be behind if nobody has set a limit: two intervals of its job and a day.

        Beyond that, a nightly backup is newer. A replica without scheduled runs has only the day.
        """
        since = int(max(self.at, self.unchanged_until))
        return GRACE_S + (_two_intervals_s(self.schedule, since) if self.schedule else 0.0)

    @property
    def label(self) -> str:
        """The guest's name in messages, such as ``VM 100``."""
        return self.type.label(self.vmid)

    @property
    def loses_nothing(self) -> bool:
        """Whether a failover would keep every flushed write."""
        return self.is_marked or bool(self.session)

    @property
    def usable(self) -> bool:
        """Whether the replica holds all disks that the job replicates."""
        return self.unusable is None

    @property
    def state(self) -> str:
        """``complete``, ``behind``, ``unusable`` or ``unknown``."""
        if self.is_unknown:
            return "unknown"
        return "complete" if self.loses_nothing else "behind" if self.usable else "unusable"

    @property
    def removal_fails(self) -> bool:
        """Whether the job was deleted, and its target can't remove the replica."""
        return self.neglect is Neglect.REMOVING and bool(self.error)

    def behind_s(self, until: float) -> float:
        """Returns how many seconds of writes a usable replica may lack.

        ``until`` is the present, or the time at which the guest's node was lost.
        """
        return 0.0 if self.loses_nothing else max(0.0, until - max(self.at, self.unchanged_until))

    def text(self, until: float | None = None) -> str:
        """Returns the whole state as a clause without a full stop. By default, ``until`` is the present."""
        until = time.time() if until is None else until
        if not self.usable:
            text = (
                f"the replica is {'waiting' if self.is_resting else 'unusable'}, because {self.unusable_text}"
            )
        elif self.is_unknown:
            text = "what the replica lacks is unknown, because this node may have missed changes"
        elif self.session:
            text = "the replica is in sync, so a failover loses nothing"
        elif self.is_marked:
            text = "the replica has everything"
        else:
            text = f"the replica is {span(self.behind_s(until))} behind"
        if self.sync is not None and self.sync.state in (SyncState.CATCHING_UP, SyncState.ALONE):
            text = f"{self.sync.text(until)}; {text}"
            if self.sync.reason == self.neglect_text:
                return text
        return f"{text}; {self.neglect_text}" if self.neglect else text


@dataclass(frozen=True, slots=True)
class Guest:
    """What the cluster knows about one guest's replication."""

    vmid: int
    node: str
    """The node that has the guest's disks."""
    needs: Needs | None
    """The disks that are replicated, or ``None`` if there are none."""
    excluded: tuple[str, ...]
    jobs: Sequence[Job]
    copies: Mapping[str, Sequence[Announced]]
    """The guest's replicas that each node announces."""
    mark: Mark | None
    errors: Mapping[str, str]
    """Maps the id of each failing job to its last error."""
    online: Collection[str]
    refusals: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """Why a failover to a replica has failed, by node and job."""
    record: Record | None = None
    reports: Mapping[str, Report] = field(default_factory=dict)
    """What the guest's node says about its synchronous jobs that are not in sync."""
    type: GuestType = GuestType.VM
    catching_up: Mapping[str, int] = field(default_factory=dict)
    """See ``Freshness.catching_up``, by job."""
    is_stale: bool = False
    """Whether the store is read-only, so that it may lack the withdrawal of a mark or a session."""
    absences: Mapping[str, Absence] = field(default_factory=dict)
    """The nodes that are off as planned, or catch up after that."""


def judge(guest: Guest, now: float) -> tuple[Freshness, ...]:
    """Returns the state of each job's replica, followed by the replicas that have no job."""
    states = []
    for job in guest.jobs:
        state = _replica(guest, job.id, job.target)
        state = replace(state, error=guest.errors.get(job.id, ""), schedule=job.event)
        neglect, text = _neglect(job, state, now)
        if neglect is Neglect.OVERDUE and job.target in guest.absences:
            neglect, text = None, ""
        sync = _sync(guest, job, state) if job.is_sync and not job.removing else None
        percent = guest.catching_up.get(job.id) if job.target in guest.online else None
        states.append(replace(state, neglect=neglect, neglect_text=text, sync=sync, catching_up=percent))
    targets = {job.id: job.target for job in guest.jobs}
    for node, copies in sorted(guest.copies.items()):
        for id in (copy.job for copy in copies if node not in (targets.get(copy.job), guest.node)):
            text = (
                f"job {id} now replicates to node {targets[id]}" if id in targets else f"job {id} was deleted"
            )
            states.append(replace(_replica(guest, id, node), neglect=Neglect.NO_JOB, neglect_text=text))
    return tuple(_unknown(state) if guest.is_stale and state.loses_nothing else state for state in states)


def _unknown(state: Freshness) -> Freshness:
    return replace(state, is_unknown=True, is_marked=False, session="", sync=None)


def _replica(guest: Guest, job: str, node: str) -> Freshness:
    copy = next((copy for copy in guest.copies.get(node, ()) if copy.job == job), None)
    state = Freshness(
        job, guest.vmid, node, copy.at if copy else 0.0, excluded=guest.excluded, type=guest.type
    )
    if reason := _unusable(guest, job, node, copy):
        is_resting = reason[0] is Unusable.TARGET_OFF and _planned_absence(guest, node) is not None
        return replace(state, unusable=reason[0], unusable_text=reason[1], is_resting=is_resting)
    mark = guest.mark
    if mark is not None and mark.node == guest.node and mark.points.get(job) == state.at:
        state = replace(state, is_marked=mark.until is None, unchanged_until=mark.until or 0.0)
    if state.is_marked or copy is None or guest.record is None or guest.record.primary != guest.node:
        return state
    sync = guest.record.find(node, job).sync
    if sync is None or sync.session != copy.session or sync.ids != copy.ids:
        return state
    if sync.until is None:
        return replace(state, session=sync.session)
    return replace(state, unchanged_until=max(state.unchanged_until, sync.until))


def _sync(guest: Guest, job: Job, state: Freshness) -> Report:
    """The record decides whether a replica is in sync. The guest's node only gives the reasons."""
    report = guest.reports.get(job.id)
    if state.is_marked or (report is not None and report.state is SyncState.STOPPED):
        return Report(SyncState.STOPPED)
    if state.session:
        return Report(SyncState.IN_SYNC)
    if report is not None:
        return report
    entry = guest.record.find(job.target, job.id).sync if guest.record is not None else None
    if entry is not None and entry.until is None and state.usable:
        return Report(SyncState.CATCHING_UP, percent=99)  # the target has yet to announce the session
    reason = state.unusable_text or f"node {guest.node} has not said why"
    reason = reason if guest.node in guest.online else f"node {guest.node} had left sync when it went offline"
    return Report(SyncState.ALONE, int(entry.until or 0) if entry is not None else 0, reason)


def _planned_absence(guest: Guest, node: str) -> Absence | None:
    absence = guest.absences.get(node)
    return absence if absence is not None and not absence.back else None


def _unusable(guest: Guest, job: str, node: str, copy: Announced | None) -> tuple[Unusable, str] | None:
    needs, vmid, label = guest.needs, guest.vmid, guest.type.label(guest.vmid)
    if needs is None:
        return Unusable.NO_DISKS, f"{label} does not exist or has no disk to replicate"
    if node == guest.node:
        advice = f"if it lacks its disks there, '{guest.type.timeline(vmid)}' can start it from this replica"
        return Unusable.NO_POINT, f"{label} itself is on the job's target, node {node} ({advice})"
    if node not in guest.online:
        absence = _planned_absence(guest, node)
        return Unusable.TARGET_OFF, f"node {node} {absence.state if absence else 'is offline'}"
    if copy is None and (node, job) in guest.refusals:
        return Unusable.NO_POINT, guest.refusals[node, job]
    if copy is None:
        holders = (name for name, copies in guest.copies.items() if any(each.job == job for each in copies))
        if former := min((name for name in holders if name != guest.node), default=""):
            return (
                Unusable.OTHER_TARGET,
                f"node {node} has no replica yet; the last ones went to {former}",
            )
        return Unusable.NO_POINT, f"node {node} has no replica yet"
    if contents.complete(needs, vmid, [copy]):
        return None
    if not same_guest(copy, needs):
        return Unusable.OTHER_GUEST, f"node {node} has the disks of an earlier {label}"
    if missing := sorted(needs.disks.keys() - copy.disks.keys()):
        return Unusable.LACKS_DISK, f"node {node} has no replica of {', '.join(missing)} yet"
    return Unusable.DISK_REPLACED, f"a disk was replaced or moved after the last run to node {node}"


def _neglect(job: Job, state: Freshness, now: float) -> tuple[Neglect | None, str]:
    if job.removing and state.error:
        reason = state.error.rstrip(".")
        return Neglect.REMOVING, f"node {job.target} can't remove the replica of job {job.id}: {reason}"
    if job.removing:
        return Neglect.REMOVING, f"job {job.id} is being removed"
    if job.disabled:
        return Neglect.DISABLED, f"job {job.id} is disabled"
    if job.event is None:
        return Neglect.NO_SCHEDULE, f"job {job.id} has an invalid schedule"
    if state.error:
        return Neglect.FAILING, f"job {job.id} fails: {state.error.rstrip('.')}"
    since = int(max(state.at, state.unchanged_until))
    if since and not state.is_marked and now > _overdue_at(job.event, since):
        return Neglect.OVERDUE, f"job {job.id} has missed its scheduled runs"
    return None, ""


@functools.lru_cache(maxsize=4096)
def _overdue_at(event: CalendarEvent, point: int) -> float:
    first = next_run(event, point)
    second = next_run(event, first) if first is not None else None
    return float("inf") if first is None else max(first + OVERDUE_S, second or 0.0)


@functools.lru_cache(maxsize=4096)
def _two_intervals_s(event: CalendarEvent, point: int) -> float:
    """Returns the time until the second run after ``point``, so a weekend counts only where it falls.

    A run by hand lies between two scheduled ones, and must not shorten the result.
    """
    runs = [float(point)]
    while len(runs) < 4 and (following := next_run(event, runs[-1])) is not None:
        runs.append(following)
    shortest = min(runs[2] - runs[1], runs[3] - runs[2]) if len(runs) == 4 else 0.0
    return max(runs[:3][-1] - point, 2 * shortest)
