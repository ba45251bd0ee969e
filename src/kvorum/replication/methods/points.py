"""The API method that rolls a guest back to one of a job's restore points."""

from __future__ import annotations

import contextlib

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.replication.methods.job_list import JobId, job_row
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.rollback import Rollback
from kvorum.replication.transfer.source import Sender

_ID = r"^[0-9a-f]{16}$"


class RollbackParameters(Parameters):
    node: NodeName = Field(description="The node that the VM is on.")
    id: JobId
    point: str = Field(pattern=_ID, description="The ID of the replica, as 'pvesr copies' lists it.")
    shutdown: Boolean = Field(False, description=power.SHUTDOWN)
    start: Boolean = Field(False, description="Start the VM afterwards. This needs VM.PowerMgmt.")
    keep: Boolean = Field(True, description="First save the present disks on the target, for a day.")


@method(
    "POST",
    "/kvorum/nodes/{node}/replication/{id}/rollback",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvesr rollback", "id", "point"),),
)
async def roll_back(ctx: Context, p: RollbackParameters) -> Work:
    """Roll the disks of a stopped VM back to a replica of its job."""
    job, who = _job(ctx, p.id), ctx.identity.name
    check_rights(ctx, Request(Kind.ROLLBACK_TO_POINT, job.vmid))
    if p.shutdown or p.start:
        ctx.require(f"/vms/{job.vmid}", "VM.PowerMgmt")
    rollback, manager = ctx.service(Rollback), ctx.service(GuestManager)
    rollback.check(job.vmid, may_run=p.shutdown)
    with contextlib.ExitStack() as stack:
        stack.enter_context(ctx.service(Sender).keeping(job, p.point))
        if (match := await rollback.match(job, p.point)) is None:
            timeline = manager.registry.timeline(job.vmid)
            raise ParameterError({"point": f"replica '{p.point}' does not exist; see '{timeline}'"})
        kept = stack.pop_all()

    async def work(log: TaskLog) -> None:
        with kept:
            await ctx.service(Sender).wanted.start(job.id, p.point)
            async with power.switched_off(manager, job.vmid, who, log, wanted=p.shutdown):
                await rollback.run(job, p.point, match.permit, saves=p.keep, who=who, log=log)
        if p.start:
            await power.start(manager, job.vmid, who, log)

    return Work("replicarollback", str(job.vmid), work)


def _job(ctx: Context, id: str) -> Job:
    """Returns the job ``id``. Raises ``KvorumError`` if it is missing, invalid or hidden from the caller."""
    job_row(ctx, id)
    job = jobs(ctx.store).get(id)
    if job is None:
        raise ReplicationError(
            f"replication job '{id}' has no target, or is not of type 'local'; remove it with "
            f"'pvesr delete {id} --force 1', then create it again"
        )
    return job
