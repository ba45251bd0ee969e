"""The API method that returns the time of each guest's last good backup."""

from __future__ import annotations

import time
from typing import NotRequired, TypedDict

from kvorum.api.declaration import Context, LoggedIn, NoParameters, method
from kvorum.backup.jobs.watch import last_backups, overdue_now
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.guests.model.registry import owners
from kvorum.guests.model.status.labels import guest_names


class Row(TypedDict):
    """A guest's last good backup and last failure, in Unix seconds."""

    vmid: int
    node: str
    overdue: bool
    name: NotRequired[str]
    last: NotRequired[int]
    failed: NotRequired[int]


@method("GET", "/kvorum/cluster/backups", permission=LoggedIn())
async def backups(ctx: Context, p: NoParameters) -> list[Row]:
    """List each guest with the start time of its last good backup, and whether a new backup is overdue.

    If the guest's last backup has failed, 'failed' is the time of that failure.
    """
    states, overdue = last_backups(ctx.store), overdue_now(ctx.store, time.time())
    names = guest_names(ctx.store)
    rows = []
    for vmid, node in sorted(owners(ctx.store.guests()).items()):
        if is_test_vm(vmid) or not ctx.allowed(f"/vms/{vmid}", "VM.Audit"):
            continue
        row: Row = {"vmid": vmid, "node": node, "overdue": vmid in overdue}
        if names.get(vmid):
            row["name"] = names[vmid]
        if vmid in states and states[vmid].last_success:
            row["last"] = int(states[vmid].last_success)
        if vmid in states and states[vmid].last_failure:
            row["failed"] = int(states[vmid].last_failure)
        rows.append(row)
    return rows
