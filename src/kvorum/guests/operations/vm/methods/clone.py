"""Clones guests, converts them to templates, and tells whether a guest supports clones and snapshots."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    Privilege,
    StorageName,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.vm_config import options
from kvorum.guests.operations.clone import requests
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.clone.template import Templates
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.parameters import VmPath
from kvorum.guests.operations.rights import MAY_CLONE
from kvorum.guests.operations.volumes.preconditions import check_volumes, unless_slow
from kvorum.guests.qemu.process import is_older_than
from kvorum.storage import Storages

_BASE = "/nodes/{node}/qemu/{vmid}"


class CloneParameters(VmPath):
    newid: Vmid = Field(description="The VMID that the clone gets. No other guest may have it.")
    name: str | None = Field(
        None, description="The clone's name. Default: the original's name after 'Copy-of-VM-'."
    )
    description: str | None = Field(
        None, max_length=8 << 10, description="Notes about the clone. Default: the original's notes."
    )
    pool: str | None = Field(None, description="An existing pool that the clone becomes a member of.")
    snapname: str | None = Field(
        None, max_length=40, description="Clone this snapshot instead of the VM's current state."
    )
    storage: StorageName | None = Field(
        None,
        description=(
            "The storage for the disks of a full clone. Default: the storages of the original's disks."
        ),
    )
    format: Literal["raw", "qcow2", "vmdk"] | None = Field(
        None, description="The format of the disks of a full clone."
    )
    full: Boolean | None = Field(
        None,
        description=(
            "Copy all disks (1), or create a linked clone (0). Default: a linked clone of a template, and a "
            "full clone of any other VM."
        ),
    )
    target: NodeName | None = Field(
        None, description="The node for the clone. Another node requires the clone's disks on shared storage."
    )
    bwlimit: int | None = Field(
        None,
        ge=0,
        description=(
            "The speed limit for the copy, in KiB/s, instead of the configured one. 0: no limit. Only "
            "privileged users can exceed the configured limit."
        ),
    )


class TemplateParameters(VmPath):
    disk: str | None = Field(
        None,
        pattern=r"^((ide|sata|scsi|virtio)\d+|efidisk0|tpmstate0)$",
        description="Make only this disk, such as scsi0, a base image for linked clones. Default: all disks.",
    )


class FeatureParameters(VmPath):
    feature: Literal["snapshot", "clone", "copy"] = Field(
        description=(
            "What to ask about: taking a snapshot ('snapshot'), a linked clone ('clone') or a full clone "
            "('copy')."
        )
    )
    snapname: str | None = Field(
        None,
        max_length=40,
        description=(
            "Ask about a clone of this snapshot instead of the VM's current state. Ignored for the feature "
            "'snapshot'."
        ),
    )


@method("POST", f"{_BASE}/clone", permission=MAY_CLONE, where=Where.NODE, protected=True, task=True,
        commands=(Command("qm clone", "vmid", "newid"),))  # fmt: skip
async def clone(ctx: Context, p: CloneParameters) -> Work:
    """Create a new VM as a full or linked clone of a VM or a template.

    The clone's network cards get new MAC addresses.
    """
    if p.name is not None:
        try:
            options.SCHEMA.check("name", p.name)
        except ValueError as error:
            raise ParameterError({"name": str(error)}) from None
    clone_options = CloneOptions(
        vmid=p.vmid,
        newid=p.newid,
        name=p.name or "",
        description=p.description or "",
        full=p.full,
        snapshot=p.snapname or "",
        node=p.target or "",
        storage=p.storage or "",
        format=p.format or "",
        pool=p.pool or "",
        mac_prefix=mac_prefix(ctx),
    )
    return await requests.clone(ctx, clone_options, p.bwlimit)


@method("POST", f"{_BASE}/template", permission=Privilege("/vms/{vmid}", "VM.Allocate"), where=Where.NODE,
        protected=True, task=True, commands=(Command("qm template", "vmid"),))  # fmt: skip
async def template(ctx: Context, p: TemplateParameters) -> Work:
    """Convert a VM to a template, which can be cloned but no longer started.

    The VM must be stopped and have no snapshots. A disk that is a linked clone is first copied, which needs
    Datastore.AllocateSpace on its storage.
    """
    templates, who = ctx.service(Templates), ctx.identity.name
    config = templates.check(p.vmid, p.disk or "")
    for copy in templates.copies(config, p.disk or "").values():
        ctx.require(f"/storage/{copy.storage}", "Datastore.AllocateSpace")
    await check_volumes(ctx.service(Storages), own_volumes(config))
    async with unless_slow():
        await templates.check_storages(config, p.disk or "")

    async def run(log: TaskLog) -> None:
        await templates.make(p.vmid, p.disk or "", who=who, log=log)

    return Work("qmtemplate", str(p.vmid), run)


@method("GET", f"{_BASE}/feature", permission=Privilege("/vms/{vmid}", "VM.Audit"), where=Where.NODE,
        protected=True)  # fmt: skip
async def feature(ctx: Context, p: FeatureParameters) -> requests.Feature:
    """Tell whether a VM allows a snapshot, a linked clone or a full clone.

    The answer also lists the nodes that can reach the VM's volumes. For a snapshot, 'kvorum-convert' lists
    the disks that need another format first. 'kvorum-no-memory' says that the VM's QEMU is older than 9,
    and can't save the memory.
    """
    manager = ctx.service(GuestManager)
    answer = requests.feature(ctx, manager.registry.vm_config(p.vmid), p.feature, p.snapname or "")
    guest = manager.qemu(p.vmid)
    if p.feature == "snapshot" and guest is not None and is_older_than(guest.version, 9):
        answer["kvorum-no-memory"] = True
    return answer
