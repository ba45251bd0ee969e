"""The API methods that remove a node's directories, volume groups and pools. They delete only empty ones."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from pydantic import Field, field_validator

from kvorum.api.declaration import Boolean, Context, StorageName, TaskLog, Where, Work, method
from kvorum.core import durable
from kvorum.node.disks import guard, mount_units, zpool
from kvorum.node.disks.changes import Changes, lvm
from kvorum.node.disks.tools import DiskError
from kvorum.node.methods.models import CLUSTER_MODIFY, NodePath
from kvorum.storage import Storages


class Removal(NodePath):
    name: StorageName = Field(description="The name of the directory, volume group or pool.")
    cleanup_config: Boolean = Field(
        False, alias="cleanup-config", description="Not supported. Remove the storage first."
    )

    @field_validator("cleanup_config")
    @classmethod
    def _keeps_storages(cls, value: bool) -> bool:
        if value:
            raise ValueError("it is not supported; remove the storage first, with 'pvesm remove'")
        return value


class RemovalWithoutWipe(Removal):
    cleanup_disks: Boolean = Field(
        False, alias="cleanup-disks", description="Not supported. Wipe the disk afterwards."
    )

    @field_validator("cleanup_disks")
    @classmethod
    def _keeps_disks(cls, value: bool) -> bool:
        if value:
            raise ValueError("it is not supported here; wipe the disk afterwards, with 'disks/wipedisk'")
        return value


class ThinRemoval(RemovalWithoutWipe):
    volume_group: StorageName = Field(alias="volume-group", description="The pool's volume group.")


class GroupRemoval(Removal):
    cleanup_disks: Boolean = Field(False, alias="cleanup-disks", description="Also wipe the group's disks.")


@method(
    "DELETE",
    "/nodes/{node}/disks/directory/{name}",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def remove_directory(ctx: Context, p: RemovalWithoutWipe) -> Work:
    """Unmount a directory and remove its mount unit. Its files stay on the disk."""
    changes, unit = ctx.service(Changes), mount_units.UNITS / mount_units.unit_name(p.name)

    async def check() -> None:
        if not await asyncio.to_thread(unit.exists):
            raise DiskError(f"directory '{p.name}' does not exist on node '{p.node}'")

    async def remove(log: TaskLog) -> None:
        await changes.run(log, "systemctl", "stop", unit.name)
        await changes.run(log, "systemctl", "disable", unit.name)
        await durable.in_thread(durable.remove, unit)

    return await _work(ctx, p, "dirremove", {"path": str(mount_units.ROOT / p.name)}, check, remove)


@method(
    "DELETE",
    "/nodes/{node}/disks/lvm/{name}",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def remove_group(ctx: Context, p: GroupRemoval) -> Work:
    """Remove a volume group that has no logical volumes."""
    changes = ctx.service(Changes)

    async def members() -> list[dict[str, str]]:
        own = await changes.without_guests(ctx.store)
        rows = await changes.report("pv", "pv_name,vg_name,lv_count", *own)
        return [row for row in rows if row["vg_name"] == p.name]

    async def check() -> None:
        if not (rows := await members()):
            raise DiskError(f"volume group '{p.name}' does not exist on node '{p.node}'")
        if int(rows[0]["lv_count"]):
            raise DiskError(f"volume group '{p.name}' still has logical volumes; remove them first")

    async def remove(log: TaskLog) -> None:
        disks = [row["pv_name"] for row in await members()]
        await changes.run(log, *lvm("vgremove", p.name, *await changes.without_guests(ctx.store)))
        for disk in disks if p.cleanup_disks else ():
            await guard.require_idle(changes.tools, ctx.store, disk, None)
            await changes.wipe(disk, log)

    return await _work(ctx, p, "lvmremove", {"vgname": p.name}, check, remove)


@method(
    "DELETE",
    "/nodes/{node}/disks/lvmthin/{name}",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def remove_thin_pool(ctx: Context, p: ThinRemoval) -> Work:
    """Remove a thin pool that has no volumes. Its volume group stays."""
    changes = ctx.service(Changes)

    async def check() -> None:
        own = await changes.without_guests(ctx.store)
        rows = await changes.report("lv", "lv_name,vg_name,lv_attr,pool_lv", *own)
        rows = [row for row in rows if row["vg_name"] == p.volume_group]
        if not any(row["lv_name"] == p.name and row["lv_attr"].startswith("t") for row in rows):
            raise DiskError(f"thin pool '{p.volume_group}/{p.name}' does not exist on node '{p.node}'")
        if any(row["pool_lv"] == p.name for row in rows):
            raise DiskError(f"thin pool '{p.name}' still has volumes; remove them first")

    async def remove(log: TaskLog) -> None:
        own = await changes.without_guests(ctx.store)
        await changes.run(log, *lvm("lvremove", "--yes", f"{p.volume_group}/{p.name}", *own))

    return await _work(ctx, p, "lvmthinremove", {"vgname": p.volume_group, "thinpool": p.name}, check, remove)


@method(
    "DELETE",
    "/nodes/{node}/disks/zfs/{name}",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def remove_pool(ctx: Context, p: RemovalWithoutWipe) -> Work:
    """Destroy a ZFS pool that has no datasets, snapshots or files."""
    changes = ctx.service(Changes)

    async def check() -> None:
        if p.name not in await zpool.states(changes.tools):
            raise DiskError(f"ZFS pool '{p.name}' does not exist on node '{p.node}'")
        await zpool.require_empty(changes.tools, p.name)

    async def remove(log: TaskLog) -> None:
        await changes.run(log, "zpool", "destroy", p.name)

    return await _work(ctx, p, "zfsremove", {"pool": p.name}, check, remove)


async def _work(
    ctx: Context,
    p: Removal,
    task_type: str,
    options: Mapping[str, str],
    check: Callable[[], Awaitable[None]],
    remove: Callable[[TaskLog], Awaitable[None]],
) -> Work:
    """``options`` are the settings by which a storage names the object."""

    async def check_all() -> None:
        await check()
        for entry in ctx.service(Storages).config().entries:
            if options.items() <= entry.options.items() and (not entry.nodes or p.node in entry.nodes):
                raise DiskError(
                    f"storage '{entry.id}' uses '{p.name}'; remove the storage from this node first"
                )

    async def run(log: TaskLog) -> None:
        async with ctx.service(Changes).lock:
            await check_all()
            await remove(log)

    await check_all()
    return Work(task_type, p.name, run)
