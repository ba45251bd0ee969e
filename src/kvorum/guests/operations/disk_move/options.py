"""Checks whether a disk can be moved, and computes the configuration after the move. Does no I/O."""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.container.volumes.model import new_format
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.drives import is_foreign, parse_drives
from kvorum.guests.model.config.references import replaced
from kvorum.storage import Storages


@dataclass(frozen=True, slots=True)
class DiskMoveOptions:
    """The options for moving a disk to another storage or converting it to another format."""

    vmid: int
    key: str
    storage: str
    format: str | None = None
    delete: bool = False
    """Whether to remove the old volume. Otherwise it becomes ``unused``."""
    digest: str = ""
    rate_kib_s: int = 0
    who: str = "root@pam"
    always_copies: bool = False
    """Whether a disk is copied although it has the storage and the format. The copy is no linked clone."""


def disk_of(config: GuestConfig, key: str) -> Disk:
    """Returns a drive or an unused volume of a guest. Raises ``GuestError`` if it does not exist."""
    disk = {**config.disks, **config.unused}.get(key)
    if disk is None:
        keys = ", ".join([*config.disks, *config.unused]) or "none"
        raise GuestError(f"disk '{key}' does not exist; {config.label} has {keys}")
    return disk


def volume_of(config: GuestConfig, key: str) -> VolumeId:
    """Returns the volume of the drive ``key``, which is to be moved.

    Raises ``GuestError`` if the drive is a CD drive, or if it refers to a path instead of a volume.
    """
    disk = disk_of(config, key)
    volume = disk.volume
    if volume is None or disk.is_cdrom:
        raise GuestError(f"you can't move a CD drive or a path: {key} is '{disk.file}'")
    return volume


def snapshots_with(config: GuestConfig, volume: VolumeId) -> list[str]:
    """Returns the names of the guest's snapshots that refer to ``volume``."""
    names = []
    for name in config.document.sections:
        settings = {key: setting.value for key, setting in config.document.settings(name).items()}
        if name != "PENDING" and any(disk.file == str(volume) for disk in parse_drives(settings).values()):
            names.append(name)
    return names


def format_after(storages: Storages, config: GuestConfig, options: DiskMoveOptions) -> str:
    """Returns the new volume's format. By default, the disk keeps its snapshots, and else its format."""
    volume = volume_of(config, options.key)
    source, target = storages.of(volume), storages.get(options.storage)
    if not target.capabilities.formats:
        raise GuestError(
            f"storage '{options.storage}' can't store {config.type.noun} disks; choose another storage"
        ).because(ErrorCode.CONTENT_NOT_ALLOWED, storage=options.storage, content="images")
    if config.type is GuestType.CONTAINER:
        return new_format(target, options.format)
    if options.format or options.key == "tpmstate0":
        return options.format or "raw"
    is_small = options.key in STATE_DISKS
    return target.capabilities.format_of_copy(source.format(volume), source.capabilities, small=is_small)


def check(config: GuestConfig, options: DiskMoveOptions, format: str) -> None:
    """Raise ``GuestError`` if a move is not allowed.

    A move is refused if it would convert the TPM's state to a format other than raw, or remove a volume that
    a snapshot needs.
    """
    volume = volume_of(config, options.key)
    if options.key == "tpmstate0" and format != "raw":
        raise GuestError(
            f"tpmstate0 can't become {format}: swtpm can only use raw volumes; leave the format out"
        )
    if options.delete and (snapshots := snapshots_with(config, volume)):
        raise GuestError(
            f"can't move {options.key} and delete the source: snapshot '{snapshots[0]}' needs '{volume}'; "
            "delete its snapshots first, or move without --delete"
        ).because(ErrorCode.SNAPSHOT_NEEDS_DISK, vmid=config.vmid, drive=options.key, snapshot=snapshots[0])


def moved[C: GuestConfig](config: C, options: DiskMoveOptions, volume: VolumeId, size_bytes: int) -> C:
    """Returns the configuration after a disk was moved to ``volume``. Pending changes are updated too.

    The old volume is kept as ``unused`` if it belongs to the guest and ``options.delete`` is false.
    """
    old = disk_of(config, options.key)
    assert old.volume is not None, "volume_of gives a volume"
    after = replaced(config, old.volume, volume, size_bytes)
    return after if options.delete or is_foreign(config.vmid, old) else after.with_unused(old)
