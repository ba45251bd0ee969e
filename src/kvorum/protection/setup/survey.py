"""Finds out what only this node knows for a plan: which guests run, their data, and a storage's backups."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Mapping

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.guests.config import GuestConfig
from kvorum.interface import Context
from kvorum.lifecycle.manager import GuestManager
from kvorum.protection.setup.model import Backup
from kvorum.storage import Storages, prune
from kvorum.storage.model import StorageStatus

MEASURE_S = 10.0
"""How long a plan waits for the measurement of linked clones."""


class StorageSurvey(msgspec.Struct, frozen=True, kw_only=True):
    """A storage's space, and the backups of the guests in question."""

    status: StorageStatus | None = None
    error: str = ""
    backups: list[Backup] = []


class Survey(msgspec.Struct, frozen=True, kw_only=True):
    """One node's answer. Nodes exchange it, so fields may only be added."""

    running: list[int] = []
    data_bytes: dict[str, int] = {}
    """The data that a backup of each of the node's guests would read, by the guest's id."""
    storages: dict[str, StorageSurvey] = {}
    disk_bytes: dict[str, int] = {}
    """The data on each disk of the node's guests, by its volume."""


async def survey(ctx: Context, vmids: Collection[int], storages: Collection[str]) -> Survey:
    """Returns the survey of some guests and backup storages. The caller has checked the rights on both."""
    manager = ctx.service(GuestManager)
    own = [vmid for vmid in vmids if manager.registry.owner(vmid) == ctx.store.node]
    answers = await asyncio.gather(*(_storage(ctx, name, vmids) for name in storages))
    configs = [manager.registry.config(vmid) for vmid in own]
    disk_bytes = await _disk_bytes(ctx, configs)
    return Survey(
        running=[vmid for vmid in own if manager.running(vmid) is not None],
        data_bytes={str(config.vmid): _backed_up_bytes(config, disk_bytes) for config in configs},
        storages=dict(zip(storages, answers, strict=True)),
        disk_bytes=disk_bytes,
    )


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


async def _disk_bytes(ctx: Context, configs: Collection[GuestConfig]) -> dict[str, int]:
    """A disk counts with its full size, unless its storage tells the caller how much of it is in use."""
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
    return {str(volume): min(size, used.get(str(volume)) or size) for volume, size in disks}


def is_visible(ctx: Context, storage: str) -> bool:
    """Returns whether the caller may list a storage."""
    return any(
        ctx.allowed(f"/storage/{storage}", name) for name in ("Datastore.Audit", "Datastore.AllocateSpace")
    )


def _only(vmids: Collection[int]) -> int | None:
    return next(iter(vmids)) if len(vmids) == 1 else None
