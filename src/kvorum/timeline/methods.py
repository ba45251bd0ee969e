"""The API methods that list a guest's earlier states."""

from __future__ import annotations

from pydantic import Field

from kvorum.interface import (
    Boolean,
    Command,
    Context,
    NodeOnly,
    OnBehalf,
    Parameters,
    Privilege,
    StorageName,
    Vmid,
    Where,
    method,
)
from kvorum.storage.model import Volume
from kvorum.timeline import reader
from kvorum.timeline.model import Timeline


class TimelineParameters(Parameters):
    vmid: Vmid = Field(description="The guest's id. The guest may have been deleted.")
    backups: Boolean = Field(True, description="Ask the storages for backups, which can take seconds.")


class BackupsParameters(OnBehalf):
    vmid: Vmid
    storage: StorageName


@method(
    "GET",
    "/kvorum/guests/{vmid}/timeline",
    permission=Privilege("/vms/{vmid}", "VM.Audit"),
    protected=True,
    commands=tuple(Command(f"{program} timeline", "vmid", output="timeline") for program in ("qm", "pct")),
)
async def timeline(ctx: Context, p: TimelineParameters) -> Timeline:
    """List a guest's snapshots, restore points, last states and backups, the newest first."""
    return await reader.read(ctx, p.vmid, with_backups=p.backups)


@method("GET", reader.NODE_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def backups(ctx: Context, p: BackupsParameters) -> list[Volume]:
    """List the backups of a guest that a user may see on one storage."""
    return await reader.backups_here(p.context(ctx), p.vmid, p.storage)
