"""Judges how well a guest is protected, from the backups, replicas and HA that exist now. Does no I/O.

    verdict = judge(facts, stock, time.time())
    for finding in (*verdict.backup, *verdict.replica, *verdict.ha):
        print(finding.level, finding.code)

The page, the command line, the list of problems and the metrics all show this verdict. The record of past
backups (``BackupState``) can only make a verdict worse: a backup counts if a storage lists it.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import msgspec
from msgspec import structs

from kvorum.backup.jobs.overdue import BackupState, overdue_at
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.waivers import Need
from kvorum.ha.outlook.node_loss import Fate
from kvorum.monitoring.verdict.backup_lists import Entry, Place, Silence, Stock
from kvorum.monitoring.verdict.codes import Code, Level
from kvorum.monitoring.verdict.layout import Layout
from kvorum.replication.records.freshness import NO_RUNS, Freshness, Neglect, Unusable
from kvorum.replication.records.reports import SyncState
from kvorum.store.absences import Absence

_SAME_BACKUP_S = 2
"""A backup's name has whole seconds, so its time may lie a little before its recorded start."""
OLD_COPY_S = 8 * 86400
"""The age from which a copy on a node that is off as planned is a gap. A weekly waking stays below it."""


_RANKS = {level: rank for rank, level in enumerate(Level)}


class Statement(msgspec.Struct, frozen=True):
    """One statement about a guest's protection. It has no text: clients write their own."""

    code: Code
    level: Level
    time: int | None = None
    """The time of the backup, the restore point, the test or the failure, in Unix seconds."""
    storage: str | None = None
    node: str | None = None
    cause: str | None = None
    """A code that says why."""
    names: tuple[str, ...] | None = None
    """Disks or mount points, such as ``mp0 (/mnt/media)``."""
    percent: int | None = None
    reason: str | None = None
    """Why a synchronous replica is not in sync, in the words of the guest's node."""
    places: tuple[str, ...] | None = None
    """The nodes or storages that have the backup, unless ``storage`` says it all."""
    job: str | None = None
    """The backup job that a fault concerns."""
    service: str | None = None
    """For a passed restore test: ``checked``, or ``unchecked`` if the guest has only booted."""


class Job(NamedTuple):
    """An enabled backup job that selects the guest."""

    event: CalendarEvent
    storage: str = ""
    """Empty if the job leaves the storage to the node's defaults, or writes to a folder."""
    runs_here: bool = True
    """Whether the job runs on the guest's node."""
    has_folder: bool = False
    second_storage: str = ""
    second_node: str = ""
    offsite_storage: str = ""
    id: str = ""


class Ha(NamedTuple):
    """What HA would do if the guest's node failed now."""

    is_managed: bool
    fate: Fate | None = None
    """``None`` if the voters are not known."""
    is_off: bool = False
    """Whether the guest is off, and meant to be."""
    is_current: bool = True
    """Whether this node has quorum. Without quorum, its view of HA may be outdated."""
    device_paths: frozenset[str] = frozenset()
    """The containers' devices that the failover's target has. Without a target, any other node counts."""

    @property
    def is_restartable(self) -> bool | None:
        """Whether HA could start the guest on another node. ``None`` if that is unknown, or not wanted."""
        if self.fate is None or self.is_off:
            return None
        return bool(self.is_current and self.fate.target and not self.fate.cause)


@dataclass(frozen=True, slots=True)
class Facts:
    """What the cluster knows about one guest."""

    vmid: int
    node: str
    layout: Layout
    token: str = ""
    """The guest's identity."""
    jobs: Sequence[Job] = ()
    record: BackupState = field(default_factory=BackupState)
    replicas: Sequence[Freshness] = ()
    ha: Ha | None = None
    """``None`` if HA's state can't be read."""
    is_online: bool = True
    """Whether the guest's node is online."""
    has_peers: bool = True
    """Whether the cluster has other nodes."""
    waived: Sequence[Need] = ()
    """What the user says that the guest does not need. What is set up is judged all the same."""
    replaced: Mapping[str, float] = field(default_factory=dict)
    """When each key last lost its disk, in Unix seconds."""
    away: Mapping[str, Absence] = field(default_factory=dict)
    """The nodes that are off as planned."""
    resting: Collection[str] = ()
    """The same with the sleepers that are awake, and the nodes that start. Empty while a node has failed."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The protection of one guest. In each part, the first finding says the most important thing."""

    facts: Facts
    backup: tuple[Statement, ...]
    replica: tuple[Statement, ...]
    """Empty on a single node and for a template, like ``ha``."""
    ha: tuple[Statement, ...]
    test: Statement | None
    """The last restore test of a backup that still exists. ``None`` if no backup is known."""
    newest_backup: int | None
    """The start of the newest backup, in Unix seconds. The record counts where Kvorum can't look."""
    storages: frozenset[str] = frozenset()
    """The storages that have backups of the guest."""
    jobs: Mapping[str, Sequence[Statement]] = field(default_factory=dict)
    """The state of each job's own backups, and then the faults of its further places, by the job's id."""

    @property
    def type(self) -> GuestType:
        """Whether the guest is a VM or a container."""
        return self.facts.layout.type

    @property
    def backup_level(self) -> Level:
        """The worst level of the backup's findings and of the restore test."""
        return worst((*self.backup, *filter(None, [self.test])))

    @property
    def level(self) -> Level:
        """The worst level of all findings."""
        return max(self.backup_level, worst((*self.replica, *self.ha)), key=_RANKS.__getitem__)


def worst(findings: Iterable[Statement]) -> Level:
    """Returns the worst level of some findings. A note counts as fine."""
    levels = (each.level for each in findings if each.level is not Level.NOTE)
    return max(levels, key=_RANKS.__getitem__, default=Level.FINE)


def judge(facts: Facts, stock: Stock, now: float) -> Verdict:
    """Returns a guest's verdict."""
    backups = sorted(
        stock.backups(facts.vmid, facts.token), key=lambda each: (-each[1].time, each[1].has_failed)
    )
    moves = facts.has_peers and not facts.layout.is_template
    newest = backups[0][1].time if backups else 0
    doubt = _doubt(facts, stock, newest)
    jobs = {job.id: _of_job(job, facts, stock, backups, now) for job in facts.jobs if job.runs_here}
    if "backup" in facts.waived and not facts.jobs:
        findings, test = [Statement(Code.BACKUP_NEEDLESS, Level.NOTE)], None
    else:
        state, test = _backup_state(facts, backups, doubt, now), _test([entry for _, entry in backups])
        is_silent = stock.place(facts.record.storage, facts.record.node) in stock.silent
        if is_silent and test is not None and test.code is Code.TEST_NONE:
            test = None  # a test's result is stored beside its backup
        if test is not None and test.level is Level.BROKEN and state.level is not Level.BROKEN:
            failed = [each for each in backups if each[1].has_failed]
            state = _about(Code.BACKUP_TEST_FAILED, Level.BROKEN, facts, failed)
        if state.code is Code.BACKUP_PENDING and len(jobs) == 1:  # its remedy runs that job
            state = structs.replace(state, job=next(iter(jobs)) or None)
        in_places = [each for _, *faults in jobs.values() for each in faults]
        risks = [
            each
            for each in _shared_risks(facts, stock, backups, now)
            if not (in_places and each.code is Code.BACKUP_BESIDE_DISK)  # the missing copy is the cause
        ]
        states = _worst_first(state, [each[0] for each in jobs.values()])
        findings = [*states, *in_places, *risks, *_missing_disks(facts, backups)]
    return Verdict(
        facts,
        tuple(findings),
        tuple(_replicas(facts, stock, now)) if moves else (),
        tuple(_ha(facts)) if moves else (),
        test,
        max(newest, int(facts.record.last_success) if doubt else 0) or None,
        frozenset(place.storage for place, _ in backups),
        jobs,
    )


# Backups

_Backups = Sequence[tuple[Place, Entry]]
"""A guest's newest backup in each place, the newest first."""


def _about(code: Code, level: Level, facts: Facts, backups: _Backups, cause: str | None = None) -> Statement:
    """Returns a finding about the first of ``backups``, with all places that have it in the same state."""
    if not backups:
        return Statement(code, level)
    first, newest = backups[0]
    places = [p for p, entry in backups if (entry.time, entry.has_failed) == (newest.time, newest.has_failed)]
    names = [place.storage for place in places]
    if any(place.node not in ("", facts.node) for place in places):
        names = [place.node or place.storage for place in places]
    cause = "damaged" if code is Code.BACKUP_TEST_FAILED and newest.damaged else cause
    named = None if names == [first.storage] else tuple(sorted(set(names)))
    return Statement(code, level, newest.time, first.storage, first.node or None, cause, places=named)


def _of_job(job: Job, facts: Facts, stock: Stock, backups: _Backups, now: float) -> list[Statement]:
    """Judges one job by its own runs, and by what lies in each of its places."""
    record = _record_of(job, facts.record)
    own = replace(facts, jobs=[job], record=record)
    storages = {job.storage or record.storage}
    if stock.place(record.storage, record.node) in stock.silent:  # as after a failover
        storages |= {job.second_storage, job.offsite_storage}
    is_known = bool(job.storage or job.has_folder or record.storage)  # else the node's defaults choose it
    found = [each for each in backups if each[0].storage in storages or not is_known]
    state = _backup_state(own, found, _doubt(own, stock, found[0][1].time if found else 0), now)
    if state.code is Code.BACKUP_OK and all(
        entry.has_failed for _, entry in found if entry.time == state.time
    ):
        state = _about(Code.BACKUP_TEST_FAILED, Level.BROKEN, facts, found)
    state = structs.replace(state, storage=state.storage or job.storage or None)
    faults = _missing_copies(job, facts, stock, backups, now) if state.code is Code.BACKUP_OK else ()
    return [structs.replace(each, job=job.id or None) for each in (state, *faults)]


def _record_of(job: Job, overall: BackupState) -> BackupState:
    """Returns the record of a job's runs. Until it has any, the guest's last backup to its storage counts."""
    own = overall.jobs.get(job.id) or BackupState()
    if own.last_success or (overall.storage and job.storage not in ("", overall.storage)):
        return own
    if (job.has_folder and overall.storage) or (job.storage and overall.ended and not overall.storage):
        return own
    return structs.replace(overall, covered_since=own.covered_since, last_failure=own.last_failure, jobs={})


def _worst_first(overall: Statement, of_jobs: Sequence[Statement]) -> list[Statement]:
    """Returns the state of all backups, unless a job has a graver one. Other jobs' faults follow."""
    faults = sorted(
        (each for each in of_jobs if each.level is not Level.FINE), key=lambda e: -_RANKS[e.level]
    )
    if not faults:
        return [overall]
    if _RANKS[faults[0].level] > _RANKS[overall.level] or (
        len(of_jobs) > 1 and faults[0].code is overall.code
    ):
        return faults
    return [overall, *(each for each in faults if len(of_jobs) > 1 and each.code is not overall.code)]


def _missing_copies(
    job: Job, facts: Facts, stock: Stock, backups: _Backups, now: float
) -> Iterator[Statement]:
    """Yields a finding for each further place of a job that lacks a sound and recent copy."""
    sound = [(place, entry) for place, entry in backups if not (entry.has_failed or entry.unreadable)]
    recent = {place for place, entry in sound if now <= overdue_at(job.event, entry.time)}
    first = stock.place(job.storage or facts.record.storage, facts.record.node or facts.node)
    for place in _further_places(job, first.storage, first.node or facts.node, stock):
        needed = 2 if place.storage == first.storage else 1
        if sum(each.storage == place.storage for each in recent) >= needed:
            continue
        # The first place may be the one that lacks it. After a failover, it is out of reach.
        place = first if needed == 2 and (first in stock.silent or place in recent) else place
        silence = stock.silent.get(place, None if place in stock.listed_at else Silence.UNUSABLE)
        found = Statement(Code.BACKUP_SECOND_OFFLINE, Level.GAP, None, place.storage, place.node or None)
        if (absence := facts.away.get(place.node)) is not None:
            time = absence.backups.get(place.storage, {}).get(facts.vmid)
            away = _on_absent_node(Code.BACKUP_SECOND_AWAY, place.node, absence, time, now)
            yield structs.replace(away, storage=place.storage)
        elif silence is None:
            time = next((entry.time for each, entry in sound if each == place), None)
            yield structs.replace(found, code=Code.BACKUP_COPY_MISSING, time=time)
        elif silence is Silence.UNLISTED:
            yield structs.replace(found, code=Code.BACKUP_UNKNOWN, level=Level.UNKNOWN, cause=silence)
        else:
            yield found


def _on_absent_node(code: Code, node: str, absence: Absence, time: int | None, now: float) -> Statement:
    """Returns the finding about a copy from ``time`` on a node that is off as planned."""
    level = Level.NOTE if time and now - time < OLD_COPY_S else Level.GAP
    return Statement(code, level, time, node=node, cause=absence.kind.value)


def _further_places(job: Job, first: str, writer: str, stock: Stock) -> Iterator[Place]:
    """Yields the places to which the node ``writer`` copies a job's backups."""
    if job.second_node:
        from kvorum.backup.places.choice import other_node  # loaded only where it is used

        storage = job.second_storage or first
        holders = {each.node for each in (*stock.listed_at, *stock.silent) if each.storage == storage}
        yield stock.place(storage, other_node(writer, job.second_node, holders, holders))
    elif job.second_storage:
        yield stock.place(job.second_storage, writer)
    if job.offsite_storage:
        yield stock.place(job.offsite_storage, writer)


def _backup_state(facts: Facts, backups: _Backups, doubt: Statement | None, now: float) -> Statement:
    record, newest = facts.record, backups[0][1].time if backups else 0

    def about_newest(code: Code, level: Level) -> Statement:
        return _about(code, level, facts, backups)

    def is_overdue(time: float) -> bool:
        return time < now and any(now > overdue_at(job.event, time) for job in facts.jobs)

    if record.last_failure:
        return Statement(
            Code.BACKUP_FAILED, Level.BROKEN if facts.jobs else Level.GAP, int(record.last_failure)
        )
    # A job needs time for its first run. Until the record says when it began, it has just been added.
    since = record.covered_since or now
    this_hour = now // 3600 * 3600  # keeps the results in the cache
    has_job = any(job.runs_here and overdue_at(job.event, this_hour) < math.inf for job in facts.jobs)
    if has_job and record.last_success and not newest and not doubt:
        return Statement(Code.BACKUP_MISSING, Level.BROKEN)
    if is_overdue(max(since, record.last_success if doubt else min(newest, record.last_success or newest))):
        return about_newest(Code.BACKUP_OVERDUE, Level.BROKEN)
    if doubt:
        return doubt
    if not has_job:
        return about_newest(Code.BACKUP_NO_JOB if newest else Code.BACKUP_NONE, Level.GAP)
    if not newest or is_overdue(newest):
        return about_newest(Code.BACKUP_PENDING, Level.GAP)
    if all(entry.unreadable for _, entry in backups if entry.time == newest):
        return _about(Code.BACKUP_UNKNOWN, Level.UNKNOWN, facts, backups, "unreadable")
    return about_newest(Code.BACKUP_OK, Level.FINE)


def _doubt(facts: Facts, stock: Stock, newest: int) -> Statement | None:
    """Returns a finding if a place that should have the guest's backups can't be looked at."""

    def unknown(place: Place, cause: str) -> Statement:
        found = Statement(Code.BACKUP_UNKNOWN, Level.UNKNOWN, None, place.storage, place.node or None, cause)
        return structs.replace(found, names=stock.unshared.get(place.storage))

    record, jobs = facts.record, [job for job in facts.jobs if job.runs_here]
    if not newest and not record.last_success:
        return None
    for place in (stock.place(job.storage, facts.node) for job in jobs if job.storage):
        if place not in stock.listed_at:
            return unknown(place, stock.silent.get(place, Silence.UNUSABLE))
    if newest >= record.last_success - _SAME_BACKUP_S or (newest and _is_extra(record, jobs)):
        return None
    if record.storage:
        place = stock.place(record.storage, record.node)
        if place in stock.silent:
            return unknown(place, stock.silent[place])
        is_outdated = stock.listed_at.get(place, record.ended) < record.ended
        return unknown(place, Silence.UNLISTED) if is_outdated else None
    if record.ended or any(job.has_folder for job in jobs):
        return Statement(Code.BACKUP_UNKNOWN, Level.UNKNOWN, cause="folder")
    # A record without an end does not say where the backup went.
    places = sorted(stock.silent, key=lambda place: (place.node != facts.node, place))
    return unknown(places[0], stock.silent[places[0]]) if places else None


def _is_extra(record: BackupState, jobs: Sequence[Job]) -> bool:
    """Returns whether the last backup was made by hand, in a place to which none of the jobs writes."""
    return bool(jobs) and all(
        (own := record.jobs.get(job.id)) is not None
        and own.last_success < record.last_success
        and (job.storage or own.storage) not in ("", record.storage)
        for job in jobs
    )


def _shared_risks(facts: Facts, stock: Stock, backups: _Backups, now: float) -> Iterator[Statement]:
    """Names the smallest thing whose loss takes the disks and all recent backups along."""
    # An old backup elsewhere is no reason to keep quiet about the recent ones.
    places = [
        place
        for place, entry in backups
        if not (entry.has_failed or entry.unreadable)
        and (
            entry.time == backups[0][1].time
            or not facts.jobs
            or any(now <= overdue_at(job.event, entry.time) for job in facts.jobs)
        )
    ]
    if not places:
        return
    storages = facts.layout.storages
    with_disks = {place for place in places if stock.shares_device(place, storages)}
    apart = [place for place in places if place not in with_disks or place.node not in ("", facts.node)]
    if not apart:
        cause = None if places[0].storage in storages else "device"
        storage = places[0].storage
        job = next((job.id for job in facts.jobs if job.runs_here and job.storage in ("", storage)), "")
        yield Statement(Code.BACKUP_BESIDE_DISK, Level.GAP, storage=storage, cause=cause, job=job or None)
    elif storages - stock.shared and all(place.node == facts.node for place in apart):
        yield Statement(Code.BACKUP_ON_NODE, Level.NOTE, node=facts.node)
    # Any other local storage may be a USB disk.
    elif all(place.node and (place in with_disks or place.storage == "local") for place in apart):
        # A place off site that lacks the backup has a finding of its own, with another remedy.
        has_offsite = any(job.runs_here and job.offsite_storage in stock.shared for job in facts.jobs)
        if not has_offsite:
            yield Statement(Code.BACKUP_IN_CLUSTER, Level.NOTE)


def _missing_disks(facts: Facts, backups: _Backups) -> Iterator[Statement]:
    if facts.layout.not_backed_up:
        yield Statement(Code.BACKUP_LEAVES_OUT, Level.GAP, names=facts.layout.not_backed_up)
    if backups:
        newest = backups[0][1].time
        listed = (entry.disks for _, entry in backups if entry.time == newest and entry.disks is not None)
        held = next(listed, facts.record.disks_of(newest))
        keys, exact = facts.layout.backed_up, facts.record.last_success
        began = exact if int(exact) == newest else newest  # a backup's name has whole seconds
        same = {key for key in (keys if held is None else held) if facts.replaced.get(key, 0) <= began}
        if names := tuple(key for key in keys if key not in same):
            yield Statement(Code.BACKUP_LACKS, Level.GAP, names=names)


def _test(entries: Sequence[Entry]) -> Statement | None:
    if not entries:
        return None
    # Damage in a place that has got no backup since says nothing about the newer ones elsewhere.
    results = (e for e in entries if not (e.damaged and max(e.tested, e.tested_backup) < entries[0].time))
    last = max(results, key=lambda entry: entry.tested, default=entries[0])
    copies = [entry for entry in entries if entry.tested_backup == entries[0].time]
    if failed := [entry.tested for entry in copies if not entry.passed]:
        # A second copy has the same bytes, so it counts only after it has passed a later test.
        has_good_copy = any(entry.passed and entry.tested > max(failed) for entry in copies)
        level = Level.GAP if has_good_copy else Level.BROKEN
        cause = "damaged" if any(entry.damaged for entry in copies) else None
        return Statement(Code.TEST_FAILED, level, max(failed), cause=cause)
    if not last.tested:
        return Statement(Code.TEST_NONE, Level.NOTE)
    if last.passed:
        cause, service = None if copies else "older", "checked" if last.service_passed else "unchecked"
        return Statement(Code.TEST_PASSED, Level.FINE, last.tested, cause=cause, service=service)
    return Statement(Code.TEST_FAILED, Level.GAP, last.tested)


# Replicas


def _replicas(facts: Facts, stock: Stock, now: float) -> Iterator[Statement]:
    replicas = [each for each in facts.replicas if each.neglect is not Neglect.NO_JOB]
    leftovers = [each for each in facts.replicas if each.neglect is Neglect.NO_JOB and each.usable]
    if not replicas and not leftovers:
        is_local = not stock.shared.issuperset(facts.layout.storages)
        yield Statement(Code.REPLICA_NONE if is_local else Code.REPLICA_NEEDLESS, Level.NOTE)
        return
    found = (_replica(each, facts.away.get(each.node), now) for each in replicas or leftovers)
    yield from sorted(found, key=lambda each: -_RANKS[each.level])
    if names := (*facts.replicas[0].excluded, *facts.layout.paths):
        yield Statement(Code.REPLICA_LEAVES_OUT, Level.GAP, names=names)


def _replica(replica: Freshness, absence: Absence | None, now: float) -> Statement:
    node, sync, neglect = replica.node, replica.sync, replica.neglect
    time = _as_of(replica) if replica.usable else None
    if neglect in (Neglect.NO_JOB, Neglect.REMOVING, Neglect.DISABLED):
        return Statement(Code.REPLICA_ABANDONED, Level.GAP, time, node=node, cause=neglect)
    if absence is not None:
        found = _on_absent_node(Code.REPLICA_AWAY, node, absence, absence.replicas.get(replica.job), now)
        return found if sync is None else structs.replace(found, level=Level.GAP)
    if replica.unusable is Unusable.TARGET_OFF:
        return Statement(Code.REPLICA_OFFLINE, Level.BROKEN, node=node)
    if sync is not None and sync.state is SyncState.CATCHING_UP:
        return Statement(Code.REPLICA_CATCHING_UP, Level.GAP, node=node, percent=sync.percent)
    if sync is not None and sync.state is SyncState.ALONE:
        return Statement(Code.REPLICA_ALONE, Level.BROKEN, sync.since or None, node=node, reason=sync.reason)
    if replica.catching_up is not None:
        return Statement(Code.REPLICA_CATCHING_UP, Level.GAP, node=node, percent=replica.catching_up)
    if neglect is Neglect.FAILING:
        return Statement(Code.REPLICA_FAILING, Level.BROKEN, time, node=node)
    if replica.unusable in (Unusable.NO_POINT, Unusable.OTHER_TARGET):
        return Statement(Code.REPLICA_MISSING, Level.GAP, node=node)
    if not replica.usable:
        return Statement(Code.REPLICA_UNUSABLE, Level.BROKEN, node=node, cause=replica.unusable)
    if replica.session:
        return Statement(Code.REPLICA_IN_SYNC, Level.FINE, node=node)
    if neglect in NO_RUNS:
        return Statement(Code.REPLICA_OVERDUE, Level.BROKEN, time, node=node)
    if replica.is_marked:
        return Statement(Code.REPLICA_COMPLETE, Level.FINE, time, node=node)
    # A synchronous job promises that nothing is lost.
    return Statement(Code.REPLICA_OK, Level.FINE if sync is None else Level.GAP, time, node=node)


def _as_of(replica: Freshness) -> int:
    return int(max(replica.at, replica.unchanged_until))


# HA


def _ha(facts: Facts) -> Iterator[Statement]:
    fate = _fate(facts)
    if fate.code is Code.HA_NONE and "ha" in facts.waived:
        yield Statement(Code.HA_NEEDLESS, Level.NOTE)
        return
    yield fate
    if facts.layout.bound:
        yield Statement(Code.HA_BOUND, Level.GAP, names=facts.layout.bound)
    if facts.ha is not None and facts.ha.is_managed and facts.is_online:
        lacking = (each.name for each in facts.layout.devices if each.path not in facts.ha.device_paths)
        if fate.code is not Code.HA_UNKNOWN and (names := tuple(lacking)):
            yield Statement(Code.HA_DEVICE_STAYS, Level.GAP, names=names)


def _follows_absence(cause: str, facts: Facts) -> bool:
    """Returns whether HA lacks only a node that the administrator has put to rest."""
    if cause in ("replica", "too-old"):
        return any(each.node in facts.resting for each in facts.replicas)
    return bool(facts.resting) and cause in ("alone", "quorum", "agents")


def _fate(facts: Facts) -> Statement:
    ha = facts.ha
    if not facts.is_online:
        level = Level.GAP if facts.node in facts.away else Level.BROKEN
        return Statement(Code.HA_NODE_OFFLINE, level, node=facts.node)
    if ha is not None and not ha.is_managed:
        is_ignored = ha.fate is not None and ha.fate.cause == "ignored"
        return Statement(Code.HA_NONE, Level.GAP, cause="ignored" if is_ignored else None)
    if ha is None or ha.fate is None or not ha.is_current:
        return Statement(Code.HA_UNKNOWN, Level.UNKNOWN)
    target, cause = ha.fate.target, ha.fate.cause
    if ha.is_off and (cause or not target):
        return Statement(Code.HA_STAYS, Level.BROKEN if cause == "error" else Level.GAP, cause=cause or None)
    if cause or not target:
        is_passing = cause in ("frozen", "unprotected")  # HA is just taking the guest on, or moving it
        is_passing |= _follows_absence(cause, facts)
        return Statement(Code.HA_STAYS_OFF, Level.GAP if is_passing else Level.BROKEN, cause=cause or None)
    usable = (each for each in facts.replicas if each.node == target and each.usable)
    replica = max(usable, key=lambda each: each.at, default=None)
    time = None if replica is None or replica.loses_nothing else _as_of(replica)
    level = Level.GAP if time and replica is not None and replica.neglect else Level.FINE
    return Statement(Code.HA_MOVES if ha.is_off else Code.HA_STARTS, level, time, node=target)
