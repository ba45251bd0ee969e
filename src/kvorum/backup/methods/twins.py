"""The methods with which a node keeps the second copies of its backups on another node."""

from __future__ import annotations

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Context,
    NodeName,
    NodeOnly,
    Parameters,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.remote import Report, report
from kvorum.backup.errors import DamagedArchive, DamagedSource
from kvorum.backup.place import Place
from kvorum.backup.places.copier import TASK
from kvorum.backup.places.writer import Order, Writer
from kvorum.backup.pruning.lister import PATH
from kvorum.backup.pruning.pruner import Pruner
from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.storage import Storages, prune


class CopyOrder(Parameters):
    node: NodeName
    order: str = Field(max_length=512 << 10, description="The backup and its export, as JSON.")


class ExpiredCopy(Parameters):
    node: NodeName
    volume: str = Field(description="The volume id of the backup.")


class PrunedStorage(Parameters):
    node: NodeName
    storage: StorageName


class CopyTask(Parameters):
    node: NodeName
    upid: str = Field(description="The id of the task that writes the backup.")


@method("POST", PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def take_copy(ctx: Context, p: CopyOrder) -> str:
    """Start a task that copies a backup from another node, and return the task's id."""
    try:
        order = msgspec.json.decode(p.order, type=Order)
    except msgspec.MsgspecError as error:
        raise ParameterError({"order": f"node '{p.node}' can't read it: {error}"}) from None

    async def run(log: TaskLog) -> None:
        log.line(f"receiving the backup '{order.original.volid}'")
        try:
            packed = await ctx.service(Writer).write(order, log)
        except DamagedSource as error:
            raise DamagedArchive(str(error)) from None
        if packed is not None and order.content is not None:
            log.line(f"read {packed.total - packed.zero - packed.reused} bytes of new pieces")

    return ctx.service(TaskRunner).start(Work(TASK, str(order.subject[1]), run), "root@pam")


@method("DELETE", PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def prune_copy(ctx: Context, p: ExpiredCopy) -> None:
    """Remove a backup that a job's retention no longer keeps."""
    if prune.parse_backup_name(p.volume) is None:
        raise ParameterError({"volume": f"'{p.volume}' is not a backup; write STORAGE:backup/FILE"})
    permit = rules.named([Thing.of_volume(p.volume)])
    await ctx.service(Storages).volumes.remove(VolumeId.parse(p.volume), permit)


@method("POST", f"{PATH}/reclaim", permission=NodeOnly(), where=Where.NODE, protected=True)
async def reclaim_space(ctx: Context, p: PrunedStorage) -> str:
    """Start a task that frees the space of a repository's removed backups, and return the task's id."""
    place, pruner = Place(p.storage, ctx.store.node), ctx.service(Pruner)
    work = Work("prunebackups", p.storage, lambda log: pruner.reclaim(place, log))
    return ctx.service(TaskRunner).start(work, "root@pam")


@method("GET", f"{PATH}/task", permission=NodeOnly(), where=Where.NODE, protected=True)
async def copy_report(ctx: Context, p: CopyTask) -> Report:
    """Get the result of a copy, or its progress if it still runs after a second."""
    return await report(ctx.service(TaskRunner), p.upid)


@method("DELETE", f"{PATH}/task", permission=NodeOnly(), where=Where.NODE, protected=True)
async def stop_copy(ctx: Context, p: CopyTask) -> None:
    """Stop a copy, and wait until it has cleaned up."""
    await ctx.service(TaskRunner).stop(p.upid, "the node that sends the backup")
