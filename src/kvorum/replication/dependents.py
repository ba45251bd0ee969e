"""Names the replication jobs that depend on a guest or a node, and the guest that depends on such a job."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.api.declaration import Context
from kvorum.core.dependents import Dependent, Effect, Subject, SubjectType
from kvorum.core.guest_types import GuestType
from kvorum.replication.records.config import Job, jobs, jobs_of


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in replication.cfg."""
    match subject.type:
        case SubjectType.GUEST:
            return _ending(jobs_of(ctx.store, subject.vmid))
        case SubjectType.NODE:
            return _ending(job for job in jobs(ctx.store).values() if subject.id in (job.source, job.target))
        case SubjectType.REPLICATION_JOB:
            working = [job for job in jobs_of(ctx.store, subject.vmid) if not (job.disabled or job.removing)]
            if len(working) > 1 and any(job.id == subject.id and job.is_sync for job in working):
                return [Dependent.guest(Effect.SYNC_ENDS, GuestType.VM, subject.vmid)]
    return ()


def _ending(found: Iterable[Job]) -> list[Dependent]:
    return [
        Dependent(Effect.REPLICATION_GOES, f"{job.id} ({job.target})", ((f"/vms/{job.vmid}", "VM.Audit"),))
        for job in found
        if not job.removing
    ]
