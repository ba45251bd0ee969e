"""Reads and edits replication.cfg, which defines the replication jobs in Proxmox VE's format.

Each job is a section with a header such as ``local: 100-0`` (the guest's id and a job number), followed by
its options.
"""

from __future__ import annotations

import functools
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from kvorum.core import sections
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.entry_checks import DISABLE, Guards
from kvorum.core.sections import Section
from kvorum.replication.records.retention import MAX_POINTS, ONE_POINT, Retention
from kvorum.store import Store

FILE = "replication.cfg"
SCHEDULE = "*/15"
SYNC = "sync"
VERIFY, NEVER = "monthly", "never"
MB = 1_000_000
NO_SYNC = "only a VM's disks can be written on two nodes at once"
"""Why a container's job can't be synchronous."""
NO_BOOT_TEST = "a container's replica has no boot test; clone it in its timeline, and start the clone"
GUARDS = Guards({"local": (DISABLE,)})


@dataclass(frozen=True, slots=True)
class Job:
    """A replication job, as configured in replication.cfg.

    ``event`` is the job's schedule. If the schedule is invalid, ``event`` is ``None`` and the job does not
    run.
    """

    id: str
    vmid: int
    target: str
    source: str
    """The node with the guest's primary, as the file shows it to users. It is empty in a hand-written job."""
    event: CalendarEvent | None
    disabled: bool = False
    removing: bool = False
    """Whether the job is marked for removal. The target node removes the replica and then deletes the job."""
    keeps_replica: bool = False
    """Whether the replica stays when the job is removed (``remove_job local``)."""
    rate_bytes_s: float = 0.0
    """The speed limit; 0 means no limit."""
    retention: Retention = ONE_POINT
    boot_test: CalendarEvent | None = None
    """The schedule on which the target tests whether the replica boots, or ``None`` for no tests."""
    is_sync: bool = False
    """Whether each write of the running guest also goes to the replica (``mode sync``)."""
    trim: CalendarEvent | None = None
    """The schedule on which the guest of a synchronous job leaves sync for a trim, or ``None`` for never."""
    verify: CalendarEvent | None = None
    """The schedule on which the replica is verified, or ``None`` for never."""
    freezes: bool = True
    """Whether scheduled runs freeze a VM's file systems. New jobs get ``freeze 0``; older ones lack it."""

    @property
    def points(self) -> int:
        """The greatest number of restore points that the job keeps."""
        return self.retention.most


def jobs(store: Store) -> Mapping[str, Job]:
    """Returns all jobs of the cluster by id. Invalid sections are left out."""
    file = store.read(FILE)
    return _parsed(file.text) if file else {}


def jobs_of(store: Store, vmid: int) -> Sequence[Job]:
    """Returns the jobs of one guest."""
    file = store.read(FILE)
    return _by_guest(file.text).get(vmid, ()) if file else ()


def jobs_to_here(store: Store) -> list[Job]:
    """Returns the jobs whose target is this node."""
    return [job for job in jobs(store).values() if job.target == store.node]


def has_job(text: str, vmid: int) -> bool:
    """Returns whether a text of replication.cfg has a job for a guest."""
    return vmid in _by_guest(text)


def sync_job(store: Store, vmid: int) -> Job | None:
    """Returns a guest's synchronous job, which may be disabled. Of several, only the first counts."""
    return next((job for job in jobs_of(store, vmid) if job.is_sync and not job.removing), None)


def turned(job: Job, old: str, new: str, nodes: Collection[str]) -> str:
    """Returns a job's target after its guest's primary has moved from the node ``old`` to the node ``new``.

    A job that led to the new node leads back to the old one, if that is among the cluster's ``nodes``. A job
    that is being removed keeps its target, which has the replica to remove. Does no I/O.
    """
    target = job.target
    if target == old and job.source in nodes and not job.removing:
        target = job.source  # the job has not followed the last move yet
    return old if target == new and old in nodes and not job.removing else target


@functools.lru_cache(maxsize=1)
def _by_guest(text: str) -> Mapping[int, Sequence[Job]]:
    by_guest: dict[int, list[Job]] = {}
    for job in _parsed(text).values():
        by_guest.setdefault(job.vmid, []).append(job)
    return by_guest


@functools.lru_cache(maxsize=1)
def _parsed(text: str) -> Mapping[str, Job]:
    """Parse the jobs. The result is cached, because it is needed every second and rarely changes."""
    parsed = (_job(section) for section in sections.parse(text, GUARDS.parse))
    return MappingProxyType({job.id: job for job in parsed if job is not None})


def _job(section: Section) -> Job | None:
    guest, _, number = section.id.partition("-")
    target = section.options.get("target", "")
    if section.type != "local" or not (guest.isdecimal() and number.isdecimal() and target):
        return None
    try:
        rate = float(section.options.get("rate", "0")) * MB
    except ValueError:
        rate = 0.0
    verify = section.options.get("verify", VERIFY)
    return Job(
        id=section.id,
        vmid=int(guest),
        target=target,
        source=section.options.get("source", ""),
        event=_event(section.options.get("schedule", SCHEDULE)),
        boot_test=_event(section.options.get("boot-test", "")),
        trim=_event(section.options.get("trim", "")),
        verify=None if verify == NEVER else _event(verify) or _event(VERIFY),
        disabled=section.flag("disable", invalid=True),
        removing="remove_job" in section.options,
        keeps_replica=section.options.get("remove_job") == "local",
        rate_bytes_s=rate,
        retention=_retention(section.options),
        is_sync=section.options.get("mode") == SYNC,
        freezes=section.flag("freeze", True, invalid=True),
    )


def _retention(options: Mapping[str, str]) -> Retention:
    if "prune-points" not in options:
        points = options.get("points", "1")
        return Retention.last(int(points)) if points.isdecimal() else ONE_POINT
    try:
        return Retention.parse(options["prune-points"])
    except ValueError:  # the file's check reports the typo, which must not delete the history
        return Retention.parse(f"keep-last={MAX_POINTS}")


def _event(text: str) -> CalendarEvent | None:
    try:
        return CalendarEvent.parse(text) if text else None
    except ValueError:
        return None


def changed(text: str, id: str, settings: Mapping[str, str], delete: tuple[str, ...] = ()) -> str:
    """Returns the text of replication.cfg with the job ``id`` changed or added. Does no I/O."""
    file = GUARDS.parse(text)
    old = next((section for section in file.sections if section.id == id), None)
    if old is None:
        return file.with_section("local", id, settings).render()
    return file.replaced(old, GUARDS.changed(old, settings, delete)).render()


def without(text: str, id: str) -> str:
    """Returns the text of replication.cfg without the job ``id``. Does no I/O."""
    file = GUARDS.parse(text)
    for old in [section for section in file.sections if section.id == id]:
        file = file.without(old)
    return file.render()
