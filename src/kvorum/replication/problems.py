"""Lists the replication jobs of this node whose last run has failed."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from kvorum.core.problems import Object, Problem, Severity
from kvorum.replication.jobs import jobs
from kvorum.store import Store


async def failed_jobs(store: Store, status_of: Callable[[str], Mapping[str, object]]) -> list[Problem]:
    """Returns a problem for each enabled job that has an error. ``status_of`` is ``Runner.status``."""
    return [
        _failed(job.id, job.vmid, job.target, str(error).rstrip("."))
        for job in jobs(store).values()
        if not (job.disabled or job.removing) and (error := status_of(job.id).get("error"))
    ]


def _failed(job: str, vmid: int, target: str, reason: str) -> Problem:
    return Problem(
        code="replication-failed",
        severity=Severity.ERROR,
        object=Object.guest(vmid),
        message=f"The replication of VM {vmid} to node {target} failed: {reason}.",
        remedy=f"Mend the cause. The job tries again by itself, or at once with 'pvesr schedule-now {job}'.",
        values={"vmid": vmid, "job": job, "target": target, "reason": reason},
    )
