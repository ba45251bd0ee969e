"""API methods for a job's restore points: list them, roll back to one, and make a new VM from one."""

from __future__ import annotations

import asyncio
import contextlib
import re

from pydantic import Field

from kvorum.core.errors import ParameterError
from kvorum.guests.gate import Kind
from kvorum.interface import (
    AnyOf,
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    Peers,
    Privilege,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.lifecycle import power
from kvorum.lifecycle.manager import GuestManager
from kvorum.operations.rights import Request, check_rights
from kvorum.replication.copies import rights
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.methods.copies import COPY_ID, NewVmParameters, new_vm
from kvorum.replication.methods.job_list import JobId, ReplicationId, job_row
from kvorum.replication.methods.receiving import PointRow
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.rollback import Rollback
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver

LIST_S = 30.0
_ID = r"^[0-9a-f]{16}$"


class RollbackParameters(Parameters):
    node: NodeName = Field(description="The node that the VM is on.")
    id: JobId
    point: str = Field(pattern=_ID, description="The ID of the restore point, as 'pvesr copies' lists it.")
    shutdown: Boolean = Field(False, description=power.SHUTDOWN)
    start: Boolean = Field(False, description="Start the VM afterwards. This needs VM.PowerMgmt.")
    keep: Boolean = Field(True, description="First save the present disks on the target, for a day.")


class CloneParameters(NewVmParameters):
    node: NodeName = Field(description="The node that keeps the replica. The new VM is created there.")
    id: JobId
    point: str | None = Field(
        None,
        pattern=COPY_ID,
        description=(
            "The ID of the restore point or last state to copy, as 'pvesr copies' lists it. Default: the "
            "newest restore point."
        ),
    )


@method(
    "GET",
    "/kvorum/replication/{id}/points",
    permission=LoggedIn(),
    protected=True,
    commands=(Command("pvesr points", "id"),),
)
async def points(ctx: Context, p: ReplicationId) -> list[PointRow]:
    """List the restore points that a job's target keeps, the newest first.
    'size' is roughly the number of bytes that the removal of a restore point would free.
    """
    job = _job(ctx, p.id)
    path = f"/kvorum/nodes/{job.target}/replica/{job.id}/points"
    rows = await ctx.service(Peers).call(job.target, "POST", path, timeout=LIST_S)
    return rows if isinstance(rows, list) else []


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
    """Roll the disks of a stopped VM back to a restore point."""
    job, who = _job(ctx, p.id), ctx.identity.name
    check_rights(ctx, Request(Kind.ROLLBACK_TO_POINT, job.vmid))
    if p.shutdown or p.start:
        ctx.require(f"/vms/{job.vmid}", "VM.PowerMgmt")
    rollback, manager = ctx.service(Rollback), ctx.service(GuestManager)
    rollback.check(job.vmid, may_run=p.shutdown)
    with contextlib.ExitStack() as stack:
        stack.enter_context(ctx.service(Sender).keeping(job, p.point))
        if p.point not in {row["point"] for row in await points(ctx, ReplicationId(id=p.id))}:
            timeline = manager.registry.timeline(job.vmid)
            raise ParameterError({"point": f"restore point '{p.point}' does not exist; see '{timeline}'"})
        kept = stack.pop_all()

    async def work(log: TaskLog) -> None:
        with kept:
            async with power.switched_off(manager, job.vmid, who, log, wanted=p.shutdown):
                await rollback.run(job, p.point, saves=p.keep, who=who, log=log)
        if p.start:
            await power.start(manager, job.vmid, who, log)

    return Work("replicarollback", str(job.vmid), work)


@method(
    "POST",
    "/kvorum/nodes/{node}/replicas/{id}/clone",
    permission=AnyOf((Privilege("/vms/{newid}", "VM.Allocate"), Privilege("/pool/{pool}", "VM.Allocate"))),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvesr clone", "id", "newid"),),
)
async def clone_point(ctx: Context, p: CloneParameters) -> Work:
    """Create a VM without network from a copy on this node. 'pvesr clone-copy' does that from any node."""
    vmid = int(p.id.partition("-")[0])
    request = Request(Kind.CLONE, p.newid, source=vmid, pool=p.pool or "", start=p.start)
    check_rights(ctx, request)
    if p.point and not re.fullmatch(_ID, p.point):
        return await new_vm(ctx, request, await ctx.service(Recoveries).find(vmid, p.point))
    replica, point = await asyncio.to_thread(ctx.service(Receiver).replicas.point, p.id, p.point or "")
    rights.require(ctx, vmid, replica, "VM.Clone")
    return await new_vm(ctx, request, await ctx.service(Recoveries).find(vmid, point.id))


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
