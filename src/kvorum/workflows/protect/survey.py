"""Finds out what only this node knows for a plan: its guests' data, its backups, and its space."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec

from kvorum.api.declaration import Context
from kvorum.api.tasks.schedule import enabled
from kvorum.backup.jobs import backup_jobs, coverage
from kvorum.backup.jobs.keepers import Keeper, keeper
from kvorum.core.errors import KvorumError
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.registry import owners
from kvorum.storage import StorageEntry, Storages, prune
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.host.probe import Probe
from kvorum.storage.model import StorageStatus
from kvorum.workflows.protect.budget import growth_bytes
from kvorum.workflows.protect.compression import Compression
from kvorum.workflows.protect.model import RESTIC_FOLDER, Backup

MEASURE_S = 10.0
"""How long a plan waits for the measurement of linked clones, and for that of a storage."""


class StorageSurvey(msgspec.Struct, frozen=True, kw_only=True):
    """A storage's space, and the backups of the guests in question."""

    status: StorageStatus | None = None
    error: str = ""
    backups: list[Backup] = []


class RoomSurvey(msgspec.Struct, frozen=True, kw_only=True):
    """A storage's space, and what will take it."""

    status: StorageStatus
    file_system: str = ""
    """It is the same for the storages of a node that share their space."""
    growth_bytes: int = 0
    """What the backups of existing jobs will still take."""
    largest_bytes: int = 0
    """The most data that one of the node's guests has on the storage."""
    has_dump: bool = False
    """Whether the storage is a directory with the usual folder for backups."""


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """One node's answer. Nodes exchange it, so fields may only be added."""

    running: list[int] = []
    data_bytes: dict[str, int] = {}
    """The data that a backup of each of the node's guests would read, by the guest's id."""
    storages: dict[str, StorageSurvey] = {}
    disk_bytes: dict[str, int] = {}
    """The data on each disk of the node's guests, by its volume."""
    compressed_bytes: dict[str, int] = {}
    """An estimate of ``data_bytes`` after compression."""
    rooms: dict[str, RoomSurvey] = {}
    """The node's local storages, and the shared ones in question."""
    has_restic: bool = False
    untracked: list[str] = []
    """The volumes that running containers have mounted directly."""


async def survey(ctx: Context, vmids: Collection[int], storages: Collection[str]) -> Survey:
    """Returns the survey of some guests and backup storages. The caller has checked the rights on both."""
    manager = ctx.service(GuestManager)
    own = [vmid for vmid in vmids if manager.registry.owner(vmid) == ctx.store.node]
    configs = [manager.registry.config(vmid) for vmid in own]
    answers, rooms, (disk_bytes, linked) = await asyncio.gather(
        asyncio.gather(*(_storage(ctx, name, vmids) for name in storages)),
        _rooms(ctx, storages),
        _disk_bytes(ctx, configs),
    )
    # A linked clone's own file lacks the data in its base.
    whole = {volume: size for volume, size in disk_bytes.items() if storages and volume not in linked}
    compressed = disk_bytes | await ctx.service(Compression).compressed_bytes(whole)
    return Survey(
        running=[vmid for vmid in own if manager.running(vmid) is not None],
        data_bytes={str(config.vmid): _backed_up_bytes(config, disk_bytes) for config in configs},
        storages=dict(zip(storages, answers, strict=True)),
        disk_bytes=disk_bytes,
        compressed_bytes={str(config.vmid): _backed_up_bytes(config, compressed) for config in configs},
        rooms=rooms,
        has_restic=await asyncio.to_thread(shutil.which, "restic") is not None,
        untracked=_untracked(ctx, own),
    )


def _untracked(ctx: Context, vmids: Collection[int]) -> list[str]:
    attachments = filter(None, map(ctx.service(ContainerVolumes).attachment, vmids))
    return [str(each.volume) for one in attachments for each in one.mounted.values() if not each.served]


def _backed_up_bytes(config: GuestConfig, disk_bytes: Mapping[str, int]) -> int:
    disks = (disk for key, disk in config.disks.items() if key not in config.left_out_of_backups)
    return sum(disk_bytes.get(str(disk.volume), 0) for disk in disks)


async def _storage(ctx: Context, name: str, vmids: Collection[int]) -> StorageSurvey:
    storages = ctx.service(Storages)
    try:
        volumes = await storages.content(name, _only(vmids), ("backup",))
        state = await storages.state(storages.config().get(name))
    except KvorumError as error:
        return StorageSurvey(error=str(error))
    backups = [
        Backup(
            node=ctx.store.node,
            volid=each.volid,
            vmid=each.vmid,
            ctime=each.ctime,
            protected=bool(each.protected),
        )
        for each in volumes
        if each.vmid is not None and each.vmid in vmids
        # No job prunes a renamed backup, or one of an earlier guest.
        if not each.earlier and prune.parse_backup_name(each.volid)
    ]
    return StorageSurvey(status=state.status, backups=backups)


async def _rooms(ctx: Context, asked: Collection[str]) -> dict[str, RoomSurvey]:
    entries = [
        entry
        for entry in ctx.service(Storages).config().entries
        if entry.available_on(ctx.store.node)
        and (entry.id in asked or (not entry.shared and (entry.holds_disks or "backup" in entry.content)))
    ]
    keepers = _keepers(ctx)
    rooms = await asyncio.gather(*(_room(ctx, entry, keepers) for entry in entries))
    return {entry.id: room for entry, room in zip(entries, rooms, strict=True) if room is not None}


def _keepers(ctx: Context) -> list[Keeper]:
    """Returns what the enabled backup jobs keep on each storage."""
    users, guests, keepers = ctx.store.read("user.cfg"), owners(ctx.store.guests()), []
    storages = ctx.service(Storages).config().entries
    for job in filter(enabled, backup_jobs(ctx.store).values()):
        vmids = coverage.covered([job], guests, users.text if users else "")
        keepers.append(keeper(job, vmids, storages, {}))
    return keepers


async def _room(ctx: Context, entry: StorageEntry, keepers: Collection[Keeper]) -> RoomSurvey | None:
    storages = ctx.service(Storages)
    if (status := (await storages.state(entry)).status) is None:
        return None

    def look() -> tuple[str, bool]:
        # The thin pools of a volume group lie on the same devices, but each has its own space.
        content = "backup" if "backup" in entry.content else entry.disk_content
        devices = () if "vgname" in entry.options else storages.open(entry).devices_blocking(content)
        return " ".join(sorted(devices)), bool(entry.path) and Path(entry.path, RESTIC_FOLDER).parent.is_dir()

    file_system, has_dump, growth, largest = "", False, 0, 0
    with contextlib.suppress(KvorumError, TimeoutError):
        async with asyncio.timeout(MEASURE_S):
            if not entry.shared:
                found = await Probe(f"devices of storage '{entry.id}'", look).ask(MEASURE_S)
                file_system, has_dump = found.value or ("", False)
                largest = await _largest_bytes(ctx, entry)
            growth = await _growth_bytes(storages, entry, keepers)
    return RoomSurvey(
        status=status, file_system=file_system, growth_bytes=growth, largest_bytes=largest, has_dump=has_dump
    )


async def _largest_bytes(ctx: Context, entry: StorageEntry) -> int:
    if not entry.holds_disks:
        return 0
    guests, sizes = owners(ctx.store.guests()), Counter[int]()
    for volume in await ctx.service(Storages).content(entry.id, None, ("images", "rootdir")):
        if volume.vmid is not None and guests.get(volume.vmid) == ctx.store.node:
            sizes[volume.vmid] += min(volume.size, volume.used or volume.size)
    return max(sizes.values(), default=0)


async def _growth_bytes(storages: Storages, entry: StorageEntry, keepers: Collection[Keeper]) -> int:
    if not (keepers := [each for each in keepers if entry.id in each.rules]):
        return 0
    deduplicates, sizes = issubclass(entry.kind, BackupStorage), dict[int, list[int]]()
    for volume in sorted(await storages.content(entry.id, None, ("backup",)), key=lambda each: each.ctime):
        if volume.vmid is not None and not volume.earlier:
            sizes.setdefault(volume.vmid, []).append(volume.used if deduplicates else volume.size)
    growths = Counter[int]()
    for each in keepers:
        for vmid in sizes.keys() & each.vmids:
            growths[vmid] = max(growths[vmid], growth_bytes(sizes[vmid], each.rules[entry.id], deduplicates))
    return growths.total()


async def _disk_bytes(ctx: Context, configs: Collection[GuestConfig]) -> tuple[dict[str, int], set[str]]:
    """Returns the data on each disk, and the disks that are linked clones.

    A disk counts with its full size, unless its storage tells the caller how much of it is in use.
    """
    disks = [
        (disk.volume, disk.size_bytes or 0)
        for config in configs
        for disk in config.disks.values()
        if disk.volume is not None and not disk.is_cdrom
    ]
    used: dict[str, int] = {}
    linked: set[str] = set()
    for name in {volume.storage for volume, _ in disks}:
        if is_visible(ctx, name):
            with contextlib.suppress(KvorumError):
                only = _only([config.vmid for config in configs])
                volumes = await ctx.service(Storages).content(name, only, ("images",))
                used |= {each.volid: each.used for each in volumes if not each.parent}
                linked |= {each.volid for each in volumes if each.parent}
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(MEASURE_S):
            for volume, size in disks:
                if str(volume) in linked:  # the storage's list leaves out the data in its base
                    used[str(volume)] = await ctx.service(Storages).volumes.data_bytes(volume, size)
    return {str(volume): min(size, used.get(str(volume)) or size) for volume, size in disks}, linked


def is_visible(ctx: Context, storage: str) -> bool:
    """Returns whether the caller may list a storage."""
    return any(
        ctx.allowed(f"/storage/{storage}", name) for name in ("Datastore.Audit", "Datastore.AllocateSpace")
    )


def _only(vmids: Collection[int]) -> int | None:
    return next(iter(vmids)) if len(vmids) == 1 else None
