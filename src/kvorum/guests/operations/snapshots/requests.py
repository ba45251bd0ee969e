"""Checks a request about a guest's snapshots, and returns its task."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.core.guest_errors import GuestError
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.restarts import Restarts
from kvorum.guests.operations.rights import Request, check_rights, rolled_back_filter
from kvorum.guests.operations.snapshots import undo
from kvorum.guests.operations.snapshots.disks import contents_of
from kvorum.guests.operations.snapshots.snapshots import Snapshots

NOTES_BYTES = 8 << 10


def rows(ctx: Context, vmid: int) -> list[tree.Row]:
    """Returns a guest's snapshots and its present state."""
    manager = ctx.service(GuestManager)
    file = manager.registry.file(vmid)
    return tree.rows(manager.registry.config(vmid), file.digest, manager.running(vmid) is not None)


def take(ctx: Context, vmid: int, name: str, description: str, *, with_memory: bool = False) -> Work:
    """Returns the task that takes a snapshot. Raises ``KvorumError``."""
    snapshots, who = ctx.service(Snapshots), ctx.identity.name
    config = snapshots.check_taking(vmid, name)
    if with_memory and (manager := ctx.service(GuestManager)).vm(vmid) is not None:
        snapshots.check_memory(manager.registry.vm_config(vmid))
    if undo.is_full(ctx, config):
        count, lines = len(tree.names_of(config)), len(config.document.lines)
        raise GuestError(
            f"{config.label} has {count} snapshots in {lines} lines, and the limits are "
            f"{undo.MAX_SNAPSHOTS} and {undo.MAX_LINES}; delete a snapshot first"
        )

    async def run(log: TaskLog) -> None:
        await snapshots.take(vmid, name, description=description, with_memory=with_memory, who=who, log=log)

    return Work(f"{config.type.tasks}snapshot", str(vmid), run)


def delete(ctx: Context, vmid: int, name: str, *, force: bool) -> Work:
    """Returns the task that deletes a snapshot. Raises ``KvorumError``."""
    snapshots, who = ctx.service(Snapshots), ctx.identity.name
    config = snapshots.check_deleting(vmid, name)
    permit = rules.named([Thing.of_state(vmid, name)])

    async def run(log: TaskLog) -> None:
        await snapshots.delete(vmid, name, permit, force=force, who=who, log=log)

    return Work(f"{config.type.tasks}delsnapshot", str(vmid), run)


@dataclass(frozen=True, slots=True)
class Extras:
    """What going back in the timeline adds to a plain rollback."""

    shuts_down: bool = False
    """Whether a running guest is shut down instead of stopped."""
    keeps_present: bool = False
    """Whether a snapshot keeps the present state for a day."""
    saves_memory: bool = False
    """Whether that snapshot has the running guest's memory."""
    dropping: Sequence[str] = ()
    """The volumes that only that snapshot keeps afterwards."""
    disks_only: bool = False
    deleting: Sequence[str] = ()
    """The result of ``Snapshots.in_the_way``."""


_PLAIN = Extras()


async def roll_back(ctx: Context, vmid: int, name: str, *, start: bool, extras: Extras = _PLAIN) -> Work:
    """Returns the task that rolls a guest back. Raises ``KvorumError``."""
    snapshots, manager, who = ctx.service(Snapshots), ctx.service(GuestManager), ctx.identity.name
    config, snapshot = await snapshots.check_rollback(vmid, name, extras.deleting)
    if extras.deleting:
        ctx.require(f"/vms/{vmid}", "VM.Snapshot")
    if extras.disks_only:
        check_rights(ctx, Request(Kind.ROLLBACK_TO_POINT, vmid))
    else:
        raw = config.document.raw_lines(name)
        check_rights(ctx, Request(Kind.ROLLBACK, vmid, config, inherited=snapshot.settings, raw=raw))
    starts = snapshot.resumes_guest and manager.running(vmid) is None
    manager.gate.ask_participants(
        Operation(Kind.ROLLBACK, vmid, Origin.USER, starts_from=name if starts else "")
    )
    spared = snapshots.spared(config, name, disks_only=extras.disks_only)
    disks = tree.overwritten(config, name, disks_only=extras.disks_only, spared=spared)
    written = {disk.file for disk in disks.values()}
    permit = rules.named([*contents_of(disks), *(Thing.of_state(vmid, each) for each in extras.deleting)])

    async def run(log: TaskLog) -> None:
        async with ctx.service(Restarts).if_interrupted(vmid, log) if start else contextlib.nullcontext():
            # A plain rollback is one operation, so nothing can come between its steps.
            with contextlib.nullcontext() if extras is _PLAIN else manager.gate.going_back_to(vmid, name):
                await go_back(log)
            if start and not snapshot.resumes_guest:
                await power.start(manager, vmid, who, log)

    async def go_back(log: TaskLog) -> None:
        present = manager.registry.config(vmid)
        filter = rolled_back_filter(
            ctx, present.settings if extras.disks_only else snapshot.settings, present
        )
        for warning in filter.warnings:
            log.warn(warning)
        async with (
            power.switched_off(manager, vmid, who, log, wanted=extras.shuts_down),
            undo.keeping(
                ctx, vmid, log, wanted=extras.keeps_present, written=written, with_memory=extras.saves_memory
            ),
        ):
            for newer in extras.deleting:
                await snapshots.delete(vmid, newer, permit, who=who, log=log)
            await snapshots.roll_back(
                vmid,
                name,
                permit,
                who=who,
                log=log,
                cards=filter.cards,
                disks_only=extras.disks_only,
                dropping=extras.dropping,
            )

    return Work(f"{config.type.tasks}rollback", str(vmid), run)
