"""Prepares a guest's open volumes for its QEMU: checks them, and gives QEMU's user access."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.qemu import locks
from kvorum.guests.qemu.disks import Drive, writable_volumes
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.qemu.open_volumes import GuestVolumes
from kvorum.storage import Storages
from kvorum.storage.images.direct_io import supports_guest_direct_io
from kvorum.storage.images.protocol import has_file
from kvorum.storage.names import is_base, owner
from kvorum.storage.opened import OpenVolume
from kvorum.storage.roles.clones import backing_volume
from kvorum.storage.roles.remote import RemoteDisks


class Drives:
    """Makes drives of the volumes of one type of guest. All methods raise ``KvorumError``."""

    def __init__(self, resources: HostResources, storages: Storages, volumes: GuestVolumes) -> None:
        self._resources = resources
        self._storages = storages
        self._volumes = volumes
        self._label = volumes.type.label

    async def check(self, vmid: int, key: str, disk: Disk, opened: OpenVolume) -> bool:
        """Check that a volume exists and is no template's. Returns whether it supports direct I/O."""
        if has_file(opened.path):
            direct = await asyncio.to_thread(direct_io, opened.path, opened.format)
        else:
            direct = await self._storages.of(opened.id).exists(opened.id) or None
        if direct is None:
            text = f"{self._label(vmid)}: {key}: volume '{disk.file}' does not exist ('{opened.path}')"
            raise missing(text, vmid, key, disk)
        if is_base(opened.id):
            raise GuestError(
                f"{self._label(vmid)}: {key}: '{opened.id}' is the disk of a template and can't be changed; "
                "clone the template"
            )
        return direct

    async def prepare(self, vmid: int, key: str, disk: Disk, opened: OpenVolume) -> Drive:
        """Returns the drive with which a guest's QEMU opens a volume.

        If the volume belongs to the guest, the guest's uid becomes the owner of the volume's file. Any other
        file keeps its owner, so the daemon must later open it and pass the descriptor to QEMU.
        """
        direct = await self.check(vmid, key, disk, opened)
        volume, kind = opened.id, self._storages.of(opened.id)
        if not has_file(opened.path):
            give = partial(self._resources.chown_to_guest, vmid)
            return Drive(str(await RemoteDisks.of(kind).path_for_guest(volume, vmid, give)), "raw")
        pass_fd = owner(volume) != vmid or not kind.capabilities.owners
        if not pass_fd:
            await asyncio.to_thread(self._resources.chown_volume_to_guest, vmid, volume, opened.path)
        base = backing_volume(kind, volume)
        backing = None if base is None else await self._of_base(vmid, key, base)
        drive = Drive(
            str(opened.path), opened.format, direct, backing, pass_fd, waits=kind.capabilities.waits
        )
        if kind.capabilities.shared and kind.capabilities.files:
            return await locks.with_lock(vmid, key, disk, drive, kind, volume)
        return drive

    async def record_use(self, disks: Iterable[Disk]) -> None:
        """Let the storages note that a QEMU has opened these disks, so that a failover can lock it out."""
        for storage, volumes in writable_volumes(disks).items():
            if isinstance(kind := self._storages.get(storage), RemoteDisks):
                await kind.record_users(volumes)

    async def _of_base(self, vmid: int, key: str, base: VolumeId) -> Drive:
        """Prepare the read-only base volume of a linked clone's disk."""
        opened = await self._volumes.open(vmid, base)
        direct = await asyncio.to_thread(direct_io, opened.path, opened.format)
        if direct is None:
            raise GuestError(
                f"{self._label(vmid)}: {key} needs its base disk '{base}', which does not exist "
                f"('{opened.path}')"
            )
        return Drive(str(opened.path), opened.format, direct)


def missing(text: str, vmid: int, key: str, disk: Disk) -> GuestError:
    """Returns the error for a drive whose file does not exist."""
    if disk.is_cdrom:
        return GuestError(text).because(ErrorCode.CD_MISSING, vmid=vmid, drive=key, volume=disk.file)
    return GuestError(text).because(ErrorCode.DRIVE_VOLUME_MISSING, vmid=vmid, drive=key, volume=disk.file)


def direct_io(path: Path, format: str) -> bool | None:
    """Returns whether QEMU can use a file with O_DIRECT, or ``None`` if the file does not exist."""
    return supports_guest_direct_io(path, format) if path.exists() else None
