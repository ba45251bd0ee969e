"""API methods that list the copies of a VM, and start the VM from one."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Annotated, Literal, NotRequired, TypedDict

import msgspec
from pydantic import Field, field_validator

from kvorum.guests import GuestManager
from kvorum.guests.gate import Kind
from kvorum.guests.lifecycle import power
from kvorum.guests.rights import Request, check_rights
from kvorum.guests.snapshots import tree
from kvorum.interface import (
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    Parameters,
    Privilege,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.replication.copies import rights
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.recovery import Takeovers
from kvorum.replication.copies.survey import KeptCopy
from kvorum.replication.jobs.freshness_reader import FreshnessReader
from kvorum.replication.transfer import carried

COPY_ID = r"^([0-9a-f]{16}|last-state-\d{8}-\d{6}|disks)$"
SourceIsOff = Annotated[
    Boolean, Field(alias="source-is-off", description="Confirm that the VM's old node is switched off.")
]


class CopiesParameters(Parameters):
    vmid: Vmid


class HoldingParameters(CopiesParameters):
    node: NodeName


class RecoverParameters(CopiesParameters):
    node: NodeName = Field(description="The node that has the copy. The VM moves there.")
    copy_id: str = Field(
        alias="copy", pattern=COPY_ID, description="The ID of the copy, as 'pvesr copies' lists it."
    )
    source_is_off: SourceIsOff = False
    start: Boolean = Field(True, description="Start the VM afterwards.")

    @field_validator("copy_id", mode="before")
    @classmethod
    def _is_copy(cls, value: object) -> object:
        if not re.fullmatch(COPY_ID, str(value)):
            raise ValueError(f"'{value}' is not the ID of a copy; 'pvesr copies VMID' lists the IDs")
        return value


class CopyRow(TypedDict):
    """A copy of a VM's disks. ``lacks`` has the keys of missing disks, and the word ``snapshots``."""

    copy: NotRequired[str]
    kind: Literal["replica", "restore-point", "last-state", "disks", "unknown"]
    node: str
    time: NotRequired[int]
    disks: NotRequired[str]
    lacks: NotRequired[str]
    note: NotRequired[str]
    job: NotRequired[str]


@method(
    "GET",
    "/kvorum/copies/{vmid}",
    permission=Privilege("/vms/{vmid}", "VM.Audit"),
    protected=True,
    commands=(Command("pvesr copies", "vmid"),),
)
async def copies(ctx: Context, p: CopiesParameters) -> list[CopyRow]:
    """List the copies of a VM's local disks on all nodes, the newest first.
    These are the replicas with their restore points, the last states, and disks that the VM has left behind.
    A node that does not answer has a row of the kind 'unknown'.
    """
    inventory = ctx.service(Inventory)
    survey, config = await inventory.survey(p.vmid), inventory.config(p.vmid)
    announced = FreshnessReader(ctx.store).copies().get(p.vmid, {})
    targets = {(job.id, job.target) for job in survey.jobs}
    rows: list[CopyRow] = []
    for copy in survey.copies:
        if not rights.may_use(ctx, p.vmid, copy, "VM.Audit"):
            continue
        row: CopyRow = {"copy": copy.id, "kind": copy.kind, "node": copy.node, "time": int(copy.at)}
        same = (each for each in announced.get(copy.node, ()) if (each.job, each.at) == (copy.job, copy.at))
        ids = b"".join(each.snapshots for each in same if copy.kind == "replica")
        loses = config is not None and tree.snapshots(config).keys() - carried.announced(config, ids)
        snapshots = ["snapshots"] if loses else []
        row |= {"disks": " ".join(copy.volumes), "lacks": " ".join(survey.lacks(copy) + snapshots)}
        if survey.is_original(copy):
            row |= {"lacks": "", "note": "the VM's present disks"}
        elif copy.is_foreign:
            row["note"] = "of an earlier VM with this id"
        elif copy.is_outdated:
            row["note"] = "from before a failover, a restore or a change of disks"
        elif copy.kind in ("replica", "restore-point") and (copy.job, copy.node) not in targets:
            row["note"] = "no job updates it"
        rows.append(row | {"job": copy.job} if copy.job else row)
    unknown = (("offline", survey.offline), ("does not answer", survey.silent))
    return rows + [
        {"kind": "unknown", "node": node, "note": note} for note, nodes in unknown for node in sorted(nodes)
    ]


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
    "/kvorum/nodes/{node}/copies/{vmid}/recover",
    permission=Privilege("/vms/{vmid}", "VM.Replicate"),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvesr recover", "vmid", "copy"),),
)
async def recover(ctx: Context, p: RecoverParameters) -> Work:
    """Start a VM from one of its copies on this node. All other copies stay."""
    manager, takeovers, who = ctx.service(GuestManager), ctx.service(Takeovers), ctx.identity.name
    copy = await copy_to_take_over(ctx, p.vmid, id=p.copy_id, start=p.start)
    await takeovers.permit(p.vmid, copy, confirmed=p.source_is_off)

    async def work(log: TaskLog) -> None:
        await takeovers.use(p.vmid, copy, confirmed=p.source_is_off, who=who, log=log)
        if p.start and not manager.registry.config(p.vmid).template:
            await power.start(manager, p.vmid, who, log)

    return Work("takeover", str(p.vmid), work)


async def copy_to_take_over(
    ctx: Context, vmid: int, *, id: str = "", job: str = "", start: bool = False
) -> KeptCopy:
    """Returns a copy on this node (see ``Takeovers.find``), if the caller may switch the VM to it.

    Raises ``KvorumError``.
    """
    request = Request(Kind.TAKE_OVER, vmid, start=start)
    check_rights(ctx, request)
    ctx.service(GuestManager).gate.check_quorum()
    copy = await ctx.service(Takeovers).find(vmid, id, job)
    rights.require(ctx, vmid, copy, "VM.Replicate")
    if id:  # a chosen copy may have to be copied to new volumes
        check_rights(ctx, replace(request, storages=copy.storages))
    return copy
