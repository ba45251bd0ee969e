"""The API method that lists the copies of removed guests."""

from __future__ import annotations

from typing import TypedDict

from kvorum.api.declaration import (
    Context,
    LoggedIn,
    NoParameters,
    method,
)
from kvorum.guests.model.registry import owners
from kvorum.replication.copies import last_state_ids
from kvorum.replication.records import primary
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.storage.rights import covers_earlier_vms


class RemovedRow(TypedDict):
    vmid: int


@method("GET", "/kvorum/orphaned-copies", permission=LoggedIn())
async def removed_vms(ctx: Context, p: NoParameters) -> list[RemovedRow]:
    """List the VMs that no longer exist, but still have replicas. Needs the privilege VM.Audit on /vms."""
    store = ctx.store
    recorded = {
        vmid for vmid in primary.vmids(store) if (each := primary.stored(store, vmid)) and each.copies
    }
    vmids = {*recorded, *FreshnessReader(store).copies(), *last_state_ids.read(store)}
    vmids -= owners(store.guests()).keys()
    return [{"vmid": vmid} for vmid in sorted(vmids) if covers_earlier_vms(ctx, vmid, "VM.Audit")]
