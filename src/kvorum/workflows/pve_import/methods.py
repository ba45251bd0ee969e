"""Implements ``pvenode move-in``, on the node that gets the request, and ``pct convert``."""

from __future__ import annotations

import asyncio
from pathlib import Path

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NoParameters,
    Parameters,
    RootOnly,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.next_start import with_instance_id
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.parameters import ContainerPath
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.network.sdn import changes
from kvorum.network.sdn.host import Host
from kvorum.storage import Storages
from kvorum.store import Edit, edit_files
from kvorum.store.cluster_files import ClusterFiles
from kvorum.workflows.pve_import import adoption, archive, hold, networks, snippets
from kvorum.workflows.pve_import.archive import Archive
from kvorum.workflows.pve_import.before_move import Saved
from kvorum.workflows.pve_import.plan import Move, Part
from kvorum.workflows.pve_import.subvolumes import Conversion

_PATH = "/kvorum/move-in"
_OWN = "."
_NEXT = (
    "The guests are on hold: they can't start, and their volumes don't change.",
    "'pvenode problems' names the VMs that lack something. Make sure that the old server no longer runs "
    "them, then run 'pvenode move-in confirm'.",
)


class Source(Parameters):
    archive: str = Field(
        pattern=r"^/[^\x00]*$",
        description="The path of the archive that before_move.py has made, on this node.",
    )
    old: str = Field(
        _OWN,
        alias="from",
        description="The old node whose guests move in. '.' is the node that made the archive.",
    )


class Start(Source):
    yes: Boolean = Field(
        False,
        description="Carry out the plan without asking.",
        json_schema_extra={
            "confirm": {
                "method": f"POST {_PATH}/plan",
                "given": ["archive", "from"],
                "show": "{value}",
                "ask": "Carry out this plan (yes/no)? ",
                "accepted": "1",
            }
        },
    )


class Confirm(Parameters):
    yes: Boolean = Field(
        False,
        description="Confirm that the old server no longer runs the guests, and will not start them again.",
        json_schema_extra={
            "confirm": {
                "method": f"GET {_PATH}/confirm",
                "given": [],
                "show": "{value}\nA guest that runs on both servers destroys its disks.",
                "ask": "Is the old server off for good, or does it no longer have these guests (yes/no)? ",
                "accepted": "1",
            }
        },
    )


class Convert(ContainerPath):
    disk: str | None = Field(
        None, pattern=r"^(rootfs|mp\d+)$", description="The mount point to copy. By default, all subvolumes."
    )
    storage: StorageName | None = Field(
        None, description="The storage for the new volumes. By default, that of each subvolume."
    )
    size: float | None = Field(
        None,
        gt=0,
        le=1 << 20,
        description="The size of each new volume in GiB. By default, the old size, or what the files need.",
    )


def _start(
    ctx: Context, edit: Edit, content: Archive, hosts: dict[str, Host], p: Source
) -> tuple[Move, dict[str, Saved]]:
    old, present = content.node if p.old == _OWN else p.old, ctx.service(Storages).config()
    move = adoption.start(edit, content, old, present, ctx.service(ClusterFiles), hosts)
    wanted = snippets.wanted(move, present)
    if wanted:
        move.plan.add(Part.ADOPTED, "snippets, unless they exist", *wanted)
    return move, wanted


async def _read(ctx: Context, p: Source) -> tuple[Archive, dict[str, Host]]:
    content = await asyncio.to_thread(archive.read, Path(p.archive))
    return content, await changes.survey(ctx) if networks.has_vnets(content) else {}


@method("POST", f"{_PATH}/plan", permission=RootOnly(), protected=True,
        commands=(Command("pvenode move-in plan", "archive", output="text"),))  # fmt: skip
async def plan(ctx: Context, p: Source) -> str:
    """Show what a move from Proxmox VE would adopt from an archive, and what it would leave out.
    Nothing is changed.
    """
    move, _ = _start(ctx, Edit(ctx.store), *await _read(ctx, p), p)
    return "\n".join(adoption.summary(move))


@method("POST", _PATH, permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvenode move-in start", "archive"),))  # fmt: skip
async def start(ctx: Context, p: Start) -> Work:
    """Adopt the storages, guests, users and settings of a Proxmox VE server from its archive.
    The guests stay on hold, and no volume changes, until 'pvenode move-in confirm'. What the cluster already
    has is kept, so the call can be repeated.
    """
    content, hosts = await _read(ctx, p)
    _start(ctx, Edit(ctx.store), content, hosts, p)  # a refusal needs no task
    if not p.yes:
        raise ParameterError({"yes": "read the plan with 'pvenode move-in plan', then add --yes"})

    async def run(log: TaskLog) -> None:
        store = ctx.store
        move, wanted = await edit_files(
            store, lambda edit: _start(ctx, edit, content, hosts, p), who=ctx.identity.name
        )
        for line in adoption.summary(move):
            log.line(line)
        await snippets.restore(ctx.service(Storages), wanted, log)
        ctx.services.checks.run_soon(hold.CHECK)
        for line in _NEXT if store.read(hold.RECORD.format(node=store.node)) else ():
            log.line(line)

    return Work("movein", "", run)


@method("GET", f"{_PATH}/confirm", permission=RootOnly(), protected=True)
async def waiting(ctx: Context, p: NoParameters) -> str:
    """Show what the confirmation of this node's move from Proxmox VE would release and add."""
    return "\n".join(adoption.confirm(Edit(ctx.store)).render())


@method("POST", f"{_PATH}/confirm", permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvenode move-in confirm"),))  # fmt: skip
async def confirm(ctx: Context, p: Confirm) -> Work:
    """Confirm that the old server no longer runs the guests that have moved in.
    The guests can start from then on. Their backup jobs, replication jobs and HA's entries are added.
    """
    adoption.confirm(Edit(ctx.store))
    if not p.yes:
        raise ParameterError({"yes": "if the old server no longer runs the guests, add --yes"})

    async def run(log: TaskLog) -> None:
        await _keep_instance_ids(ctx, log)
        for line in (await edit_files(ctx.store, adoption.confirm, who=ctx.identity.name)).render():
            log.line(line)
        ctx.services.checks.run_soon(hold.CHECK)
        log.line("'pvenode startall' starts the guests that have 'onboot'.")

    return Work("moveinconfirm", "", run)


async def _keep_instance_ids(ctx: Context, log: TaskLog) -> None:
    """Read the ids from the cloud-init drives now, because a failover or a backup takes no such drive."""
    manager, file = ctx.service(GuestManager), ctx.store.read(hold.RECORD.format(node=ctx.store.node))
    move, registry = hold.decode(file) if file else None, manager.registry
    for vmid in sorted({*registry.vmids_of(GuestType.VM)} & (move.guests if move else set())):
        try:
            async with manager.gate.hold(Operation(Kind.CONFIGURE, vmid, Origin.USER, skiplock=True)):
                await with_instance_id(registry, ctx.service(Storages), registry.vm_config(vmid))
        except KvorumError as error:
            log.line(f"VM {vmid} gets its instance id for cloud-init at its first start: {error}")


@method("DELETE", _PATH, permission=RootOnly(), protected=True,
        commands=(Command("pvenode move-in cancel", output="text"),))  # fmt: skip
async def cancel(ctx: Context, p: NoParameters) -> str:
    """Give up a move from Proxmox VE that is not confirmed yet.
    The guests' configurations and their storages' entries are removed. No volume is changed.
    """
    files = ctx.service(ClusterFiles)
    await ctx.service(Unfinished).spare_frozen()
    lines = await edit_files(ctx.store, lambda edit: adoption.cancel(edit, files), who=ctx.identity.name)
    ctx.services.checks.run_soon(hold.CHECK)
    return "\n".join(lines)


@method("POST", "/kvorum/nodes/{node}/lxc/{vmid}/convert", permission=RootOnly(), where=Where.NODE,
        protected=True, task=True, commands=(Command("pct convert", "vmid"),))  # fmt: skip
async def convert(ctx: Context, p: Convert) -> Work:
    """Copy a container's subvolumes from Proxmox VE (subvol-…) into new volumes, so that it can start.
    Owners, ACLs and attributes are kept. The originals stay, with their snapshots.
    """
    conversion = Conversion(ctx, p.vmid, p.disk or "", p.storage or "", int((p.size or 0) * 1024) << 20)
    conversion.check()
    return Work("vzconvert", str(p.vmid), conversion.run)
