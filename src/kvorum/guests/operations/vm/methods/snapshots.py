"""Lists, takes and deletes snapshots, and rolls a guest back to a snapshot."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    Privilege,
    Where,
    Work,
    method,
)
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import reading
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.parameters import VmPath
from kvorum.guests.operations.secret_settings import View
from kvorum.guests.operations.snapshots import requests
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.vm.methods.reading import shown_settings

_BASE = "/nodes/{node}/qemu/{vmid}/snapshot"
_SNAPSHOT = f"{_BASE}/{{snapname}}"
_VM = "/vms/{vmid}"


class SnapshotPath(VmPath):
    snapname: str = Field(max_length=40, description="The snapshot's name, which is unique within the VM.")


class TakeParameters(SnapshotPath):
    description: str | None = Field(
        None,
        max_length=requests.NOTES_BYTES,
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
        max_length=requests.NOTES_BYTES,
        description="Notes about the snapshot, which the list of snapshots shows.",
    )


@method("GET", _BASE, permission=Privilege(_VM, "VM.Audit"), where=Where.NODE, protected=True,
        commands=(Command("qm listsnapshot", "vmid"),))  # fmt: skip
async def listed(ctx: Context, p: VmPath) -> list[tree.Row]:
    """List a VM's snapshots, oldest first. The last entry, ``current``, is the VM's present state."""
    return requests.rows(ctx, p.vmid)


@method("POST", _BASE, permission=Privilege(_VM, "VM.Snapshot"), where=Where.NODE, protected=True, task=True,
        commands=(Command("qm snapshot", "vmid", "snapname"),))  # fmt: skip
async def take(ctx: Context, p: TakeParameters) -> Work:
    """Take a snapshot of a VM's settings and disks, and with ``vmstate`` also of its memory."""
    return requests.take(ctx, p.vmid, p.snapname, p.description or "", with_memory=p.vmstate)


@method("GET", _SNAPSHOT, permission=LoggedIn())
async def directory(ctx: Context, p: SnapshotPath) -> list[dict[str, str]]:
    """List the subpaths of a snapshot."""
    return [{"cmd": name} for name in ("config", "rollback")]


@method("DELETE", _SNAPSHOT, permission=Privilege(_VM, "VM.Snapshot"), where=Where.NODE, protected=True,
        task=True, commands=(Command("qm delsnapshot", "vmid", "snapname"),))  # fmt: skip
async def delete(ctx: Context, p: DeleteParameters) -> Work:
    """Delete a snapshot of a VM, with its saved disk states and memory."""
    return requests.delete(ctx, p.vmid, p.snapname, force=p.force)


@method("POST", f"{_SNAPSHOT}/rollback", where=Where.NODE, protected=True, task=True,
        permission=Privilege(_VM, "VM.Snapshot", "VM.Snapshot.Rollback", any_of=True),
        commands=(Command("qm rollback", "vmid", "snapname"),))  # fmt: skip
async def rollback(ctx: Context, p: RollbackParameters) -> Work:
    """Restore a VM's disks and settings from a snapshot.

    A running VM is stopped first. Disks that were added after the snapshot become unused disks.
    """
    return await requests.roll_back(ctx, p.vmid, p.snapname, start=p.start)


@method("GET", f"{_SNAPSHOT}/config", where=Where.NODE,
        permission=Privilege(_VM, "VM.Snapshot", "VM.Snapshot.Rollback", "VM.Audit",
                             any_of=True))  # fmt: skip
async def read(ctx: Context, p: SnapshotPath) -> dict[str, object]:
    """Get the settings and the notes that are saved in a snapshot."""
    config = Registry(ctx.store).vm_config(p.vmid)
    snapshot = tree.snapshot(config, p.snapname)
    settings = reading.read(config.schema, config.document, snapshot.name).settings
    return shown_settings(View.of(ctx, config).settings(settings), snapshot.description)


@method(
    "PUT", f"{_SNAPSHOT}/config", permission=Privilege(_VM, "VM.Snapshot"), where=Where.NODE, protected=True
)
async def describe(ctx: Context, p: DescribeParameters) -> None:
    """Replace the notes of a snapshot. Without ``description``, nothing changes."""
    if p.description is not None:
        who = ctx.identity.name
        await ctx.service(Snapshots).describe(p.vmid, p.snapname, p.description, who=who)
