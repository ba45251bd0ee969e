"""Checks which files and volumes the caller may use as a guest's drives.

A drive may use one of the guest's own volumes, or an ISO image as a CD. To attach another guest's volume, the
caller needs ``VM.Config.Disk`` on that guest. To copy the volume, the caller needs ``VM.Clone``.
``Datastore.Allocate`` on the storage permits both.

Some programs, such as the Kubernetes CSI plugin, name their volumes after an unused VM id. These programs
need ``Datastore.Allocate``, or the privilege on ``/vms``. ``storage/rights.py`` says whose a volume is.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.api.declaration import Context
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model.claims import references_of
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import content_type_error, is_cloudinit, is_disk_key, parse_drives
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.registry import Registry
from kvorum.guests.vm.cloudinit.drive import new_drive_storage
from kvorum.storage.names import base_of, content, file_name, is_cloudinit_volume, owner
from kvorum.storage.rights import covers_earlier_vms, require_disk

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
        _check_path(ctx, key, file)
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
    _check_attached(ctx, vmid, disk, volume, config)


def _check_path(ctx: Context, key: str, file: str) -> None:
    if file.startswith("/") and not ctx.identity.is_root:
        raise PermissionDenied(f"{key}: only root can use the path '{file}'")


def _check_attached(
    ctx: Context, vmid: int, disk: Disk, volume: VolumeId, config: GuestConfig | None
) -> None:
    """Check that the caller may attach an existing volume. The guest may keep what it has."""
    refs = volume_references(config) if config is not None else []
    refs = [ref for ref in refs if ref.volume == volume and not ref.snapshot]
    writable = any(not ref.key.startswith("unused") and not _is_read_only(ref.disk) for ref in refs)
    if not writable and not (_is_read_only(disk) and any(_is_read_only(ref.disk) for ref in refs)):
        check_volume(ctx, vmid, volume, ATTACH)
        _check_not_of_container(ctx, volume)
    if (base := base_of(volume)) is not None and owner(base) != vmid and not refs:
        require_disk(ctx, base, COPY)


def _check_not_of_container(ctx: Context, volume: VolumeId) -> None:
    """Raise ``PermissionDenied`` if a tenant's VM would get a container's volume.

    The VM could write any blocks to the volume, and the node's kernel would then mount them. The names are
    compared without their storages, because two storages may share a folder.
    """
    if ctx.identity.is_root or content(volume) != "images":
        return
    named = references_of(ctx.store, GuestType.CONTAINER, file_name(volume))
    users = [ref.vmid for ref in named if file_name(ref.volume) == file_name(volume)]
    if (vmid := owner(volume)) is not None and Registry(ctx.store).type_of(vmid) is GuestType.CONTAINER:
        users.append(vmid)
    if users:
        raise PermissionDenied(f"only root can give '{volume}' to a VM, because it belongs to CT {users[0]}")


def check_rolled_back(ctx: Context, settings: Mapping[str, str], config: GuestConfig) -> None:
    """Check that the caller may bring back these drives of a snapshot. Raises ``PermissionDenied``."""
    for key, disk in parse_drives(settings).items():
        _check_path(ctx, key, disk.file)
        if disk.volume is not None and owner(disk.volume) != config.vmid:
            _check_attached(ctx, config.vmid, disk, disk.volume, config)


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
        _check_not_of_container(ctx, volume)
    # A new cloud-init drive takes over the volume of an earlier VM, and rewrites it only at the next start.
    if is_cloudinit_volume(volume) and not covers_earlier_vms(
        ctx, owner(volume) or vmid, COPY, volume.storage
    ):
        raise PermissionDenied(
            f"Permission check failed (/storage/{volume.storage}, Datastore.Allocate): '{volume}'"
        )


def check_volume(ctx: Context, vmid: int, volume: VolumeId, privilege: str) -> None:
    """Check that the caller may use ``volume`` for the guest ``vmid``. Raises ``PermissionDenied``.

    The guest's own volumes are always permitted. ISO images are permitted too, because they have no owner.
    For any other disk image, the caller needs ``privilege`` on the guest that owns it, or
    ``Datastore.Allocate`` on the storage.
    """
    if content(volume) == "images":
        require_disk(ctx, volume, privilege, for_vmid=vmid)


def check_resized(ctx: Context, config: GuestConfig, key: str) -> None:
    """Check that the caller may resize a drive's volume. Raises ``PermissionDenied`` and ``GuestError``."""
    if (disk := config.disks.get(key)) is None:
        return
    if problem := content_type_error(disk):
        raise GuestError(f"{config.label}: {key}: {problem}")
    if disk.volume is not None:
        check_volume(ctx, config.vmid, disk.volume, ATTACH)
        ctx.require(f"/storage/{disk.volume.storage}", "Datastore.AllocateSpace")


def check_copied(ctx: Context, vmid: int, settings: Mapping[str, str]) -> None:
    """Check that the caller may clone the volumes of a guest's drives.

    Raises ``PermissionDenied`` if a privilege is missing, and ``GuestError`` for a volume of the wrong
    content type.
    """
    for key, disk in parse_drives(settings).items():
        if disk.volume is None or is_cloudinit(disk):
            continue
        if problem := content_type_error(disk):
            raise GuestError(f"{Registry(ctx.store).label(vmid)} can't be cloned: {key}: {problem}")
        check_volume(ctx, vmid, disk.volume, COPY)
