"""Decides who may use a VM's disks and backups.

A privilege on a VM covers the data of that VM, and not the data of an earlier VM with the same id (see
``identities``). ``Datastore.Allocate`` covers everything on its storage. A privilege on ``/vms`` covers the
data of all VMs, including the earlier ones.
"""

from __future__ import annotations

from kvorum.api.declaration import Context
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import PermissionDenied
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.storage import identities, names, prune
from kvorum.storage.errors import NoVolume
from kvorum.storage.model import Volume

BACKUP = "VM.Backup"
_RESTORE = ", who can restore it for you (qmrestore with --pool) or delete it"


def covers_earlier_vms(ctx: Context, vmid: int, privilege: str, storage: str = "") -> bool:
    """Returns whether the caller may use the data of any VM that has or had this id."""
    if storage and _manages(ctx, storage):
        return True
    return ctx.allowed("/vms", privilege) and ctx.allowed(f"/vms/{vmid}", privilege)


def refusal_of_earlier(ctx: Context, vmid: int, what: str, needed: str, wish: str = "") -> PermissionDenied:
    """Returns the error for data that is not of the present VM. ``needed`` is a path and a privilege."""
    is_taken = identities.read(ctx.store, vmid) is not None
    noun = GuestType.of_id(ctx.store.guests(), vmid).noun
    reason = (
        f"may belong to an earlier {noun} with the id" if is_taken else "belongs to no VM, as none has the id"
    )
    return PermissionDenied(
        f"Permission check failed ({needed}): {what} {reason} {vmid}; ask an administrator{wish}"
    )


def may_use(ctx: Context, volume: Volume, privilege: str) -> bool:
    """Returns whether the caller may use a volume that ``Storages.content`` has listed."""
    id, vmid = VolumeId.parse(volume.volid), volume.vmid
    if vmid is None:  # a renamed backup may be of any VM
        return volume.content != "backup" or _manages(ctx, id.storage) or ctx.allowed("/vms", privilege)
    if covers_earlier_vms(ctx, vmid, privilege, id.storage):
        return True
    if not ctx.allowed(f"/vms/{vmid}", privilege):
        return False
    return is_own_backup(ctx, volume) if volume.content == "backup" else is_own_disk(ctx, id)


def is_own_backup(ctx: Context, backup: Volume) -> bool:
    """Returns whether a listed backup is of a VM that exists."""
    exists = backup.vmid is not None and identities.configuration(ctx.store, backup.vmid) is not None
    return exists and not backup.earlier


def is_own_disk(ctx: Context, volume: VolumeId) -> bool:
    """Returns whether a disk belongs to the VM that has the id in the disk's name now."""
    from kvorum.storage.storages import Storages  # pveproxy imports this module too

    entries = ctx.service(Storages).config().entries
    shared = any(entry.shared for entry in entries if entry.id == volume.storage)
    return identities.has_disk(ctx.store, volume, shared=shared)


def require_disk(ctx: Context, volume: VolumeId, privilege: str, *, for_vmid: int | None = None) -> None:
    """Raise ``PermissionDenied`` unless the caller has ``privilege`` on the VM that a disk belongs to.

    The VM ``for_vmid`` needs no privilege for its own disks.
    """
    vmid, storage = names.owner(volume), f"/storage/{volume.storage}, Datastore.Allocate"
    if _manages(ctx, volume.storage):
        return
    if vmid is None:
        raise PermissionDenied(f"Permission check failed ({storage}): '{volume}'")
    if vmid != for_vmid and not ctx.allowed(f"/vms/{vmid}", privilege):
        label = GuestType.of_id(ctx.store.guests(), vmid).label(vmid)
        raise PermissionDenied(
            f"Permission check failed (/vms/{vmid}, {privilege}): '{volume}' belongs to {label}"
        )
    if not (covers_earlier_vms(ctx, vmid, privilege) or is_own_disk(ctx, volume)):
        raise refusal_of_earlier(ctx, vmid, f"'{volume}'", storage)


async def find_backup(ctx: Context, volume: VolumeId) -> Volume | None:
    """Returns a backup that has a standard name, or ``None``. Raises ``StorageError``."""
    if (parsed := prune.parse_backup_name(str(volume))) is None:
        return None
    from kvorum.storage.storages import Storages  # pveproxy imports this module too

    backups = await ctx.service(Storages).content(volume.storage, parsed[1], ("backup",))
    return next((backup for backup in backups if backup.volid == str(volume)), None)


async def require_backup(ctx: Context, volume: VolumeId) -> None:
    """Raise ``PermissionDenied`` unless the caller may read and change a backup.

    Any other volume needs ``Datastore.Allocate``. A removal also needs ``require_deletion``. Also raises
    ``StorageError``.
    """
    storage, parsed = f"/storage/{volume.storage}", prune.parse_backup_name(str(volume))
    if _manages(ctx, volume.storage):
        return
    if parsed is None:
        raise PermissionDenied(f"Permission check failed ({storage}, Datastore.Allocate): '{volume}'")
    ctx.require(storage, "Datastore.AllocateSpace")
    _, vmid, at = parsed
    if not ctx.allowed(f"/vms/{vmid}", BACKUP):
        if identities.configuration(ctx.store, vmid) is None:  # a destroyed VM has left its pool and its ACLs
            raise refusal_of_earlier(ctx, vmid, f"'{volume}'", f"/vms/{vmid}, {BACKUP}", _RESTORE)
        raise PermissionDenied(f"Permission check failed (/vms/{vmid}, {BACKUP}): '{volume}'")
    if covers_earlier_vms(ctx, vmid, BACKUP):
        return
    backup, identity = await find_backup(ctx, volume), identities.read(ctx.store, vmid)
    if backup is not None:
        is_own = is_own_backup(ctx, backup)
    elif identity is not None and identity.token != identities.ORIGINAL and at.timestamp() > identity.since:
        # The file may be another cluster's: on a storage that lists no backups, or about to be written.
        raise NoVolume(f"volume '{volume}' does not exist, or its storage does not allow backups").because(
            ErrorCode.VOLUME_MISSING, volume=str(volume)
        )
    else:
        is_own = identity is not None and identity.owns_backup(None)
    if not is_own:
        raise refusal_of_earlier(ctx, vmid, f"'{volume}'", f"{storage}, Datastore.Allocate", _RESTORE)


def may_delete(ctx: Context, storage: str, backup: Volume | None) -> bool:
    """Returns whether the caller may delete and unpin a listed backup that the caller may use."""
    made = backup.made if backup is not None else None
    return _manages(ctx, storage) or (made is not None and made.is_by(ctx.identity.name))


async def require_deletion(ctx: Context, volume: VolumeId) -> None:
    """Raise ``PermissionDenied`` unless ``may_delete`` is true. Also raises ``StorageError``."""
    storage = volume.storage
    if not (_manages(ctx, storage) or may_delete(ctx, storage, await find_backup(ctx, volume))):
        raise PermissionDenied(
            f"Permission check failed (/storage/{storage}, Datastore.Allocate): '{volume}' is not a backup "
            "that you have made; ask an administrator to delete or unprotect it"
        )


def _manages(ctx: Context, storage: str) -> bool:
    return ctx.allowed(f"/storage/{storage}", "Datastore.Allocate")
