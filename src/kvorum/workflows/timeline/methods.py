"""The API methods that list a guest's earlier states, and go back to one."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    Privilege,
    StorageName,
    Vmid,
    Work,
    method,
)
from kvorum.workflows.timeline import going_back, reader
from kvorum.workflows.timeline.model import DeletedGuests, Timeline
from kvorum.workflows.timeline.plan import Plan, Wishes

_GO_BACK = "/kvorum/guests/{vmid}/go-back"


class TimelineParameters(Parameters):
    vmid: Vmid = Field(description="The guest's id. The guest may have been deleted.")
    backups: Boolean = Field(True, description="Ask the storages for backups, which can take seconds.")


class PlanParameters(Parameters):
    vmid: Vmid = Field(description="The guest's id. The guest may have been deleted.")
    state: str = Field(description="The id of an entry in the guest's timeline, or a backup's volume id.")
    place: str | None = Field(None, description="Read the state on this node or storage.")
    storage: StorageName | None = Field(None, description="The storage for the disks of a backup.")
    keep: Boolean | None = Field(None, description="Keep the present state for a day. Default: if possible.")
    start: Boolean | None = Field(
        None, description="Start the guest afterwards. Default: if it runs, or if its node is lost."
    )
    source_is_off: Boolean = Field(
        False, alias="source-is-off", description="Confirm that the nodes in 'confirm_off' are switched off."
    )

    def wishes(self) -> Wishes:
        """Returns what the caller asks for."""
        return Wishes(self.state, self.place, self.storage, self.keep, self.start, self.source_is_off)


class GoBackParameters(PlanParameters):
    digest: str | None = Field(
        None, description="The digest of the plan that you accept. It is needed if the plan loses anything."
    )


@method(
    "GET",
    "/kvorum/guests/{vmid}/timeline",
    permission=Privilege("/vms/{vmid}", "VM.Audit"),
    protected=True,
    commands=tuple(Command(f"{program} timeline", "vmid", output="timeline") for program in ("qm", "pct")),
)
async def timeline(ctx: Context, p: TimelineParameters) -> Timeline:
    """List a guest's snapshots, replicas and backups, the newest first."""
    return await reader.read(ctx, p.vmid, with_backups=p.backups)


@method("GET", "/kvorum/cluster/deleted-guests", permission=LoggedIn(), protected=True)
async def deleted_guests(ctx: Context, p: NoParameters) -> DeletedGuests:
    """List the guests of which only backups are left, each with its newest backup and their number.
    You see the backups that you may see on their storages.
    """
    return await reader.deleted_guests(ctx)


@method("GET", _GO_BACK, permission=Privilege("/vms/{vmid}", "VM.Audit"), protected=True)
async def plan(ctx: Context, p: PlanParameters) -> Plan:
    """Get the plan for going back to an earlier state: what is kept, what is lost, and what else happens."""
    return await going_back.checked_plan(ctx, p.vmid, p.wishes())


@method("POST", _GO_BACK, permission=Privilege("/vms/{vmid}", "VM.Audit"), protected=True, task=True)
async def go_back(ctx: Context, p: GoBackParameters) -> Work:
    """Go back to an earlier state as the plan says, unless the plan has changed.
    This also needs the privileges of the plan's operation: a rollback, 'pvesr recover' or a restore.
    """
    return await going_back.work(ctx, p.vmid, p.wishes(), p.digest)
