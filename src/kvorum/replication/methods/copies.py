"""API methods that list the copies of a VM, and start the VM from one, clone one or delete one.

The methods below ``/kvorum/copies`` work on any node. They find the copy's node, and hand the request over.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator
from dataclasses import replace

import msgspec
from pydantic import Field, field_validator

from kvorum.api.access import put_in_pool
from kvorum.api.declaration import (
    AnyOf,
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    OnBehalf,
    Parameters,
    Peers,
    Privilege,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
    on_behalf_of,
)
from kvorum.api.tasks.remote import wait_for_task
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import HandledBy, KvorumError, ParameterError, unknown_node
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.snapshot_tree import POINT_PREFIX
from kvorum.guests.operations.rights import Request, allowed_tags, check_rights
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.replication.copies import clone, rights
from kvorum.replication.copies.deletion import Deletion
from kvorum.replication.copies.failed_primary import FailedPrimaries
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.listing import rows_of
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.copies.row import CopyRow
from kvorum.replication.copies.survey import DISKS, KeptCopy
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages

COPY_ID = r"^([0-9a-f]{16}|last-state-\d{8}-\d{6}|disks)$"
_COPY_OR_JOB = COPY_ID.replace("|disks", r"|disks|\d+-\d+")
_PATH = "/kvorum/copies/{vmid}"


class CopiesParameters(Parameters):
    vmid: Vmid


class ListParameters(CopiesParameters):
    primary: Boolean = Field(False, description="Add a row for the disks that the VM uses.")


class HoldingParameters(CopiesParameters):
    node: NodeName


class PowerParameters(OnBehalf):
    vmid: Vmid
    start: Boolean = Field(description="Start the guest, instead of shutting it down.")


class CopyParameters(CopiesParameters):
    copy_id: str = Field(
        alias="copy", pattern=COPY_ID, description="The ID of the replica, as 'pvesr copies' lists it."
    )
    node: NodeName | None = Field(
        None, description="The node that has the replica. Needed only if several nodes have this ID."
    )

    @field_validator("copy_id", mode="before")
    @classmethod
    def _is_copy(cls, value: object) -> object:
        if not re.fullmatch(COPY_ID, str(value)):
            raise ValueError(f"'{value}' is not the ID of a replica; 'pvesr copies VMID' lists the IDs")
        return value


class CopyOrJobParameters(CopyParameters):
    copy_id: str = Field(
        alias="copy",
        pattern=_COPY_OR_JOB,
        description="The ID of the replica, as 'pvesr copies' lists it, or a job's ID for its newest one.",
    )

    @field_validator("copy_id", mode="before")
    @classmethod
    def _is_copy(cls, value: object) -> object:
        return value if re.fullmatch(_COPY_OR_JOB, str(value)) else super()._is_copy(value)


class RecoverParameters(CopyOrJobParameters):
    source_is_off: Boolean = Field(
        False, alias="source-is-off", description="Confirm that the VM's old node is switched off."
    )
    shutdown: Boolean = Field(False, description=power.SHUTDOWN)
    start: Boolean = Field(True, description="Start the VM afterwards.")
    keep: Boolean = Field(False, description="Keep the former disks, even if the replica has all their data.")


class RecoverHereParameters(RecoverParameters):
    node: NodeName = Field(description="The node that has the replica. The VM moves there.")


class CloneParameters(CopyParameters):
    newid: Vmid = Field(description="The VMID of the new VM. It must not be in use.")
    pool: str | None = Field(None, description="An existing pool that the new VM becomes a member of.")
    start: Boolean = Field(False, description="Start the new VM once it is created.")


class DeleteParameters(CopyOrJobParameters):
    copy_id: str = Field(
        alias="copy",
        pattern=_COPY_OR_JOB,
        description="The ID of the replica, as 'pvesr copies' lists it. The ID of a former job, such as "
        "100-0, deletes all of its replicas.",
    )
    force: Boolean = Field(False, description="Delete the replica even if it may be all that is left.")


@method(
    "GET",
    _PATH,
    permission=Privilege("/vms/{vmid}", "VM.Audit"),
    protected=True,
    commands=(Command("pvesr copies", "vmid", fixed={"primary": "1"}),),
)
async def copies(ctx: Context, p: ListParameters) -> list[CopyRow]:
    """List the replicas of a VM on all nodes, the newest first. The list has earlier and kept replicas too.
    A job's newest one has the kind 'replica', an earlier one 'restore-point', and a kept one 'last-state' or
    'disks'.
    A node that does not answer has a row of the kind 'unknown'.
    """
    return await rows_of(ctx, p.vmid, with_primary=p.primary)


@method(
    "POST",
    f"{_PATH}/recover",
    permission=Privilege("/vms/{vmid}", "VM.Replicate"),
    protected=True,
    task=True,
    commands=(Command("pvesr recover", "vmid", "copy"),),
)
async def recover(ctx: Context, p: RecoverParameters) -> Work:
    """Start a VM from one of its replicas, on the node that has the replica. All other replicas stay.
    A VM that no longer exists is created again. A running VM is stopped first if its disk has failed.
    """
    check_rights(ctx, Request(Kind.TAKE_OVER, p.vmid, start=p.start))
    if (node := await _node_of(ctx, p, "VM.Replicate")) != ctx.store.node:
        raise HandledBy(node, f"/kvorum/nodes/{node}/copies/{p.vmid}/recover")
    return await _recover(ctx, p)


@method(
    "POST",
    f"{_PATH}/clone",
    permission=AnyOf((Privilege("/vms/{newid}", "VM.Allocate"), Privilege("/pool/{pool}", "VM.Allocate"))),
    protected=True,
    task=True,
    commands=(Command("pvesr clone-copy", "vmid", "copy", "newid"),),
)
async def clone_copy(ctx: Context, p: CloneParameters) -> Work:
    """Create a new VM from a replica, on the node that has the replica. The new VM has no network."""
    request = Request(Kind.CLONE, p.newid, source=p.vmid, pool=p.pool or "", start=p.start)
    check_rights(ctx, request)
    _require_here(ctx, await _node_of(ctx, p, "VM.Clone"))
    return await _new_vm(ctx, request, await ctx.service(Recoveries).find(p.vmid, p.copy_id))


@method(
    "DELETE",
    _PATH,
    permission=Privilege("/vms/{vmid}", "VM.Replicate"),
    protected=True,
    task=True,
    commands=(Command("pvesr delete-copy", "vmid", "copy"),),
)
async def delete_copy(ctx: Context, p: DeleteParameters) -> Work:
    """Delete a replica of a VM. The present disks and the newest replica of a job can't be deleted.
    Anything but a job's earlier replica needs the privilege VM.Allocate too, and so does 'force'.
    """
    _require_here(ctx, await _node_of(ctx, p, "VM.Replicate"))
    deletion = ctx.service(Deletion)
    rights.require_deletion(ctx, p.vmid, await deletion.find(p.vmid, p.copy_id), force=p.force)
    await deletion.check(p.vmid, p.copy_id, force=p.force)

    async def work(log: TaskLog) -> None:
        await deletion.delete(p.vmid, p.copy_id, force=p.force, log=log)

    return Work("copydelete", str(p.vmid), work)


async def _node_of(ctx: Context, p: CopyParameters, privilege: str) -> str:
    """Returns the node that has a copy which the caller may use. Raises ``KvorumError``."""
    if p.node is not None:
        if p.node not in ctx.store.membership.nodes and p.node != ctx.store.node:
            raise ParameterError({"node": unknown_node(p.node, sorted(ctx.store.membership.nodes))})
        return p.node
    survey = await ctx.service(Inventory).survey(p.vmid)
    nodes = sorted({
        copy.node
        for copy in survey.copies
        if p.copy_id in (copy.id, copy.job if copy.kind == "replica" else None)
        and rights.may_use(ctx, p.vmid, copy, privilege)
    })  # fmt: skip
    # A former target may have an older replica with the same id.
    target = next((job.target for job in survey.jobs if job.id == p.copy_id), "")
    if target in nodes and isinstance(p, RecoverParameters):
        return target
    if nodes and target != survey.owner and target in (*survey.offline, *survey.silent):
        raise ParameterError({
            "node": f"the target of job {p.copy_id}, node '{target}', does not answer; for the replica of a "
            f"former target, add --node {nodes[0]}"
        })  # fmt: skip
    if len(nodes) > 1:
        raise ParameterError(
            {"node": f"the nodes {' and '.join(nodes)} have a replica '{p.copy_id}'; choose one with --node"}
        )
    if not nodes and p.copy_id == DISKS and survey.owner in survey.holdings:
        return survey.owner  # it says why the primary is no choice
    file = None if nodes else Registry(ctx.store).find_file(p.vmid)
    if file is not None and f"[{POINT_PREFIX}{p.copy_id}]" in file.text:
        raise ReplicationError(
            f"the replica '{p.copy_id}' lies in the disks of {Registry(ctx.store).label(p.vmid)} itself; "
            f"use '{survey.type.timeline(p.vmid)}' with --clone, --delete or --go-back"
        )
    if not nodes:
        unseen = ", ".join(sorted({*survey.offline, *survey.silent}))
        where = f"any node that answers (no answer from {unseen})" if unseen else "any node"
        raise ReplicationError(
            f"the replica '{p.copy_id}' of {Registry(ctx.store).label(p.vmid)} does not exist on {where}; "
            f"'{survey.type.timeline(p.vmid)}' lists the replicas"
        )
    return nodes[0]


def _require_here(ctx: Context, node: str) -> None:
    """Hand the request over to ``node``, unless that is this node."""
    if node != ctx.store.node:
        raise HandledBy(node)


async def _new_vm(ctx: Context, request: Request, copy: KeptCopy) -> Work:
    """Returns the task that creates a VM from a copy on this node. Raises ``KvorumError``.

    A request of the kind ``RESTORE`` creates the copy's own VM again. Any other makes a clone.
    """
    manager, replicas, who = ctx.service(GuestManager), ctx.service(Receiver).replicas, ctx.identity.name
    vmid, newid, as_itself = request.source or request.vmid, request.vmid, request.kind is Kind.RESTORE
    manager.gate.check_quorum()
    rights.require(ctx, vmid, copy, "VM.Clone")
    rights.require_mounting(ctx, vmid, copy)
    if copy.is_in_replica:
        copy = await ctx.service(Recoveries).for_clone(vmid, copy)
        _, original = await clone.of_point(replicas, copy.job, copy.id)
    else:
        original = await ctx.service(Recoveries).original(vmid, copy.id)
    config = original.config
    new = config if as_itself else clone.cloned(config, newid, (), "")[0]
    settings, raw = clone.own_settings(config) if as_itself else new.settings, tree.raw_lines(new)
    check_rights(ctx, replace(request, inherited=settings, storages=copy.storages, type=config.type, raw=raw))
    if owner := manager.registry.owner(newid):
        raise ParameterError({"newid": f"{manager.label(newid)} already exists on node '{owner}'"}).because(
            ErrorCode.GUEST_ID_TAKEN, vmid=newid, node=owner
        )

    async def work(log: TaskLog) -> None:
        storages, unfinished = ctx.service(Storages), ctx.service(Unfinished)
        with replicas.holding(copy.job, copy.id):
            source = original
            if (
                copy.kind == "last-state" or copy.last_state
            ):  # the first run back may have renamed its volumes
                await ctx.service(LastStates).until_renamed(vmid)
                source = await ctx.service(Recoveries).original(vmid, copy.id)
            await clone.clone_copy(
                manager, storages, unfinished, source, newid, as_itself=as_itself,
                tags=allowed_tags(ctx, source.config.text("tags")),
                identity=copy.identity if as_itself else "", who=who, log=log,
            )  # fmt: skip
        if request.pool:
            await put_in_pool(ctx.store, request.pool, newid, who=who)
        if request.start:
            await power.start(manager, newid, who, log)

    return Work("replicaclone", str(newid), work)


@method(
    "POST",
    "/kvorum/nodes/{node}/copies/{vmid}/holding",
    permission=NodeOnly(),
    where=Where.NODE,
    protected=True,
)
async def holding(ctx: Context, p: HoldingParameters) -> dict[str, object]:
    """Get a node's copies of a VM, and whether the node has the VM's disks and runs it."""
    return dict(msgspec.to_builtins(await ctx.service(Inventory).holding(p.vmid)))


@method(
    "POST",
    "/kvorum/nodes/{node}/copies/{vmid}/give-up",
    permission=NodeOnly(),
    where=Where.NODE,
    protected=True,
)
async def give_up(ctx: Context, p: HoldingParameters) -> None:
    """Stop a VM whose local disk has failed, so that it can start from a copy."""
    await ctx.service(FailedPrimaries).give_up_here(p.vmid)


@method(
    "POST",
    "/kvorum/nodes/{node}/copies/{vmid}/recover",
    permission=Privilege("/vms/{vmid}", "VM.Replicate"),
    where=Where.NODE,
    protected=True,
    task=True,
)
async def recover_here(ctx: Context, p: RecoverHereParameters) -> Work:
    """Start a VM from one of its replicas on this node. All other replicas stay."""
    return await _recover(ctx, p)


async def _recover(ctx: Context, p: RecoverParameters) -> Work:
    manager, recoveries, who = ctx.service(GuestManager), ctx.service(Recoveries), ctx.identity.name
    id, job = (p.copy_id, "") if re.fullmatch(COPY_ID, p.copy_id) else ("", p.copy_id)
    copy = await _copy_to_take_over(ctx, p.vmid, id=id, job=job, start=p.start)
    if manager.registry.owner(p.vmid) is None:
        return await _new_vm(ctx, Request(Kind.RESTORE, p.vmid, start=p.start), copy)
    if p.shutdown:
        ctx.require(f"/vms/{p.vmid}", "VM.PowerMgmt")
    gives_up = p.start  # only a start needs the right to switch the guest on and off
    survey = await recoveries.permit(
        p.vmid, copy, confirmed=p.source_is_off, gives_up=gives_up, shuts_down=p.shutdown
    )

    async def work(log: TaskLog) -> None:
        primaries = ctx.service(FailedPrimaries)
        if gives_up:
            await primaries.give_up(survey, log)
        async with _switched_off(ctx, p.vmid, copy, log) if p.shutdown else contextlib.nullcontext():
            await recoveries.use(
                p.vmid, copy, confirmed=p.source_is_off, who=who, log=log, keeps_disks=p.keep
            )
        await primaries.end_ha_error(p.vmid, who)
        if p.start and not manager.registry.config(p.vmid).template:
            await power.start(manager, p.vmid, who, log)

    return Work("takeover", str(p.vmid), work)


@contextlib.asynccontextmanager
async def _switched_off(ctx: Context, vmid: int, copy: KeptCopy, log: TaskLog) -> AsyncIterator[None]:
    """Like ``power.switched_off``, for a guest on any node that is about to switch to ``copy``."""
    peers, registry = ctx.service(Peers), Registry(ctx.store)

    async def failure_of(*, start: bool) -> str:
        path = f"/kvorum/nodes/{node}/copies/{vmid}/power"
        request = {"start": int(start), **on_behalf_of(ctx.identity)}
        try:
            status = await wait_for_task(peers, node, str(await peers.call(node, "POST", path, request)))
        except KvorumError as error:
            return str(error)
        return "" if status.startswith(("OK", "WARNINGS")) else status

    with ctx.service(Receiver).replicas.holding(copy.job, copy.id):
        survey = await ctx.service(Inventory).survey(vmid)
        node, label = survey.owner, survey.label
        if has_run := node in survey.holdings and survey.holdings[node].runs:
            log.line(f"shutting {label} down on node '{node}'")
            if reason := await failure_of(start=False):
                raise ReplicationError(f"{label} was not shut down, and keeps its disks: {reason}")
    try:
        yield
    except Exception:
        if has_run and registry.owner(vmid) == node:
            log.line(f"starting {label} again")
            if reason := await failure_of(start=True):
                log.warn(f"{label} stays off: {reason}")
        raise


@method(
    "POST",
    "/kvorum/nodes/{node}/copies/{vmid}/power",
    permission=NodeOnly(),
    where=Where.NODE,
    protected=True,
    task=True,
)
async def set_power(ctx: Context, p: PowerParameters) -> Work:
    """Shut a VM down for a user before its switch to a copy, or start it again if that has failed."""
    manager, user = ctx.service(GuestManager), p.context(ctx)
    user.require(f"/vms/{p.vmid}", "VM.PowerMgmt")

    async def work(log: TaskLog) -> None:
        await (power.start if p.start else power.switch_off)(manager, p.vmid, user.identity.name, log)

    return Work(manager.type_of(p.vmid).tasks + ("start" if p.start else "shutdown"), str(p.vmid), work)


async def _copy_to_take_over(ctx: Context, vmid: int, *, id: str, job: str, start: bool) -> KeptCopy:
    """Returns a copy on this node (see ``Recoveries.find``), if the caller may switch the VM to it.

    Raises ``KvorumError``.
    """
    request = Request(Kind.TAKE_OVER, vmid, start=start)
    check_rights(ctx, request)
    ctx.service(GuestManager).gate.check_quorum()
    copy = await ctx.service(Recoveries).find(vmid, id, job)
    rights.require(ctx, vmid, copy, "VM.Replicate")
    rights.require_mounting(ctx, vmid, copy)
    if id:  # a chosen copy may have to be copied to new volumes
        check_rights(ctx, replace(request, storages=copy.storages))
    return copy
