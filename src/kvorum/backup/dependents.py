"""Names the backup and snapshot jobs that depend on an object, and the guests that depend on such a job."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from kvorum.api.access.files import user_cfg
from kvorum.api.declaration import Context
from kvorum.backup.guest_jobs import without
from kvorum.backup.jobs import backup_jobs
from kvorum.backup.jobs.coverage import actually_backed_up
from kvorum.backup.snapshot_jobs import snapshot_jobs
from kvorum.core.dependents import CLUSTER_READERS, Dependent, Effect, Subject, SubjectType
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import Section
from kvorum.guests.model.registry import owners
from kvorum.guests.operations.disk_move import forecast
from kvorum.store import Edit, Store

_NAMING = {
    SubjectType.STORAGE: {
        "storage": Effect.JOB_FAILS,
        "second-storage": Effect.JOB_LOSES_PLACE,
        "offsite-storage": Effect.JOB_LOSES_PLACE,
    },
    SubjectType.POOL: {"pool": Effect.JOB_FAILS},
    SubjectType.NODE: {"node": Effect.JOB_DISABLED},
}
"""The options in which a job names an object, each with what the object's removal does to the job."""


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in jobs.cfg."""
    store = ctx.store
    backups, snapshots = backup_jobs(store), snapshot_jobs(store)
    jobs = [*backups.values(), *snapshots.values()]
    match subject.type:
        case SubjectType.GUEST:
            return [*_naming_guest(jobs, subject)]
        case SubjectType.BACKUP_JOB:
            return _served_only_by(store, backups, subject.id, Effect.NO_BACKUPS)
        case SubjectType.SNAPSHOT_JOB:
            return _served_only_by(store, snapshots, subject.id, Effect.NO_SCHEDULED_SNAPSHOTS)
        case SubjectType.DISK if snapshots and forecast.of(ctx, subject).ends_snapshots:
            serving = (job for job in snapshots.values() if subject.vmid in _served(store, [job]))
            return [_job(Effect.JOB_SKIPS_GUEST, job) for job in serving]
    options = _NAMING.get(subject.type, {}).items()
    return [
        _job(effect, job) for job in jobs for key, effect in options if job.options.get(key) == subject.id
    ]


def _naming_guest(jobs: Iterable[Section], guest: Subject) -> Iterator[Dependent]:
    for job in jobs:
        if (rest := without(job, guest.vmid, ("vmid",))) is job:
            continue
        if not guest.purge:
            yield _job(Effect.JOB_KEEPS_GUEST, job)
        else:
            yield _job(Effect.JOB_GOES if rest is None else Effect.LEAVES_JOB, job)


def _served_only_by(store: Store, jobs: Mapping[str, Section], id: str, effect: Effect) -> list[Dependent]:
    others = [job for job in jobs.values() if job.id != id]
    paths = store.guests()
    vmids = _served(store, jobs.values()) - _served(store, others)
    return [
        Dependent.guest(effect, GuestType.of_id(paths, vmid), vmid)
        for vmid in sorted(vmids)
        if str(vmid) in paths
    ]


def _served(store: Store, jobs: Iterable[Section]) -> set[int]:
    return actually_backed_up(jobs, owners(store.guests()), Edit(store).text(user_cfg.FILE))


def _job(effect: Effect, job: Section) -> Dependent:
    comment = job.options.get("comment", "")[:60]
    return Dependent(effect, f"{job.id} ({comment})" if comment else job.id, CLUSTER_READERS)
