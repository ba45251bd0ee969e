"""Checks a request to move or reassign a disk, and returns its task."""

from __future__ import annotations

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.disk_move.options import DiskMoveOptions
from kvorum.guests.operations.disk_move.reassign import Reassigner, Reassignment
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.guests.operations.volumes.preconditions import unless_slow
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import Storages


async def move(ctx: Context, options: DiskMoveOptions, task: str) -> Work:
    """Returns the task, of the type ``task``, that moves a disk. Raises ``KvorumError``."""
    from kvorum.guests.operations.disk_move.move import Mover  # lazy: pveproxy does not need it

    manager, vmid, key = ctx.service(GuestManager), options.vmid, options.key
    check_rights(ctx, Request(Kind.MOVE_DISK, vmid, storages=[options.storage]))
    mover = Mover(manager, ctx.service(Storages), ctx.service(Unfinished))
    config = mover.check(options)
    if (disk := config.disks.get(key)) and not mover.is_in_place(config, options):
        drives = {key: str(Disk(f"{options.storage}:0", disk.options))}
        manager.gate.ask_participants(Operation(Kind.MOVE_DISK, vmid, Origin.USER, drives=drives))
    async with unless_slow():
        await mover.check_space(config, options)

    async def run(log: TaskLog) -> None:
        await mover.move(options, log)

    return Work(task, str(vmid), run)


async def reassign(ctx: Context, request: Reassignment, task: str) -> Work:
    """Returns the task that gives a disk to another guest of the same type. Raises ``KvorumError``."""
    manager, target = ctx.service(GuestManager), request.target_vmid
    check_rights(ctx, Request(Kind.REASSIGN_DISK, target))
    reassigner = Reassigner(manager, ctx.service(Storages), ctx.service(Unfinished))
    volume = reassigner.check(request)
    check_rights(ctx, Request(Kind.REASSIGN_DISK, target, storages=[volume.storage]))
    if is_disk_key(request.target_key):
        drives = {request.target_key: manager.registry.config(request.vmid).settings[request.key]}
        manager.gate.ask_participants(Operation(Kind.REASSIGN_DISK, target, Origin.USER, drives=drives))
    async with unless_slow():
        await reassigner.check_name(request, volume, is_early=True)

    async def run(log: TaskLog) -> None:
        await reassigner.reassign(request, log)

    return Work(task, str(request.vmid), run)
