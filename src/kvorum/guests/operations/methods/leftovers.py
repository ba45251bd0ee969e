"""API methods that find volumes without a guest, and clean up after interrupted operations."""

from __future__ import annotations

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    Parameters,
    Privilege,
    RootOnly,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.storage import Storages


class LeftoversParameters(Parameters):
    node: NodeName


class CleanupParameters(LeftoversParameters):
    orphans: Boolean = Field(
        False,
        description="Also remove the local volumes that Kvorum has made for VMs that no longer exist. "
        "'qm disk leftovers' lists them.",
    )
    last_state: Vmid | None = Field(
        None, alias="last-state",
        description=(
            "Only remove the snapshots and volumes that preserve this VM's disks as they were before its "
            "failover."
        ),
    )  # fmt: skip
    force: Boolean = Field(False, description="Remove the kept replica even if it may be all that is left.")


@method("GET", "/kvorum/nodes/{node}/leftovers", permission=Privilege("/", "Sys.Audit"), where=Where.NODE,
        protected=True, commands=(Command("qm disk leftovers"), Command("pct leftovers")))  # fmt: skip
async def leftovers(ctx: Context, p: LeftoversParameters) -> list[dict[str, object]]:
    """List the volumes, files and locks that interrupted operations or former guests left on this node."""
    from kvorum.guests.operations.leftovers import Leftovers

    return [msgspec.to_builtins(leftover) for leftover in await ctx.service(Leftovers).find()]


@method("POST", "/kvorum/nodes/{node}/leftovers", permission=RootOnly(), where=Where.NODE, protected=True,
        task=True, commands=(Command("qm disk cleanup"), Command("pct cleanup")))  # fmt: skip
async def cleanup(ctx: Context, p: CleanupParameters) -> Work:
    """Remove what interrupted operations left on a node, without waiting for the automatic clean-up."""
    from kvorum.guests.operations.leftovers import Leftovers

    service = ctx.service(Leftovers)
    ctx.service(GuestManager).gate.check_quorum()

    async def run(log: TaskLog) -> None:
        if p.last_state is not None:
            await service.forget(p.last_state, log, insist=p.force)
        else:
            await service.clean(log, orphans=p.orphans)

    return Work("qmcleanup", "", run)


class RescanParameters(Parameters):
    node: NodeName
    vmid: Vmid | None = Field(
        None, description="Only correct the configuration of this VM. Default: all VMs of the node."
    )
    dryrun: Boolean = Field(
        False, description="Change nothing; only write the corrections to the task's log."
    )


@method("POST", "/kvorum/nodes/{node}/rescan", permission=RootOnly(), where=Where.NODE, protected=True,
        task=True,
        commands=(Command("qm disk rescan", aliases=("qm rescan",)), Command("pct rescan")))  # fmt: skip
async def rescan(ctx: Context, p: RescanParameters) -> Work:
    """Correct the configurations of a node's guests to match the volumes on the storages.

    Wrong disk sizes are corrected. If a VM owns a volume that is missing from its configuration, the volume
    is added as an unused disk, unless it looks like a container's. A container's missing volume is
    only named. If a guest is locked or busy, the task fails after the others.
    """
    from kvorum.guests.operations.disk_move.rescan import Rescan

    manager, who = ctx.service(GuestManager), ctx.identity.name
    manager.gate.check_quorum()
    vmids = manager.registry.vmids()
    if p.vmid is not None and p.vmid not in vmids:
        raise GuestError(f"{manager.label(p.vmid)} is not on node '{ctx.store.node}'")
    scanner = Rescan(manager, ctx.service(Storages))

    async def run(log: TaskLog) -> None:
        if p.dryrun:
            log.line("NOTE: running in dry-run mode, won't write changes out!")
        await scanner.run([p.vmid] if p.vmid is not None else vmids, log, who, dry_run=p.dryrun)

    return Work("qmrescan", str(p.vmid or ""), run)
