"""Checks a request about a guest's snapshots, and returns its task."""

from __future__ import annotations

from kvorum.core.guest_errors import GuestError
from kvorum.guests import snapshot_tree as tree
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.interface import Context, TaskLog, Work
from kvorum.lifecycle import power
from kvorum.lifecycle.manager import GuestManager
from kvorum.operations.rights import Request, check_rights, rolled_back_filter
from kvorum.operations.snapshots.snapshots import Snapshots

NOTES_BYTES = 8 << 10
MAX_SNAPSHOTS, MAX_LINES = 500, 12_000
"""Only an administrator may add a snapshot to a larger file, because reading that holds up other requests."""


def rows(ctx: Context, vmid: int) -> list[tree.Row]:
    """Returns a guest's snapshots and its present state."""
    manager = ctx.service(GuestManager)
    file = manager.registry.file(vmid)
    return tree.rows(manager.registry.config(vmid), file.digest, manager.running(vmid) is not None)


def take(ctx: Context, vmid: int, name: str, description: str, *, with_memory: bool = False) -> Work:
    """Returns the task that takes a snapshot. Raises ``KvorumError``."""
    snapshots, who = ctx.service(Snapshots), ctx.identity.name
    config = snapshots.check_taking(vmid, name)
    count, lines = len(tree.names_of(config)), len(config.document.lines)
    if (count >= MAX_SNAPSHOTS or lines >= MAX_LINES) and not ctx.allowed("/", "Sys.Modify"):
        raise GuestError(
            f"{config.label} has {count} snapshots in {lines} lines, and the limits are {MAX_SNAPSHOTS} and "
            f"{MAX_LINES}; delete a snapshot first"
        )

    async def run(log: TaskLog) -> None:
        await snapshots.take(vmid, name, description=description, with_memory=with_memory, who=who, log=log)

    return Work(f"{config.type.tasks}snapshot", str(vmid), run)


def delete(ctx: Context, vmid: int, name: str, *, force: bool) -> Work:
    """Returns the task that deletes a snapshot. Raises ``KvorumError``."""
    snapshots, who = ctx.service(Snapshots), ctx.identity.name
    config = snapshots.check_deleting(vmid, name)

    async def run(log: TaskLog) -> None:
        await snapshots.delete(vmid, name, force=force, who=who, log=log)

    return Work(f"{config.type.tasks}delsnapshot", str(vmid), run)


async def roll_back(ctx: Context, vmid: int, name: str, *, start: bool) -> Work:
    """Returns the task that rolls a guest back. Raises ``KvorumError``."""
    snapshots, manager, who = ctx.service(Snapshots), ctx.service(GuestManager), ctx.identity.name
    config, snapshot = await snapshots.check_rollback(vmid, name)
    raw = config.document.raw_lines(name)
    check_rights(ctx, Request(Kind.ROLLBACK, vmid, config, inherited=snapshot.settings, raw=raw))
    starts = snapshot.resumes_guest and manager.running(vmid) is None
    manager.gate.ask_participants(
        Operation(Kind.ROLLBACK, vmid, Origin.USER, starts_from=name if starts else "")
    )

    async def run(log: TaskLog) -> None:
        filter = rolled_back_filter(ctx, snapshot.settings, manager.registry.config(vmid))
        for warning in filter.warnings:
            log.warn(warning)
        await snapshots.roll_back(vmid, name, who=who, log=log, cards=filter.cards)
        if start and not snapshot.resumes_guest:
            await power.start(manager, vmid, who, log)

    return Work(f"{config.type.tasks}rollback", str(vmid), run)
