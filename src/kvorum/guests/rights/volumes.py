"""Checks which files and volumes the caller may use as a guest's drives.

A drive may use one of the guest's own volumes, or an ISO image as a CD. To attach another guest's volume, the
caller needs ``VM.Config.Disk`` on that guest. To copy the volume, the caller needs ``VM.Clone``.
``Datastore.Allocate`` on the storage permits both.

Some programs, such as the Kubernetes CSI plugin, name their volumes after an unused VM id. These programs
need ``Datastore.Allocate``.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.guests.cloudinit.drive import new_drive_storage
from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.drives import content_type_error, is_cloudinit, is_disk_key, parse_drives
from kvorum.guests.config.references import volume_references
from kvorum.guests.errors import GuestError
from kvorum.guests.rights.settings import is_root
from kvorum.interface import Context
from kvorum.storage.names import base_owner, content, owner

ATTACH, COPY = "VM.Config.Disk", "VM.Clone"
"""The privileges needed on another guest to attach its volume (``ATTACH``) or to copy it (``COPY``)."""


def check_drive_rights(
    ctx: Context, vmid: int, settings: Mapping[str, str], config: GuestConfig | None
) -> None:
    """Check that the caller may use the drives and the ``vmstatestorage`` in these settings.

    ``config`` is the guest's current configuration, or ``None`` for a new guest. Raises ``PermissionDenied``
    if a privilege is missing, and ``ParameterError`` for a volume that can't be used as a disk.
    """
    for key, value in settings.items():
        if is_disk_key(key) or (key.startswith("unused") and key[6:].isdigit()):
            _check_drive(ctx, vmid, key, Disk.parse(value), config)
        elif key == "vmstatestorage" and (config is None or value != config.text(key)):
            ctx.require(f"/storage/{value}", "Datastore.AllocateSpace")


def _check_drive(ctx: Context, vmid: int, key: str, disk: Disk, config: GuestConfig | None) -> None:
    source = disk.options.get("import-from", "")
    for file in (disk.file, source):
        if file.startswith("/") and not is_root(ctx):
            raise PermissionDenied(f"{key}: only root can use the path '{file}'")
        if ":" in file and not file.startswith("/"):
            ctx.require(f"/storage/{VolumeId.parse(file).storage}", "Datastore.AllocateSpace")
    if ":" in source and not source.startswith("/"):
        _check_source(ctx, vmid, key, VolumeId.parse(source))
    volume = disk.volume
    is_new = not disk.is_cdrom and (source or disk.new_size_gib is not None)
    if volume is None or is_new or new_drive_storage(disk) is not None:
        return
    if problem := content_type_error(disk):
        raise ParameterError({key: problem})
    refs = volume_references(config) if config is not None else []
    refs = [ref for ref in refs if ref.volume == volume and not ref.snapshot]
    writable = any(not ref.key.startswith("unused") and not _is_read_only(ref.disk) for ref in refs)
    if not writable and not (_is_read_only(disk) and any(_is_read_only(ref.disk) for ref in refs)):
        check_volume(ctx, vmid, volume, ATTACH)
    base = base_owner(volume)
    if base not in (None, vmid) and not refs:
        _require_on_owner(ctx, base, volume, COPY)


def _is_read_only(disk: Disk) -> bool:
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
    if content(volume) == "images" and (owner_vmid := owner(volume)) != vmid:
        _require_on_owner(ctx, owner_vmid, volume, privilege)


def check_resized(ctx: Context, config: GuestConfig, key: str) -> None:
    """Check that the caller may resize a drive's volume. Raises ``PermissionDenied`` and ``GuestError``."""
    if (disk := config.disks.get(key)) is None:
        return
    if problem := content_type_error(disk):
        raise GuestError(f"VM {config.vmid}: {key}: {problem}")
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
        if problem := content_type_error(disk):
            raise GuestError(f"VM {config.vmid} can't be cloned: {key}: {problem}")
        check_volume(ctx, config.vmid, disk.volume, COPY)


def _require_on_owner(ctx: Context, owner_vmid: int | None, volume: VolumeId, privilege: str) -> None:
    """Require ``privilege`` on the guest that owns the volume, or ``Datastore.Allocate`` on the storage."""
    storage = f"/storage/{volume.storage}"
    if ctx.allowed(storage, "Datastore.Allocate"):
        return
    if owner_vmid is None:
        raise PermissionDenied(f"Permission check failed ({storage}, Datastore.Allocate): '{volume}'")
    if not ctx.allowed(f"/vms/{owner_vmid}", privilege):
        raise PermissionDenied(
            f"Permission check failed (/vms/{owner_vmid}, {privilege}): '{volume}' belongs to VM {owner_vmid}"
        )
