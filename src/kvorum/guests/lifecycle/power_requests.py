"""Turns an API call that stops or shuts down a guest of either type into a task."""

from __future__ import annotations

import dataclasses

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.api.tasks import TaskRunner, may_access_task
from kvorum.core.errors import PermissionDenied
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Operation


def end(ctx: Context, operation: Operation, *, overrule_shutdown: bool = False) -> Work:
    """Returns the task of a stop or a shutdown. ``overrule_shutdown`` first cancels running shutdowns.

    Raises ``PermissionDenied`` if anybody but root on this node wants to end a guest without quorum.
    """
    manager, vmid = ctx.service(GuestManager), operation.vmid
    type = manager.type_of(vmid)
    if operation.without_quorum and not ctx.identity.is_local_root:
        raise PermissionDenied(
            f"only root on node '{ctx.store.node}' can stop a {type.noun} without quorum; run there: "
            f"'{type.command} {operation.kind.name.lower()} {vmid} --without-quorum 1'"
        )
    work = power.submit(manager, operation)

    async def overrule_first(log: TaskLog) -> None:
        tasks = ctx.service(TaskRunner)
        for upid in [record.upid for record in tasks.running()]:
            is_shutdown = upid.type in (f"{type.tasks}shutdown", f"{type.tasks}reboot")
            if (
                is_shutdown
                and upid.id == str(vmid)
                and may_access_task(ctx, ctx.store.node, upid, "Sys.Modify")
            ):
                log.line(f"cancelling task {upid}")
                await tasks.stop(str(upid), ctx.identity.name)
        await work.run(log)

    return dataclasses.replace(work, run=overrule_first) if overrule_shutdown else work
