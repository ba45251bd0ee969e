"""Migrates a running container: shuts it down, migrates it like a stopped guest, and starts it again.

With a replica on the target, the data goes first, and only the last changes follow the shutdown.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from kvorum.api.declaration import TaskLog
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.source import Migration, Services
from kvorum.guests.operations.restarts import Restarts
from kvorum.guests.operations.volumes.settling import run_to_completion


async def migrate(services: Services, restarts: Restarts, options: MigrationOptions, log: TaskLog) -> None:
    """Raises ``KvorumError``. HA starts its own containers, and this function all others."""
    manager, copies, vmid, target = services.manager, services.copies, options.vmid, options.target
    shutdown = Operation(
        Kind.SHUTDOWN, vmid, options.origin, who=options.who, timeout=options.timeout_s, force=True,
        keeps_writes=True,
    )  # fmt: skip
    async with contextlib.AsyncExitStack() as stack:
        async with manager.gate.lead_up(options.operation):
            migration, start = Migration(services, replace(options, online=False), log), None
            await migration.check_before_shutdown()
            await services.peers.call(target, "POST", f"/kvorum/nodes/{target}/incoming/{vmid}/files", {})
            replica = await copies.renew(vmid, target, log) if migration.copies_disks else None
            await migration.check_before_shutdown()  # time has passed
            runs = manager.running(vmid) is not None  # somebody may have stopped it meanwhile
            if runs and options.origin is not Origin.HA:
                start = await stack.enter_async_context(restarts.afterwards(vmid, log))
            stopped_at = time.monotonic()
            if runs:
                log.line(f"shutting CT {vmid} down")
                await run_to_completion(manager.shutdown(shutdown, log.line))  # it can't be taken back
            replica = await copies.renew(vmid, target, log) if replica else None
        await migration.run_after_shutdown(replica, start and partial(_start_timed, start, stopped_at))


async def _start_timed(start: Callable[[], Awaitable[bool]], stopped_at: float) -> int | None:
    """Start the container. Returns the milliseconds since its shutdown began, or ``None`` if it stays off."""
    return round((time.monotonic() - stopped_at) * 1000) if await start() else None
