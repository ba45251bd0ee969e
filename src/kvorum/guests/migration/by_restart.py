"""Migrates a running container: shuts it down, migrates it like a stopped guest, and starts it again.

With a replica on the target, the data goes first. The container's QEMU outlives the shutdown, so that its
dirty bitmaps tell the last changes.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace

from kvorum.guests.container.runner import volumes_of
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.migration.options import MigrationOptions
from kvorum.guests.migration.restarts import Restarts
from kvorum.guests.migration.source import Migration, Services
from kvorum.guests.volumes.settling import run_to_completion
from kvorum.interface import TaskLog


async def migrate(services: Services, restarts: Restarts, options: MigrationOptions, log: TaskLog) -> None:
    """Raises ``KvorumError``. HA starts its own containers, and this function all others."""
    manager, copies, vmid, target = services.manager, services.copies, options.vmid, options.target
    shutdown = Operation(
        Kind.SHUTDOWN, vmid, options.origin, who=options.who, timeout=options.timeout_s, force=True
    )
    async with contextlib.AsyncExitStack() as stack:
        async with manager.gate.lead_up(options.operation):
            migration, start = Migration(services, replace(options, online=False), log), None
            await migration.check_before_shutdown()
            replica = await copies.renew(vmid, target, log) if migration.copies_disks else None
            await migration.check_before_shutdown()  # time has passed
            runs = manager.running(vmid) is not None  # somebody may have stopped it meanwhile
            if runs and options.origin is not Origin.HA:
                start = await stack.enter_async_context(restarts.afterwards(vmid, log))
            async with volumes_of(manager).lingering(vmid):
                if runs:
                    log.line(f"shutting CT {vmid} down")
                    await run_to_completion(manager.shutdown(shutdown, log.line))  # it can't be taken back
                replica = await copies.renew(vmid, target, log) if replica else None
        await migration.run_after_shutdown(replica, start)
