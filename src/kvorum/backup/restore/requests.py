"""Checks the permissions for a restore. ``qmrestore`` and ``POST /nodes/{node}/qemu`` both use this."""

from __future__ import annotations

from dataclasses import replace

from kvorum.backup.restore.restore import Prepared, Restores
from kvorum.backup.worker.jobs import Archive
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.guests import GuestManager
from kvorum.guests.cluster_options import mac_prefix
from kvorum.guests.rate import rate_kib_s
from kvorum.guests.restoring import RestoreOptions, Restoring
from kvorum.guests.rights.settings import check_change, check_host_resources, check_may_create, is_root
from kvorum.guests.rights.volumes import check_drive_rights
from kvorum.interface import Context, TaskLog, Work
from kvorum.storage import Storages
from kvorum.storage.kinds.restic.storage import ResticStorage
from kvorum.storage.names import content
from kvorum.storage.prune import parse_backup_name


class RestoreWork(Restoring):
    """Checks the permissions for a restore request, and returns the task that restores the guest."""

    def __init__(self, restores: Restores) -> None:
        self._restores = restores

    async def work(self, ctx: Context, options: RestoreOptions) -> Work:
        _check_vm(ctx, options)
        if ctx.service(GuestManager).registry.owner(options.vmid) is None:
            options = replace(options, force=False)  # the rights were checked for a new VM only
        archive = await find_archive(ctx, options.archive)
        prepared = await self._restores.prepare(options, archive, mac_prefix(ctx))
        check_content(ctx, prepared, options.vmid)
        rate = rate_kib_s(ctx, "restore", options.rate_kib_s, prepared.storages)

        async def run(log: TaskLog) -> None:
            await self._restores.restore(prepared, rate_kib_s=rate, who=ctx.identity.name, log=log)

        return Work("qmrestore", str(options.vmid), run)


async def find_archive(ctx: Context, archive: str) -> Archive:
    """Returns the path of a backup's file, or the backup's restic snapshot.

    First checks that the caller may read the backup, and activates its storage. Raises ``PermissionDenied``
    and ``KvorumError``.
    """
    if archive == "-":
        message = "a backup can't be read from standard input; save it as a file, and enter its path"
        raise ParameterError({"archive": message})
    if archive.startswith("/"):
        if not is_root(ctx):
            raise PermissionDenied(f"only root can use the path '{archive}'")
        return archive
    try:
        volume = VolumeId.parse(archive)
    except ValueError as error:
        raise ParameterError({"archive": str(error)}) from None
    if content(volume) != "backup":
        raise ParameterError({"archive": f"'{volume}' is not a backup; write STORAGE:backup/FILE"})
    acl_path, parsed = f"/storage/{volume.storage}", parse_backup_name(str(volume))
    if not ctx.allowed(acl_path, "Datastore.Allocate"):
        ctx.require(acl_path, "Datastore.AllocateSpace")
        if parsed is None or not ctx.allowed(f"/vms/{parsed[1]}", "VM.Backup"):
            required = f"/vms/{parsed[1]}, VM.Backup" if parsed else f"{acl_path}, Datastore.Allocate"
            raise PermissionDenied(f"Permission check failed ({required}): '{volume}'")
    kind = ctx.service(Storages).of(volume)
    if isinstance(kind, ResticStorage):
        return await kind.snapshot_of(volume)
    path = kind.file(volume)
    await kind.activate()
    return str(path)


def _check_vm(ctx: Context, options: RestoreOptions) -> None:
    """Check that the caller may create or overwrite the VM.

    VM.Backup is enough to overwrite a VM. Choosing a pool, changing settings or starting the VM needs further
    privileges.
    """
    registry, path = ctx.service(GuestManager).registry, f"/vms/{options.vmid}"
    exists = registry.exists(options.vmid)
    if exists and not options.pool and ctx.allowed(path, "VM.Backup"):
        if options.changes and not ctx.allowed(path, "VM.Allocate"):
            check_change(ctx, options.changes, (), registry.config(options.vmid))
        if options.start and not (ctx.allowed(path, "VM.Allocate") or ctx.allowed(path, "VM.PowerMgmt")):
            raise PermissionDenied(f"Permission check failed ({path}, VM.PowerMgmt)")
    else:
        check_may_create(ctx, options.vmid, options.pool or None)
        if exists and options.force:
            check_may_create(ctx, options.vmid, None)  # a privilege on the pool allows only new VMs


def check_content(ctx: Context, prepared: Prepared, vmid: int) -> None:
    """Check that the caller may use the target storages and the backup's settings.

    The settings need a check because somebody else may have written the backup. When overwriting a guest, the
    caller may reuse that guest's bridges and cloud-init snippets. Raises ``PermissionDenied``.
    """
    registry = ctx.service(GuestManager).registry
    existing = registry.config(vmid) if registry.exists(vmid) else None
    check_host_resources(ctx, prepared.plan.settings, existing)
    check_drive_rights(ctx, vmid, prepared.plan.settings, existing)
    for storage in sorted(prepared.storages):
        ctx.require(f"/storage/{storage}", "Datastore.AllocateSpace")
