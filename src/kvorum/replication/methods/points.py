"""API methods for a job's restore points: list them, roll back to one, and make a new VM from one."""

from __future__ import annotations

import asyncio
import re
from dataclasses import replace

from pydantic import Field

from kvorum.access import put_in_pool
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.guests import GuestConfig, GuestManager
from kvorum.guests.gate import Kind
from kvorum.guests.lifecycle import power
from kvorum.guests.rights import Request, check_rights
from kvorum.guests.volumes.unfinished import Unfinished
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
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.replication.copies import rights
from kvorum.replication.copies.clone import clone, clone_copy, cloned
from kvorum.replication.copies.recovery import Takeovers
from kvorum.replication.jobs.config import Job, jobs
from kvorum.replication.methods.copies import COPY_ID
from kvorum.replication.methods.jobs import JobId, ReplicationId, job_row
from kvorum.replication.methods.receiving import PointRow
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.rollback import Rollback
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages

LIST_S = 30.0
_ID = r"^[0-9a-f]{16}$"


class RollbackParameters(Parameters):
    node: NodeName = Field(description="The node that the VM is on.")
    id: JobId
    point: str = Field(pattern=_ID, description="The ID of the restore point, as 'pvesr points' lists it.")


class CloneParameters(Parameters):
    node: NodeName = Field(description="The node that keeps the replica. The new VM is created there.")
    id: JobId
    newid: Vmid = Field(description="The VMID of the new VM. It must not be in use.")
    point: str | None = Field(
        None,
        pattern=COPY_ID,
        description=(
            "The ID of the restore point or last state to copy, as 'pvesr copies' lists it. Default: the "
            "newest restore point."
        ),
    )
    pool: str | None = Field(None, description="An existing pool that the new VM becomes a member of.")
    start: Boolean = Field(False, description="Start the new VM once it is created.")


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
    rollback = ctx.service(Rollback)
    rollback.check(job.vmid)
    if p.point not in {row["point"] for row in await points(ctx, ReplicationId(id=p.id))}:
        raise ParameterError(
            {"point": f"restore point '{p.point}' does not exist; see 'pvesr points {p.id}'"}
        )

    async def work(log: TaskLog) -> None:
        await rollback.run(job, p.point, who=who, log=log)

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
    """Create a VM from a restore point or a last state on this node. The new VM has no network access."""
    vmid = int(p.id.partition("-")[0])
    request = Request(Kind.CLONE, p.newid, source=vmid, pool=p.pool or "")
    check_rights(ctx, request)
    manager, storages, who = ctx.service(GuestManager), ctx.service(Storages), ctx.identity.name
    replicas = ctx.service(Receiver).replicas
    manager.gate.check_quorum()
    original, point_id = None, p.point or ""
    if point_id and not re.fullmatch(_ID, point_id):
        takeovers = ctx.service(Takeovers)
        rights.require(ctx, vmid, await takeovers.find(vmid, point_id), "VM.Clone")
        original = await takeovers.original(vmid, point_id)
        config, volumes = original.config, [volume for volume, _ in original.volumes.values()]
    else:
        replica, point = await asyncio.to_thread(replicas.point, p.id, point_id)
        rights.require(ctx, vmid, replica, "VM.Clone")
        config, volumes, point_id = GuestConfig.parse(vmid, point.config), [*point.disks.values()], point.id
    settings = cloned(config, p.newid, (), "")[0].settings
    check_rights(
        ctx, replace(request, inherited=settings, storages=[each.partition(":")[0] for each in volumes])
    )
    if owner := manager.registry.owner(p.newid):
        raise ParameterError({"newid": f"VM {p.newid} already exists on node '{owner}'"}).because(
            ErrorCode.GUEST_ID_TAKEN, vmid=p.newid, node=owner
        )

    async def work(log: TaskLog) -> None:
        unfinished = ctx.service(Unfinished)
        if original is not None:
            await clone_copy(manager, storages, unfinished, original, p.newid, who=who, log=log)
        else:
            await clone(manager, storages, unfinished, replicas, p.id, point_id, p.newid, who=who, log=log)
        if p.pool:
            await put_in_pool(ctx.store, p.pool, p.newid, who=who)
        if p.start:
            await power.start(manager, p.newid, who, log)

    return Work("replicaclone", str(p.newid), work)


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
