"""Lists, takes and deletes snapshots, and rolls a guest back to a snapshot."""

from __future__ import annotations

from pydantic import Field

from kvorum.guests.config import reading
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.parameters import VmPath
from kvorum.guests.registry import Registry
from kvorum.guests.rights import Request, check_rights
from kvorum.guests.snapshots import tree
from kvorum.guests.snapshots.snapshots import Snapshots
from kvorum.guests.vm.methods.configuration import shown_settings
from kvorum.interface import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    Privilege,
    TaskLog,
    Where,
    Work,
    method,
)

_BASE = "/nodes/{node}/qemu/{vmid}/snapshot"
_SNAPSHOT = f"{_BASE}/{{snapname}}"
_VM = "/vms/{vmid}"
_NOTES_BYTES = 8 << 10


class SnapshotPath(VmPath):
    snapname: str = Field(max_length=40, description="The snapshot's name, which is unique within the VM.")


class TakeParameters(SnapshotPath):
    description: str | None = Field(
        None,
        max_length=_NOTES_BYTES,
        description="Notes about the snapshot, which the list of snapshots shows.",
    )
    vmstate: Boolean = Field(False, description="Also save the memory of a running VM.")


class RollbackParameters(SnapshotPath):
    start: Boolean = Field(
        False,
        description=(
            "Start the VM after the rollback. If the snapshot includes the memory and all drives, the VM "
            "runs afterwards in any case."
        ),
    )


class DeleteParameters(SnapshotPath):
    force: Boolean = Field(
        False,
        description="Remove the snapshot from the configuration even if a disk's snapshot can't be deleted.",
    )


class DescribeParameters(SnapshotPath):
    description: str | None = Field(
        None,
        max_length=_NOTES_BYTES,
        description="Notes about the snapshot, which the list of snapshots shows.",
    )


@method("GET", _BASE, permission=Privilege(_VM, "VM.Audit"), where=Where.NODE, protected=True,
        commands=(Command("qm listsnapshot", "vmid"),))  # fmt: skip
async def listed(ctx: Context, p: VmPath) -> list[tree.Row]:
    """List a VM's snapshots, oldest first. The last entry, ``current``, is the VM's present state."""
    manager = ctx.service(GuestManager)
    file = manager.registry.file(p.vmid)
    return tree.rows(manager.registry.vm_config(p.vmid), file.digest, manager.qemu(p.vmid) is not None)


@method("POST", _BASE, permission=Privilege(_VM, "VM.Snapshot"), where=Where.NODE, protected=True, task=True,
        commands=(Command("qm snapshot", "vmid", "snapname"),))  # fmt: skip
async def take(ctx: Context, p: TakeParameters) -> Work:
    """Take a snapshot of a VM's settings and disks, and with ``vmstate`` also of its memory."""
    snapshots, who = ctx.service(Snapshots), ctx.identity.name
    snapshots.check_taking(p.vmid, p.snapname)

    async def run(log: TaskLog) -> None:
        await snapshots.take(
            p.vmid, p.snapname, description=p.description or "", with_memory=p.vmstate, who=who, log=log
        )

    return Work("qmsnapshot", str(p.vmid), run)


@method("GET", _SNAPSHOT, permission=LoggedIn())
async def directory(ctx: Context, p: SnapshotPath) -> list[dict[str, str]]:
    """List the subpaths of a snapshot."""
    return [{"cmd": name} for name in ("config", "rollback")]


@method("DELETE", _SNAPSHOT, permission=Privilege(_VM, "VM.Snapshot"), where=Where.NODE, protected=True,
        task=True, commands=(Command("qm delsnapshot", "vmid", "snapname"),))  # fmt: skip
async def delete(ctx: Context, p: DeleteParameters) -> Work:
    """Delete a snapshot of a VM, with its saved disk states and memory."""
    snapshots, who = ctx.service(Snapshots), ctx.identity.name
    snapshots.check_deleting(p.vmid, p.snapname)

    async def run(log: TaskLog) -> None:
        await snapshots.delete(p.vmid, p.snapname, force=p.force, who=who, log=log)

    return Work("qmdelsnapshot", str(p.vmid), run)


@method("POST", f"{_SNAPSHOT}/rollback", where=Where.NODE, protected=True, task=True,
        permission=Privilege(_VM, "VM.Snapshot", "VM.Snapshot.Rollback", any_of=True),
        commands=(Command("qm rollback", "vmid", "snapname"),))  # fmt: skip
async def rollback(ctx: Context, p: RollbackParameters) -> Work:
    """Restore a VM's disks and settings from a snapshot.

    A running VM is stopped first. Disks that were added after the snapshot become unused disks.
    """
    snapshots, who = ctx.service(Snapshots), ctx.identity.name
    manager = ctx.service(GuestManager)
    config, snapshot = await snapshots.check_rollback(p.vmid, p.snapname)
    check_rights(ctx, Request(Kind.ROLLBACK, p.vmid, config, inherited=snapshot.settings))
    starts = snapshot.resumes_guest and manager.qemu(p.vmid) is None
    manager.gate.ask_participants(
        Operation(Kind.ROLLBACK, p.vmid, Origin.USER, starts_from=p.snapname if starts else "")
    )

    async def run(log: TaskLog) -> None:
        await snapshots.roll_back(p.vmid, p.snapname, who=who, log=log)
        if p.start and not snapshot.resumes_guest:
            await power.start(manager, p.vmid, who, log)

    return Work("qmrollback", str(p.vmid), run)


@method("GET", f"{_SNAPSHOT}/config", where=Where.NODE,
        permission=Privilege(_VM, "VM.Snapshot", "VM.Snapshot.Rollback", "VM.Audit",
                             any_of=True))  # fmt: skip
async def read(ctx: Context, p: SnapshotPath) -> dict[str, object]:
    """Get the settings and the notes that are saved in a snapshot."""
    config = Registry(ctx.store).vm_config(p.vmid)
    snapshot = tree.snapshot(config, p.snapname)
    return shown_settings(
        reading.read(config.schema, config.document, snapshot.name).settings, snapshot.description
    )


@method(
    "PUT", f"{_SNAPSHOT}/config", permission=Privilege(_VM, "VM.Snapshot"), where=Where.NODE, protected=True
)
async def describe(ctx: Context, p: DescribeParameters) -> None:
    """Replace the notes of a snapshot. Without ``description``, nothing changes."""
    if p.description is not None:
        who = ctx.identity.name
        await ctx.service(Snapshots).describe(p.vmid, p.snapname, p.description, who=who)
