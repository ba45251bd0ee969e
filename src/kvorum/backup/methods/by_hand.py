"""The API method that says where a backup by hand goes."""

from __future__ import annotations

from collections.abc import Collection

from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, Parameters, StorageName, method
from kvorum.backup.jobs import backup_jobs, by_hand, coverage
from kvorum.backup.jobs.by_hand import BackupPlan
from kvorum.backup.methods.vzdump import merged_options
from kvorum.core.errors import ParameterError
from kvorum.guests.model.registry import owners
from kvorum.guests.operations.parameters import VmidList
from kvorum.storage import Storages, statistics


class PlanParameters(Parameters):
    vms: VmidList = Field(description="The VMIDs of the guests, separated by commas.")
    storage: StorageName | None = Field(
        None, description="The first place. Default: the storage of the guests' jobs, or else a shared one."
    )


@method("GET", "/kvorum/cluster/backup-plan", permission=LoggedIn(), protected=True)
async def backup_plan(ctx: Context, p: PlanParameters) -> BackupPlan:
    """Get the calls of vzdump that back guests up now, to all places of their jobs that you may write to.
    This needs VM.Backup on each guest. Nothing is changed.
    """
    for vmid in p.vms:
        ctx.require(f"/vms/{vmid}", "VM.Backup")
    guests = await _guests(ctx, sorted({*p.vms}))
    storages = _storages(ctx, {guest.node for guest in guests})
    return by_hand.plan(
        guests, storages, p.storage or "", lambda id: ctx.allowed(f"/storage/{id}", "Datastore.AllocateSpace")
    )


async def _guests(ctx: Context, vmids: Collection[int]) -> list[by_hand.Guest]:
    owner_of, users = owners(ctx.store.guests()), ctx.store.read("user.cfg")
    if missing := [vmid for vmid in vmids if vmid not in owner_of]:
        raise ParameterError({"vms": f"there is no guest {missing[0]}"})
    usual = {"storage": str((await merged_options(ctx, {}))["storage"])}
    jobs = [
        (usual | dict(job.options), coverage.actually_backed_up([job], owner_of, users.text if users else ""))
        for job in backup_jobs(ctx.store).values()
        if "dumpdir" not in job.options
    ]
    return [
        by_hand.Guest(vmid, owner_of[vmid], [settings for settings, covered in jobs if vmid in covered])
        for vmid in vmids
    ]


def _storages(ctx: Context, nodes: Collection[str]) -> list[by_hand.Storage]:
    records = statistics.read_records(ctx.store)
    silent = {each.storage for node in nodes for each in records.get(node, ()) if not each.available}
    return [
        by_hand.Storage(entry.id, entry.shared, entry.id not in silent)
        for entry in ctx.service(Storages).config().entries
        if "backup" in entry.content and all(map(entry.available_on, nodes))
    ]
