"""The API methods that wipe a node's disks, and make storages from empty ones.

Each task repeats its checks under the lock, because a disk may have changed while the task waited.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.access import objects
from kvorum.api.declaration import (
    Boolean,
    Context,
    RootOnly,
    StorageName,
    TaskLog,
    TextList,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.node.disks import guard, mount_units, zpool
from kvorum.node.disks.changes import Changes
from kvorum.node.disks.tools import DiskError
from kvorum.node.methods.models import CLUSTER_MODIFY, NodePath
from kvorum.storage import StorageConfig, Storages
from kvorum.storage.kinds.registry import KINDS, entry_of

Device = Annotated[
    str,
    Field(pattern=r"^/dev/[\w/.:+-]+$", description="The path of the disk or partition, such as /dev/sdb."),
]
Serial = Annotated[
    str | None, Field(description="Refuse the change unless the disk has this serial number or WWN.")
]
Make = Callable[[Changes, list[str], TaskLog], Awaitable[None]]


class OneDisk(NodePath):
    disk: Device
    serial: Serial = None


class NewGpt(OneDisk):
    uuid: str | None = Field(
        None, pattern=r"^[a-fA-F0-9]{8}(-[a-fA-F0-9]{4}){3}-[a-fA-F0-9]{12}$", description="The GPT's UUID."
    )


class NewStorage(NodePath):
    name: StorageName = Field(description="The name of the new object, and of its storage.")
    add_storage: Boolean = Field(False, description="Also add a storage for this node.")


class OnOneDisk(NewStorage):
    device: Device
    serial: Serial = None


class NewDirectory(OnOneDisk):
    filesystem: Literal["ext4", "xfs"] = Field("ext4", description="The file system.")


class NewPool(NewStorage):
    devices: TextList = Field(description="The disks, separated by commas.")
    serials: str | None = Field(
        None, description="Refuse the change unless the disks have these serial numbers or WWNs, in order."
    )
    raidlevel: Literal[
        "single", "mirror", "raid10", "raidz", "raidz2", "raidz3", "draid", "draid2", "draid3"
    ] = Field(description="How the pool spreads its data over the disks.")
    ashift: int = Field(12, ge=9, le=16, description="The sector size, as a power of two.")
    compression: Literal["on", "off", "gzip", "lz4", "lzjb", "zle", "zstd"] = Field(
        "on", description="The compression of the pool's data."
    )
    draid_config: str = Field(
        "",
        alias="draid-config",
        description="For dRAID: the data disks of each group, and the spares, as data=N,spares=N.",
    )


@method(
    "PUT", "/nodes/{node}/disks/wipedisk", permission=RootOnly(), where=Where.NODE, protected=True, task=True
)
async def wipe_disk(ctx: Context, p: OneDisk) -> Work:
    """Remove all partitions and signatures from a disk or partition that is not in use."""
    changes = ctx.service(Changes)
    await guard.require_idle(changes.tools, ctx.store, p.disk, p.serial)

    async def run(log: TaskLog) -> None:
        async with changes.lock:
            row = await guard.require_idle(changes.tools, ctx.store, p.disk, p.serial)
            await changes.wipe(str(row["devpath"]), log)

    return Work("wipedisk", Path(guard.real_path(p.disk)).name, run)


@method(
    "POST",
    "/nodes/{node}/disks/initgpt",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def init_gpt(ctx: Context, p: NewGpt) -> Work:
    """Write an empty GPT to an empty disk."""
    changes = ctx.service(Changes)
    path = await guard.require_empty(changes.tools, ctx.store, p.disk, p.serial)

    async def run(log: TaskLog) -> None:
        async with changes.lock:
            await changes.init_gpt(
                await guard.require_empty(changes.tools, ctx.store, path, p.serial), p.uuid, log
            )

    return Work("diskinit", Path(path).name, run)


@method(
    "POST",
    "/nodes/{node}/disks/directory",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def make_directory(ctx: Context, p: NewDirectory) -> Work:
    """Make a file system on an empty disk, and mount it at /mnt/pve/NAME now and at every boot."""
    path = mount_units.ROOT / p.name

    async def is_taken() -> bool:
        return await asyncio.to_thread(mount_units.is_taken, p.name)

    async def make(changes: Changes, devices: list[str], log: TaskLog) -> None:
        await changes.make_directory(p.name, devices[0], p.filesystem, log)

    options = {
        "path": str(path),
        "is_mountpoint": "1",
        "content": "images,rootdir,vztmpl,iso,backup,import,snippets",
    }
    disks = [(p.device, p.serial)]
    return await _work(ctx, p, "dircreate", disks, ("dir", options), is_taken, make)


@method(
    "POST", "/nodes/{node}/disks/lvm", permission=CLUSTER_MODIFY, where=Where.NODE, protected=True, task=True
)
async def make_group(ctx: Context, p: OnOneDisk) -> Work:
    """Make an LVM volume group from an empty disk."""
    return await _group_work(ctx, p, "lvm", {"vgname": p.name})


@method(
    "POST",
    "/nodes/{node}/disks/lvmthin",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def make_thin_pool(ctx: Context, p: OnOneDisk) -> Work:
    """Make a volume group with a thin pool of the same name from an empty disk."""
    return await _group_work(ctx, p, "lvmthin", {"vgname": p.name, "thinpool": p.name})


@method(
    "POST", "/nodes/{node}/disks/zfs", permission=CLUSTER_MODIFY, where=Where.NODE, protected=True, task=True
)
async def make_pool(ctx: Context, p: NewPool) -> Work:
    """Make a ZFS pool from empty disks."""
    zpool.layout(p.raidlevel, p.devices, p.draid_config)
    serials = p.serials.split(",") if p.serials else [""] * len(p.devices)
    if len(serials) != len(p.devices):
        raise ParameterError({"serials": f"expected {len(p.devices)} values, but got {len(serials)}"})

    async def is_taken() -> bool:
        return p.name in await zpool.states(ctx.service(Changes).tools)

    async def make(changes: Changes, devices: list[str], log: TaskLog) -> None:
        await changes.make_pool(p.name, p.raidlevel, p.draid_config, devices, p.ashift, p.compression, log)

    disks, storage = list(zip(p.devices, serials, strict=True)), {"pool": p.name, "content": "images,rootdir"}
    return await _work(ctx, p, "zfscreate", disks, ("zfspool", storage), is_taken, make)


async def _group_work(ctx: Context, p: OnOneDisk, kind: str, options: Mapping[str, str]) -> Work:
    async def is_taken() -> bool:
        return {"vg_name": p.name} in await ctx.service(Changes).report("vg", "vg_name")

    async def make(changes: Changes, devices: list[str], log: TaskLog) -> None:
        await changes.make_group(p.name, devices[0], log, thin=kind == "lvmthin")

    storage = kind, {**options, "content": "images,rootdir"}
    return await _work(ctx, p, f"{kind}create", [(p.device, p.serial)], storage, is_taken, make)


async def _work(
    ctx: Context,
    p: NewStorage,
    task_type: str,
    disks: Sequence[tuple[str, str | None]],
    storage: tuple[str, Mapping[str, str]],
    is_taken: Callable[[], Awaitable[bool]],
    make: Make,
) -> Work:
    changes, storages = ctx.service(Changes), ctx.service(Storages)

    async def check() -> list[str]:
        if p.add_storage:
            ctx.require("/storage", "Datastore.Allocate")
            with_storage(storages.config(), p.name, p.node, *storage)
        if await is_taken():
            raise ParameterError(
                {"name": f"'{p.name}' already exists on node '{p.node}'; choose another name"}
            )
        devices = [await guard.require_empty(changes.tools, ctx.store, *disk) for disk in disks]
        if len(set(devices)) < len(devices):
            raise ParameterError({"devices": "a disk is named twice"})
        return devices

    async def run(log: TaskLog) -> None:
        async with changes.lock:
            await make(changes, await check(), log)
        if p.add_storage:
            log.line(f"'{p.name}' is ready; adding its storage")
            await storages.change(
                lambda old: with_storage(old, p.name, p.node, *storage), who=ctx.identity.name
            )

    await check()
    if p.add_storage and all(entry.id != p.name for entry in storages.config().entries):
        objects.warn_of_existing(ctx, f"/storage/{p.name}")
    return Work(task_type, p.name, run)


def with_storage(
    config: StorageConfig, name: str, node: str, kind: str, options: Mapping[str, str]
) -> StorageConfig:
    """Add a storage for a node. An equal local storage of other nodes gets the node, as replication needs."""
    if kind not in KINDS:
        raise DiskError(f"storages of the type '{kind}' are not supported; leave out add_storage")
    for old in config.entries:
        is_equal = all(old.options.get(key) == text for key, text in options.items() if key != "content")
        if (old.id, old.type) == (name, kind) and is_equal and not old.shared:
            return (
                config.update(name, {"nodes": ",".join(sorted({*old.nodes, node}))}) if old.nodes else config
            )
    return config.add(entry_of(kind, name, {**options, "nodes": node}))
