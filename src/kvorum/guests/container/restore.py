"""Restores a container from a tar backup. ``creation`` makes the volumes and commits."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from kvorum.core.errors import ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.guests.cluster_options import mac_prefix
from kvorum.guests.container import inside
from kvorum.guests.container.config import ContainerConfig
from kvorum.guests.container.creation import Creation, Plan, with_macs
from kvorum.guests.container.inside import backups
from kvorum.guests.container.restore_plan import plan_of
from kvorum.guests.gate import Kind
from kvorum.guests.rate import RateLimiter, rate_kib_s
from kvorum.guests.registry import Registry
from kvorum.guests.restoring import RestoreOptions, identity_of_backup, locate_archive
from kvorum.guests.rights import Request, check_target, kept_for_root
from kvorum.interface import Context, TaskLog, Work
from kvorum.storage import StorageEntry, Storages, identities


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
    archive = await _archive(ctx, options.archive)
    saved = await backups.read_saved(archive)
    usable = {entry.id for entry in ctx.service(Storages).config().entries if _takes_containers(ctx, entry)}
    restored = plan_of(saved.config, options, present, usable.__contains__)
    config, warnings = restored.config, list(restored.warnings)
    if present is not None and (kept := kept_for_root(ctx, config.settings, present)):
        warnings += [
            f"{key}: the container keeps this setting, because only root can remove it" for key in kept
        ]
        config = config.edit(kept)
    config = config.edit(with_macs(config.settings, mac_prefix(ctx)))
    storages = {mount.volume.storage for mount in config.mounts.values() if mount.volume is not None}
    rate = rate_kib_s(ctx, "restore", options.rate_kib_s, storages)

    async def fill(tree: inside.Tree, config: ContainerConfig, log: TaskLog) -> Mapping[str, str]:
        for warning in warnings:
            log.warn(warning)
        without, pace = (backups.FOLDER, *restored.untouched.values()), RateLimiter(rate * 1024).wait
        await inside.unpack(
            tree, archive, log, ignore_errors=ignore_errors, without=without, pace=pace if rate else None
        )
        if password or ssh_keys:
            await inside.personalise(
                tree, log, password=password, ssh_keys=ssh_keys, ostype=config.ostype, is_new=False
            )
        return {}

    identity = await identity_of_backup(ctx, options)
    is_own = bool(identity) and identity == identities.token_of(ctx.store, vmid)
    plan = Plan(
        config, fill, options.archive, replaces=present, pool=options.pool, start=options.start,
        is_restore=True, chosen=changes, source_vmid=vmid if is_own else None, identity=identity,
        firewall=saved.firewall,
    )  # fmt: skip
    return await Creation(ctx).work(plan)


def _takes_containers(ctx: Context, entry: StorageEntry) -> bool:
    return (
        "rootdir" in entry.content
        and not entry.disabled
        and ctx.store.node in (entry.nodes or {ctx.store.node})
    )


async def _archive(ctx: Context, name: str) -> Path:
    found = await locate_archive(ctx, name, "ostemplate")
    if not isinstance(found, Path):
        message = (
            f"'{name}' is not a tar archive, and Kvorum can't read a backup server's format for containers; "
            "back the container up to a directory, NFS or SMB storage, and restore that file"
        )
        raise ParameterError({"ostemplate": message})
    return found
