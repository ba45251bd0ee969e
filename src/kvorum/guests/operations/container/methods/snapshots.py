"""API methods that list, take and delete a container's snapshots, and roll it back."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, LoggedIn, Privilege, Where, Work, method
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import reading
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.parameters import ContainerPath
from kvorum.guests.operations.secret_settings import View
from kvorum.guests.operations.snapshots import requests
from kvorum.guests.operations.snapshots.snapshots import Snapshots

_BASE = "/nodes/{node}/lxc/{vmid}/snapshot"
_SNAPSHOT = f"{_BASE}/{{snapname}}"
_GUEST = "/vms/{vmid}"


class SnapshotPath(ContainerPath):
    snapname: str = Field(max_length=40, description="The snapshot's name, which is unique in the container.")


class NotesParameters(SnapshotPath):
    description: str | None = Field(
        None, max_length=requests.NOTES_BYTES, description="Notes, which the list of snapshots shows."
    )


class RollbackParameters(SnapshotPath):
    start: Boolean = Field(False, description="Start the container after the rollback.")


class DeleteParameters(SnapshotPath):
    force: Boolean = Field(
        False, description="Remove the snapshot from the configuration even if a volume's can't be deleted."
    )


@method("GET", _BASE, permission=Privilege(_GUEST, "VM.Audit"), where=Where.NODE, protected=True,
        commands=(Command("pct listsnapshot", "vmid"),))  # fmt: skip
async def listed(ctx: Context, p: ContainerPath) -> list[tree.Row]:
    """List a container's snapshots, oldest first. The last entry, ``current``, is its present state."""
    Registry(ctx.store).container_config(p.vmid)
    return requests.rows(ctx, p.vmid)


@method("POST", _BASE, permission=Privilege(_GUEST, "VM.Snapshot"), where=Where.NODE, protected=True,
        task=True, commands=(Command("pct snapshot", "vmid", "snapname"),))  # fmt: skip
async def take(ctx: Context, p: NotesParameters) -> Work:
    """Take a snapshot of a container's settings and volumes. Bind mounts are not part of it."""
    Registry(ctx.store).container_config(p.vmid)
    return requests.take(ctx, p.vmid, p.snapname, p.description or "")


@method("GET", _SNAPSHOT, permission=LoggedIn())
async def directory(ctx: Context, p: SnapshotPath) -> list[dict[str, str]]:
    """List the subpaths of a snapshot."""
    return [{"cmd": name} for name in ("config", "rollback")]


@method("DELETE", _SNAPSHOT, permission=Privilege(_GUEST, "VM.Snapshot"), where=Where.NODE, protected=True,
        task=True, commands=(Command("pct delsnapshot", "vmid", "snapname"),))  # fmt: skip
async def delete(ctx: Context, p: DeleteParameters) -> Work:
    """Delete a snapshot of a container."""
    Registry(ctx.store).container_config(p.vmid)
    return requests.delete(ctx, p.vmid, p.snapname, force=p.force)


@method("POST", f"{_SNAPSHOT}/rollback", where=Where.NODE, protected=True, task=True,
        permission=Privilege(_GUEST, "VM.Snapshot", "VM.Snapshot.Rollback", any_of=True),
        commands=(Command("pct rollback", "vmid", "snapname"),))  # fmt: skip
async def rollback(ctx: Context, p: RollbackParameters) -> Work:
    """Restore a container's volumes and settings from a snapshot.

    A running container is stopped first. Volumes that were added after the snapshot become unused.
    """
    Registry(ctx.store).container_config(p.vmid)
    return await requests.roll_back(ctx, p.vmid, p.snapname, start=p.start)


@method("GET", f"{_SNAPSHOT}/config", where=Where.NODE,
        permission=Privilege(_GUEST, "VM.Snapshot", "VM.Snapshot.Rollback", "VM.Audit",
                             any_of=True))  # fmt: skip
async def read(ctx: Context, p: SnapshotPath) -> dict[str, object]:
    """Get the settings and the notes that are saved in a snapshot."""
    config = Registry(ctx.store).container_config(p.vmid)
    snapshot = tree.snapshot(config, p.snapname)
    view = View.of(ctx, config)
    settings = view.settings(reading.read(config.schema, config.document, snapshot.name).settings)
    shown: dict[str, object] = {key: config.schema.shown(key, value) for key, value in settings.items()}
    if raw := config.document.raw_lines(snapshot.name):
        shown["lxc"] = view.raw(raw)
    return shown | ({"description": snapshot.description} if snapshot.description else {})


@method("PUT", f"{_SNAPSHOT}/config", permission=Privilege(_GUEST, "VM.Snapshot"), where=Where.NODE,
        protected=True)  # fmt: skip
async def describe(ctx: Context, p: NotesParameters) -> None:
    """Replace the notes of a snapshot. Without ``description``, nothing changes."""
    if p.description is not None:
        await ctx.service(Snapshots).describe(p.vmid, p.snapname, p.description, who=ctx.identity.name)
