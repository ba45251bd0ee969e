"""Checks the permissions for a restore. ``qmrestore`` and ``POST /nodes/{node}/qemu`` both use this."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.backup.damage import noting_damage
from kvorum.backup.restore.remote import RemoteArchives
from kvorum.backup.restore.restore import Prepared, Restores
from kvorum.backup.worker.jobs import Archive
from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.guests.container.inside.backups import is_tar
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.clone.template import Templates
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.rate import rate_kib_s
from kvorum.guests.operations.restoring import RestoreOptions, Restoring, identity_of_backup, locate_archive
from kvorum.guests.operations.rights import (
    Request,
    allowed_tags,
    check_rights,
    check_target,
    kept_for_root,
    restored_filter,
)
from kvorum.guests.operations.snapshots import undo
from kvorum.guests.operations.volumes.preconditions import unless_slow
from kvorum.storage import Storages, identities
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.prune import is_of_container


class RestoreWork(Restoring):
    """Checks the permissions for a restore request, and returns the task that restores the guest."""

    def __init__(self, restores: Restores, remote: RemoteArchives) -> None:
        self._restores = restores
        self._remote = remote

    async def work(self, ctx: Context, options: RestoreOptions) -> Work:
        registry, vmid = ctx.service(GuestManager).registry, options.vmid
        if options.live and options.skips_damage:  # only root can ask for that
            return await self._restores.live.past_damage(vmid, options.archive)
        config = registry.vm_config(vmid) if registry.exists(vmid) else None
        request = Request(
            Kind.RESTORE, vmid, config, chosen=options.changes or {}, source=vmid, pool=options.pool,
            start=options.start,
        )  # fmt: skip
        check_target(ctx, request)
        if options.shutdown:
            ctx.require(request.path, "VM.PowerMgmt")
        if config is None:
            if options.force and registry.owner(vmid) is not None:
                registry.file(vmid)  # the error names the VM's node
            options = replace(options, force=False)  # the rights are checked for a new VM only
        options, warnings = await undo.for_restore(ctx, options, config) if config else (options, [])
        remote = await self._remote.find(ctx, options)
        archive = remote or await find_archive(ctx, options.archive)
        if is_tar(options.archive) or is_of_container(options.archive):
            message = f"'{options.archive}' is the backup of a container; restore it with 'pct restore'"
            raise ParameterError({"archive": message})
        is_own = remote is None and not options.archive.startswith("/")
        storages, volume = ctx.service(Storages), VolumeId.parse(options.archive) if is_own else None
        async with noting_damage(storages, volume):
            prepared = await self._restores.prepare(options, archive, mac_prefix(ctx))
        identity = remote.examined.identity if remote else await identity_of_backup(ctx, options)
        if config is None:
            prepared = replace(prepared, identity=identity)
        else:
            prepared = _with_kept_settings(ctx, prepared, config)
        prepared = _with_allowed_tags(ctx, prepared, config)
        source = vmid if identity and identity == identities.token_of(ctx.store, vmid) else None
        check_rights(
            ctx, replace(request, source=source, inherited=prepared.plan.settings, storages=prepared.storages)
        )
        if config is None:  # over a VM, the task may first make room
            async with unless_slow():
                await storages.space.check(prepared.needs([]))
        rate = rate_kib_s(ctx, "restore", options.rate_kib_s, prepared.storages)
        if is_template := prepared.plan.is_of_template and options.gives_template(config):
            settings = {**prepared.plan.settings, "template": "1"}
            prepared = replace(prepared, plan=replace(prepared.plan, settings=settings))

        async def run(log: TaskLog) -> None:
            for warning in warnings:
                log.warn(warning)
            if config is not None and registry.exists(vmid):
                await undo.make_room(ctx, vmid, prepared.needs(own_volumes(config)), log)
            async with noting_damage(storages, volume):
                keeping = undo.keeping(
                    ctx, vmid, log, wanted=options.keeps_present, is_promised=options.is_planned
                )
                await self._restores.restore(
                    prepared, rate_kib_s=rate, keeping=keeping, who=ctx.identity.name, log=log
                )
            if is_template:
                await ctx.service(Templates).complete(vmid, who=ctx.identity.name, log=log)

        return Work("qmrestore", str(options.vmid), run, result=f"VM {vmid} is restored")


async def find_archive(ctx: Context, archive: str, parameter: str = "archive") -> Archive:
    """Returns the path of a backup's file, or the backup's snapshot.

    First checks that the caller may read the backup, and activates its storage. Raises ``PermissionDenied``
    and ``KvorumError``.
    """
    found = await locate_archive(ctx, archive, parameter)
    if isinstance(found, Path):
        return str(found)
    kind = ctx.service(Storages).of(found)
    assert isinstance(kind, BackupStorage)
    snapshot: Archive = await kind.snapshot_of(found)
    return snapshot


def _with_kept_settings(ctx: Context, prepared: Prepared, config: VmConfig) -> Prepared:
    """Returns a restore that keeps those settings of the overwritten VM that the caller may not remove."""
    plan = prepared.plan
    kept = kept_for_root(ctx, plan.settings, config)
    warnings = [f"{key}: the VM keeps this setting, because only root can remove it" for key in sorted(kept)]
    filter = restored_filter(ctx, plan.settings, plan.firewall or "", config)
    plan = replace(
        plan, settings={**plan.settings, **kept, **filter.cards}, firewall=filter.rules,
        warnings=(*plan.warnings, *warnings, *filter.warnings),
    )  # fmt: skip
    return replace(prepared, plan=plan)


def _with_allowed_tags(ctx: Context, prepared: Prepared, config: VmConfig | None) -> Prepared:
    settings = dict(prepared.plan.settings)
    if tags := allowed_tags(ctx, settings.pop("tags", ""), config):
        settings["tags"] = tags
    return replace(prepared, plan=replace(prepared.plan, settings=settings))
