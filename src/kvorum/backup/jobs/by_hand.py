"""Plans a backup by hand, so that it reaches the same places as the backups of its guest's job. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from kvorum.backup.options import Second

FurtherPlace = Literal["second", "offsite"]
_OPTIONS: Mapping[FurtherPlace, tuple[str, ...]] = {
    "second": ("second-node", "second-storage"),
    "offsite": ("offsite-storage",),
}


class Guest(NamedTuple):
    """A guest to back up."""

    vmid: int
    node: str
    jobs: Sequence[Mapping[str, str]]
    """The settings of the enabled jobs that back it up to a storage. Each has ``storage``."""


class Storage(NamedTuple):
    """A storage that takes backups on the nodes of all the guests."""

    id: str
    is_shared: bool
    answers: bool


class BackupRun(msgspec.Struct, frozen=True, kw_only=True):
    """One call of ``POST /nodes/{node}/vzdump``."""

    node: str
    vmids: list[int]
    copies: dict[str, str]
    """The options that copy the backups to the further places of the guests' job. Empty if there are none."""
    barred: list[FurtherPlace]
    """The job's places that get no copy, because the caller may not write to them."""


class BackupPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Where a backup by hand goes."""

    storage: str
    """The first place. Empty if no storage takes the backups of all the guests."""
    storages: list[str]
    """The storages that the caller can choose, the best first."""
    runs: list[BackupRun]


def plan(
    guests: Sequence[Guest], storages: Collection[Storage], chosen: str, may_write: Callable[[str], bool]
) -> BackupPlan:
    """Returns the plan. ``chosen`` is the caller's storage, or empty. ``may_write`` gets a storage's id."""
    jobs = [job for guest in guests for job in guest.jobs]
    offsite = {job.get("offsite-storage") for job in jobs}

    def rank(storage: Storage) -> tuple[int, bool, bool, bool, str]:
        places = sum(_count(_job_of(guest, storage.id)) for guest in guests)
        return -places, not storage.answers, storage.id in offsite, not storage.is_shared, storage.id

    ids = [each.id for each in sorted(storages, key=rank) if may_write(each.id)]
    first = chosen if chosen in ids else next(iter(ids), "")
    runs: dict[object, BackupRun] = {}
    for guest in guests if first else ():
        copies, barred = _further(_job_of(guest, first), may_write)
        run = BackupRun(node=guest.node, vmids=[], copies=copies, barred=barred)
        runs.setdefault((guest.node, *copies.items(), *barred), run).vmids.append(guest.vmid)
    return BackupPlan(storage=first, storages=ids, runs=list(runs.values()))


def _places(job: Mapping[str, str]) -> dict[FurtherPlace, Second]:
    found: dict[FurtherPlace, Second | None] = {
        "second": Second.of(job, job.get("storage", "")),
        "offsite": Second.offsite_of(job),
    }
    return {name: place for name, place in found.items() if place is not None}


def _count(job: Mapping[str, str]) -> int:
    """Returns the number of a job's places."""
    return 1 + len(_places(job)) if job else 0


def _job_of(guest: Guest, storage: str) -> Mapping[str, str]:
    """Returns the guest's job with the most places among those that write to ``storage``, or no settings."""
    return max((job for job in guest.jobs if job["storage"] == storage), key=_count, default={})


def _further(
    job: Mapping[str, str], may_write: Callable[[str], bool]
) -> tuple[dict[str, str], list[FurtherPlace]]:
    """Returns ``BackupRun.copies`` and ``BackupRun.barred``."""
    places = _places(job)
    barred = [name for name, place in places.items() if not may_write(place.storage)]
    keys = (key for name in places if name not in barred for key in _OPTIONS[name])
    copies = {key: job[key] for key in keys if job.get(key)}
    # Such a run prunes nothing, because the storage's rules would replace the job's in all places.
    return (copies | {"remove": "0"} if copies else {}), barred
