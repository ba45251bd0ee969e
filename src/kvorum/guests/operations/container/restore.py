"""Restores a container from a backup. ``creation`` makes the volumes and commits."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.container import inside
from kvorum.guests.container.inside import backups
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import replaced_disks
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.firewall import from_backup
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations import beside
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.container.creation import Creation, Plan, with_host_managed, with_macs
from kvorum.guests.operations.container.restore_plan import plan_of
from kvorum.guests.operations.rate import RateLimiter, rate_kib_s
from kvorum.guests.operations.restoring import RestoreOptions, identity_of_backup, locate_archive
from kvorum.guests.operations.rights import (
    Request,
    allowed_tags,
    check_target,
    kept_for_root,
    restored_filter,
    with_lines_kept_for_root,
)
from kvorum.guests.operations.snapshots import undo
from kvorum.storage import StorageEntry, Storages, identities
from kvorum.storage.prune import parse_backup_name


class Backup(ABC):
    """A container's backup."""

    saved: backups.Saved

    @abstractmethod
    async def unpack(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        """Write the backup's files into a tree. Raises ``KvorumError``."""


class BlockBackups(ABC):
    """The interface of the service that reads restic and backup servers. ``kvorum.backup`` implements it."""

    @abstractmethod
    async def open(self, volume: VolumeId, *, is_test: bool) -> Backup:
        """Read a backup's configuration. Raises ``KvorumError``, also for the backup of a VM.

        A test relies on nothing that only this node has.
        """


class RemoteBackups(ABC):
    """The interface of the service that reads other nodes' backups. ``kvorum.backup`` implements it."""

    @abstractmethod
    async def open(self, ctx: Context, options: RestoreOptions) -> tuple[Backup, str] | None:
        """Returns a restore's backup and its ``identity_of_backup``, or ``None`` if this node can read it.

        Checks that the caller may read the backup. Raises ``KvorumError``, also for the backup of a VM.
        """


@dataclass(frozen=True, slots=True)
class _Tar(Backup):
    saved: backups.Saved
    path: Path

    async def unpack(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        await inside.unpack(
            tree, self.path, log, ignore_errors=selection.ignore_errors, without=selection.without,
            pace=selection.pace, only=selection.only,
        )  # fmt: skip


async def open_backup(ctx: Context, name: str, parameter: str, *, is_test: bool = False) -> Backup:
    """Check that the caller may read a backup, and read its configuration. Raises ``KvorumError``."""
    found = await locate_archive(ctx, name, parameter)
    if isinstance(found, Path):  # a user may have uploaded a file, so it is only ever read as a tar archive
        return _Tar(await backups.read_saved(found), found)
    return await ctx.service(BlockBackups).open(found, is_test=is_test)


def usable_storages(ctx: Context) -> set[str]:
    """Returns the storages that can have containers' volumes on this node."""
    return {entry.id for entry in ctx.service(Storages).config().entries if _takes_containers(ctx, entry)}


async def work(
    ctx: Context, options: RestoreOptions, ignore_errors: bool, password: str, ssh_keys: str
) -> Work:
    """Check a request and the caller's rights, and return the task. Raises ``KvorumError``.

    With ``ignore_errors``, a damaged archive gives warnings. Root's password and keys stay, unless they are
    given.
    """
    registry, vmid, changes = Registry(ctx.store), options.vmid, options.changes or {}
    present = registry.container_config(vmid) if options.force and registry.owner(vmid) else None
    request = Request(Kind.RESTORE, vmid, present, source=vmid, pool=options.pool, type=GuestType.CONTAINER)
    check_target(ctx, request)
    if options.shutdown:
        ctx.require(request.path, "VM.PowerMgmt")
    if present is not None and (password or ssh_keys):
        ctx.require(request.path, "VM.Allocate")
    backup, identity = await _source(ctx, options)
    options, warnings = await undo.for_restore(ctx, options, present) if present else (options, [])
    options = await beside.decided(ctx.store, options, backup.saved.config)
    newer = await _newer_volumes(ctx, options, backup, present) if present else set()
    lost = await undo.lost_volumes(
        ctx.service(GuestManager), present, keeps_snapshots=options.keeps_snapshots
    )
    restored = await asyncio.to_thread(
        plan_of, backup.saved.config, options, present, usable_storages(ctx).__contains__, newer, lost
    )
    saved = {key: value for key, value in restored.config.settings.items() if key not in changes}
    rules, cards, unfiltered = from_backup(backup.saved.firewall, saved)
    config = restored.config.edit(cards)
    warnings += [*restored.warnings, *unfiltered]
    given = {key: config.settings[key] for key in config.cards if key in changes}
    config = config.edit(with_host_managed(given, config.edit({}, frozenset(given))))
    if present is not None and (kept := kept_for_root(ctx, config.settings, present)):
        warnings += [
            f"{key}: the container keeps this setting, because only root can remove it" for key in kept
        ]
        config = config.edit(kept)
    if present is not None and (whole := with_lines_kept_for_root(ctx, config, present)) != config:
        warnings.append("the container keeps its raw lines, because only root can remove them")
        config = whole
    config = config.with_tags(allowed_tags(ctx, config.text("tags"), present))
    filter = restored_filter(ctx, config.settings, rules, present)
    warnings += filter.warnings
    config = config.edit(with_macs({**config.settings, **filter.cards}, mac_prefix(ctx)))
    storages = {mount.volume.storage for mount in config.mounts.values() if mount.volume is not None}
    rate = rate_kib_s(ctx, "restore", options.rate_kib_s, storages)

    async def fill(tree: inside.Tree, config: ContainerConfig, log: TaskLog) -> Mapping[str, str]:
        for warning in warnings:
            log.warn(warning)
        if options.is_beside:
            log.line(beside.NOTE)
        without = (backups.FOLDER, *restored.untouched.values(), *(f"{path}/" for path in restored.empty))
        pace = RateLimiter(rate * 1024).wait
        # Only who may create a privileged container hands an archive to a tar that is the node's root.
        tree = replace(tree, is_privileged=not config.id_map and ctx.allowed("/", "Sys.Modify"))
        await backup.unpack(tree, log, inside.Selection(".", without, ignore_errors, pace if rate else None))
        if password or ssh_keys:
            await inside.personalise(
                tree, log, password=password, ssh_keys=ssh_keys, ostype=config.ostype, is_new=False
            )
        return {}

    is_own = bool(identity) and identity == identities.token_of(ctx.store, vmid)
    plan = Plan(
        config, fill, options.archive, replaces=present, pool=options.pool, start=options.start,
        is_restore=True, chosen=changes, source_vmid=vmid if is_own else None, identity=identity,
        firewall=filter.rules, qcow2=restored.qcow2, shutdown=options.shutdown and present is not None,
        keeps_present=options.keeps_present, keeps_snapshots=options.keeps_snapshots,
        is_planned=options.is_planned, frees_disks=options.frees_disks,
    )  # fmt: skip
    return await Creation(ctx).work(plan)


async def _newer_volumes(
    ctx: Context, options: RestoreOptions, backup: Backup, present: ContainerConfig
) -> set[str]:
    """Returns the keys that have got another volume since a backup."""
    saved = await asyncio.to_thread(ContainerConfig.parse, options.vmid, backup.saved.config, backups.CONFIG)
    name = options.archive
    parsed = parse_backup_name(f":backup/{Path(name).name}" if name.startswith("/") else name)
    volumes = {key: disk.file for key, disk in saved.disks.items()}
    return replaced_disks.since_backup(ctx.store, present, parsed[2].timestamp() if parsed else 0, volumes)


async def _source(ctx: Context, options: RestoreOptions) -> tuple[Backup, str]:
    """Returns a restore's backup, and the identity of that backup's container."""
    if options.archive_node and (remote := await ctx.service(RemoteBackups).open(ctx, options)):
        return remote
    return await open_backup(ctx, options.archive, "ostemplate"), await identity_of_backup(ctx, options)


def _takes_containers(ctx: Context, entry: StorageEntry) -> bool:
    return (
        "rootdir" in entry.content
        and not entry.disabled
        and ctx.store.node in (entry.nodes or {ctx.store.node})
    )
