"""Checks the permissions for a restore. ``qmrestore`` and ``POST /nodes/{node}/qemu`` both use this."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

from kvorum.backup.restore.restore import Prepared, Restores
from kvorum.backup.worker.jobs import Archive
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.guests import GuestManager
from kvorum.guests.cluster_options import mac_prefix
from kvorum.guests.gate import Kind
from kvorum.guests.rate import rate_kib_s
from kvorum.guests.restoring import RestoreOptions, Restoring
from kvorum.guests.rights import Request, check_rights, check_target, kept_for_root
from kvorum.guests.vm.config import VmConfig
from kvorum.interface import Context, TaskLog, Work
from kvorum.storage import Storages, identities
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.host import programs
from kvorum.storage.kinds.directory.attributes import identity_path
from kvorum.storage.names import content
from kvorum.storage.prune import parse_backup_name
from kvorum.storage.rights import find_backup, require_backup

IDENTITY_DEADLINE_S = 60.0


class RestoreWork(Restoring):
    """Checks the permissions for a restore request, and returns the task that restores the guest."""

    def __init__(self, restores: Restores) -> None:
        self._restores = restores

    async def work(self, ctx: Context, options: RestoreOptions) -> Work:
        registry, vmid = ctx.service(GuestManager).registry, options.vmid
        config = registry.vm_config(vmid) if registry.exists(vmid) else None
        request = Request(
            Kind.RESTORE, vmid, config, chosen=options.changes or {}, source=vmid, pool=options.pool,
            start=options.start,
        )  # fmt: skip
        check_target(ctx, request)
        if config is None:
            if options.force and registry.owner(vmid) is not None:
                registry.file(vmid)  # the error names the VM's node
            options = replace(options, force=False)  # the rights are checked for a new VM only
        archive = await find_archive(ctx, options.archive)
        prepared = await self._restores.prepare(options, archive, mac_prefix(ctx))
        identity = await _identity_of_backup(ctx, options)
        if config is None:
            prepared = replace(prepared, identity=identity)
        else:
            prepared = _with_roots_settings(ctx, prepared, config)
        source = vmid if identity and identity == identities.token_of(ctx.store, vmid) else None
        check_rights(
            ctx, replace(request, source=source, inherited=prepared.plan.settings, storages=prepared.storages)
        )
        rate = rate_kib_s(ctx, "restore", options.rate_kib_s, prepared.storages)

        async def run(log: TaskLog) -> None:
            await self._restores.restore(prepared, rate_kib_s=rate, who=ctx.identity.name, log=log)

        return Work("qmrestore", str(options.vmid), run)


async def find_archive(ctx: Context, archive: str) -> Archive:
    """Returns the path of a backup's file, or the backup's snapshot.

    First checks that the caller may read the backup, and activates its storage. Raises ``PermissionDenied``
    and ``KvorumError``.
    """
    if archive == "-":
        message = "a backup can't be read from standard input; save it as a file, and enter its path"
        raise ParameterError({"archive": message})
    if archive.startswith("/"):
        if not ctx.identity.is_root:
            raise PermissionDenied(f"only root can use the path '{archive}'")
        return archive
    try:
        volume = VolumeId.parse(archive)
    except ValueError as error:
        raise ParameterError({"archive": str(error)}) from None
    if content(volume) != "backup":
        raise ParameterError({"archive": f"'{volume}' is not a backup; write STORAGE:backup/FILE"})
    await require_backup(ctx, volume)
    kind = ctx.service(Storages).of(volume)
    if isinstance(kind, BackupStorage):
        snapshot: Archive = await kind.snapshot_of(volume)
        return snapshot
    path = kind.file(volume)
    await kind.activate()
    return str(path)


async def _identity_of_backup(ctx: Context, options: RestoreOptions) -> str:
    """Returns the identity of a backup's VM, or "" if that VM had another id than the restored one."""
    archive = options.archive
    parsed = parse_backup_name(f":backup/{Path(archive).name}" if archive.startswith("/") else archive)
    if parsed is None or parsed[1] != options.vmid:
        return ""
    if not archive.startswith("/"):
        backup = await find_backup(ctx, VolumeId.parse(archive))
        return (backup.identity if backup is not None else None) or identities.ORIGINAL
    try:
        command = ("head", "--bytes=64", "--", str(identity_path(Path(archive))))
        text = await asyncio.to_thread(programs.run, command, IDENTITY_DEADLINE_S)
    except programs.ProgramFailed:
        return identities.ORIGINAL
    return identities.token_in(text) or identities.ORIGINAL


def _with_roots_settings(ctx: Context, prepared: Prepared, config: VmConfig) -> Prepared:
    """Returns a restore that keeps those settings of the overwritten VM that the caller may not remove."""
    plan = prepared.plan
    kept = kept_for_root(ctx, plan.settings, config)
    warnings = [f"{key}: the VM keeps this setting, because only root can remove it" for key in sorted(kept)]
    plan = replace(plan, settings={**plan.settings, **kept}, warnings=(*plan.warnings, *warnings))
    return replace(prepared, plan=plan)
