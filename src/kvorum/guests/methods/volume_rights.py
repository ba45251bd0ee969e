"""Checks which files and volumes the caller may use as a guest's drives.

A drive may use one of the guest's own volumes, or an ISO image as a CD. To use a volume of another guest, the
caller needs a privilege on that guest, or ``Datastore.Allocate`` on the storage.

Some programs, such as the Kubernetes CSI plugin, name their volumes after ids that no guest has. These
programs need ``Datastore.Allocate`` to use their volumes.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.guests.cloudinit.drive import new_drive_storage
from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.drives import (
    base_owner,
    content,
    content_type_error,
    is_cloudinit,
    is_disk_key,
    owner,
    parse_drives,
)
from kvorum.guests.errors import GuestError
from kvorum.guests.methods.setting_rights import is_root
from kvorum.guests.volumes.references import volume_references
from kvorum.interface import Context

ATTACH, COPY = "VM.Config.Disk", "VM.Clone"
"""The privileges needed on another guest to attach its volume (``ATTACH``) or to copy it (``COPY``)."""


def check_drive_rights(
    ctx: Context, vmid: int, settings: Mapping[str, str], present: GuestConfig | None
) -> None:
    """Check that the caller may use the drives and the ``vmstatestorage`` in these settings.

    ``present`` is the guest's current configuration, or ``None`` for a new guest. Raises ``PermissionDenied``
    if a privilege is missing, and ``ParameterError`` for a volume that can't be used as a disk.
    """
    for key, value in settings.items():
        if is_disk_key(key) or (key.startswith("unused") and key[6:].isdigit()):
            _check_drive(ctx, vmid, key, Disk.parse(value), present)
        elif key == "vmstatestorage" and (present is None or value != present.text(key)):
            ctx.require(f"/storage/{value}", "Datastore.AllocateSpace")


def _check_drive(ctx: Context, vmid: int, key: str, disk: Disk, present: GuestConfig | None) -> None:
    source = disk.options.get("import-from", "")
    for file in (disk.file, source):
        if file.startswith("/") and not is_root(ctx):
            raise PermissionDenied(f"{key}: only root can use the path '{file}'")
        if ":" in file and not file.startswith("/"):
            ctx.require(f"/storage/{VolumeId.parse(file).storage}", "Datastore.AllocateSpace")
    if ":" in source and not source.startswith("/"):
        _check_source(ctx, vmid, key, VolumeId.parse(source))
    volume = disk.volume
    made = not disk.is_cdrom and (source or disk.new_size_gib is not None)
    if volume is None or made or new_drive_storage(disk) is not None:
        return
    if why := content_type_error(disk):
        raise ParameterError({key: why})
    has = volume_references(present) if present is not None else []
    has = [each for each in has if each.volume == volume and not each.snapshot]
    writable = any(not each.key.startswith("unused") and not _only_read(each.disk) for each in has)
    if not writable and not (_only_read(disk) and any(_only_read(each.disk) for each in has)):
        check_volume(ctx, vmid, volume, ATTACH)
    base = base_owner(volume)
    if base not in (None, vmid) and not has:
        _require_on_owner(ctx, base, volume, COPY)


def _only_read(disk: Disk) -> bool:
    return disk.is_cdrom or disk.flag("ro")


def _check_source(ctx: Context, vmid: int, key: str, volume: VolumeId) -> None:
    """Check that the caller may use a volume as ``import-from``."""
    if (kind := content(volume)) not in ("images", "import"):
        raise ParameterError(
            {
                key: f"import-from: '{volume}' has the content type '{kind}'; choose a volume of the type "
                f"'images' or 'import'"
            }
        )
    if kind == "images":
        check_volume(ctx, vmid, volume, COPY)


def check_volume(ctx: Context, vmid: int, volume: VolumeId, privilege: str) -> None:
    """Check that the caller may use ``volume`` for the guest ``vmid``. Raises ``PermissionDenied``.

    The guest's own volumes are always permitted. ISO images are permitted too, because they have no owner.
    For any other disk image, the caller needs ``privilege`` on the guest that owns it, or
    ``Datastore.Allocate`` on the storage.
    """
    if content(volume) == "images" and (whose := owner(volume)) != vmid:
        _require_on_owner(ctx, whose, volume, privilege)


def check_resized(ctx: Context, config: GuestConfig, key: str) -> None:
    """Check that the caller may resize a drive's volume. Raises ``PermissionDenied`` and ``GuestError``."""
    if (disk := config.disks.get(key)) is None:
        return
    if why := content_type_error(disk):
        raise GuestError(f"VM {config.vmid}: {key}: {why}")
    if disk.volume is not None:
        check_volume(ctx, config.vmid, disk.volume, ATTACH)
        ctx.require(f"/storage/{disk.volume.storage}", "Datastore.AllocateSpace")


def check_copied(ctx: Context, config: GuestConfig, settings: Mapping[str, str]) -> None:
    """Check that the caller may clone the volumes of a guest's drives.

    Raises ``PermissionDenied`` if a privilege is missing, and ``GuestError`` for a volume of the wrong
    content type.
    """
    for key, disk in parse_drives(settings).items():
        if disk.volume is None or is_cloudinit(disk):
            continue
        if why := content_type_error(disk):
            raise GuestError(f"VM {config.vmid} can't be cloned: {key}: {why}")
        check_volume(ctx, config.vmid, disk.volume, COPY)


def _require_on_owner(ctx: Context, whose: int | None, volume: VolumeId, privilege: str) -> None:
    """Require ``privilege`` on the guest that owns the volume, or ``Datastore.Allocate`` on the storage."""
    storage = f"/storage/{volume.storage}"
    if ctx.allowed(storage, "Datastore.Allocate"):
        return
    if whose is None:
        raise PermissionDenied(f"Permission check failed ({storage}, Datastore.Allocate): '{volume}'")
    if not ctx.allowed(f"/vms/{whose}", privilege):
        raise PermissionDenied(
            f"Permission check failed (/vms/{whose}, {privilege}): '{volume}' belongs to VM {whose}"
        )
