"""Creates a guest's cloud-init drive, and updates the drive when the settings have changed.

In the guest's configuration, the section ``[special:cloudinit]`` records which settings are on the drive.
A change is pending if a current setting differs from the recorded one.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Mapping
from pathlib import Path

from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.guests.cloudinit import documents
from kvorum.guests.cloudinit.disc import VOLUME_BYTES, disc
from kvorum.guests.cloudinit.settings import MASK, SECTION, Cloud, current_settings
from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.drives import is_cloudinit
from kvorum.guests.config.pending import Row
from kvorum.guests.errors import GuestError
from kvorum.storage import StorageError, StorageKind, Storages, convert, has_file, make_durable
from kvorum.storage.host import mount_table
from kvorum.storage.images.image_locks import SMB_TYPES
from kvorum.storage.kind import OnReserve, ignore_reservation
from kvorum.storage.names import extension, file_name, owner

_MAX_SNIPPET_BYTES = 1 << 20
_DEADLINE_S = 20.0


class CloudInit:
    """Creates and writes the cloud-init drives of this node's guests."""

    def __init__(self, storages: Storages) -> None:
        self._storages = storages

    async def allocate(
        self,
        vmid: int,
        storage: str,
        on_reserve: OnReserve = ignore_reservation,
        like: VolumeId | None = None,
    ) -> VolumeId:
        """Create the volume for a guest's cloud-init drive, and return its id.

        An existing volume is reused, because ``write`` overwrites it anyway. The argument ``like`` names a
        volume whose file format is preferred.
        """
        kind = self._storages.get(storage)
        return await self._ensure_volume(vmid, _volume(kind, vmid, like), on_reserve)

    async def _ensure_volume(
        self, vmid: int, volume: VolumeId, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        """Create the volume ``volume`` for a cloud-init drive, unless it already exists."""
        kind = self._storages.of(volume)
        async with asyncio.timeout(_DEADLINE_S):
            if await kind.exists(volume):
                await durable.in_thread(on_reserve, volume)
                return volume
        name = file_name(volume)
        return await kind.allocate(owner(volume) or vmid, VOLUME_BYTES, kind.format(volume), name, on_reserve)

    async def texts(self, config: GuestConfig) -> dict[str, str]:
        """Returns the content of the drive's files, under the keys ``user``, ``network`` and ``meta``.

        A snippet (a user's own file, named in ``cicustom``) replaces the generated content. The key
        ``vendor`` exists only if a snippet provides it. Raises ``GuestError`` if a snippet can't be read.
        """
        cloud = Cloud.of(config)
        generated = documents.generated(cloud)
        snippets = {key: await self._snippet(key, volume) for key, volume in cloud.custom.items()}
        return {**documents.with_meta(cloud, {**generated, **snippets}), **snippets}

    async def write(self, config: GuestConfig, key: str) -> None:
        """Write the current settings to the cloud-init drive. Raises ``GuestError`` or ``StorageError``."""
        cloud = Cloud.of(config)
        if cloud.kind == "opennebula":
            raise GuestError("citype: 'opennebula' is not supported; choose nocloud or configdrive2")
        volume = config.disks[key].volume
        assert volume is not None
        label, files = documents.files(cloud, await self.texts(config))
        await self._ensure_volume(config.vmid, volume)
        try:
            image = await asyncio.to_thread(disc, label, files)
            async with self._storages.volumes.open(volume, "cloud-init") as drive:
                await _replace(drive.path, drive.format, image)
        except (OSError, ValueError) as error:
            raise GuestError(f"{key}: '{volume}' can't be written: {error}") from error

    async def refresh(self, config: GuestConfig) -> GuestConfig:
        """Rewrite the guest's cloud-init drive, if it has one. Call this before the guest starts.

        Returns an updated configuration, in which ``[special:cloudinit]`` records the settings that are now
        on the drive.
        """
        if (key := drive_of(config)) is None:
            return config
        await self.write(config, key)
        return with_written_settings(config)

    async def _snippet(self, key: str, volume: VolumeId) -> str:
        try:
            kind = self._storages.of(volume)
            async with asyncio.timeout(_DEADLINE_S):
                return await kind.access(_read, kind.file(volume))
        except (OSError, ValueError, TimeoutError, StorageError) as error:
            reason = getattr(error, "strerror", None) or str(error) or "its storage does not answer"
            raise GuestError(f"cicustom: {key}={volume} can't be read: {reason}") from error


def drive_of(config: GuestConfig) -> str | None:
    """Returns the key of the guest's cloud-init drive. Raises ``GuestError`` if there are several."""
    keys = [key for key, disk in config.bus_disks.items() if is_cloudinit(disk)]
    if len(keys) > 1:
        raise GuestError(f"VM {config.vmid} has two cloud-init drives, {' and '.join(keys)}; delete one")
    return keys[0] if keys else None


def written_settings(config: GuestConfig) -> Mapping[str, str]:
    """Returns the settings that the cloud-init drive was last written with."""
    return {key: setting.value for key, setting in config.document.settings(SECTION).items()}


def with_written_settings(config: GuestConfig) -> GuestConfig:
    """Returns the configuration with its current cloud-init settings copied to ``[special:cloudinit]``.

    That section records which settings are on the drive.
    """
    if written_settings(config) == current_settings(config):
        return config
    return config.with_document(
        config.document.with_section(SECTION, dict(sorted(current_settings(config).items())))
    )


def pending_rows(config: GuestConfig) -> list[Row]:
    """Returns an API row for each cloud-init setting, with the value on the drive and any pending change.

    Passwords are masked.
    """
    written, current = written_settings(config), current_settings(config)
    rows: list[Row] = []
    for key in sorted(written.keys() | current.keys()):
        row: Row = {"key": key}
        if key in written:
            row["value"] = _masked(key, written[key])
        if key in current and current[key] != written.get(key):
            row["pending"] = _masked(key, current[key])
        if key not in current:
            row["delete"] = 1
        rows.append(row)
    return rows


def _masked(key: str, value: str) -> str:
    return MASK if key == "cipassword" else value


def _volume(kind: StorageKind, vmid: int, like: VolumeId | None) -> VolumeId:
    """Returns the volume id for a cloud-init drive. On file storages, the name has a file extension."""
    if not (formats := kind.capabilities.formats):
        raise GuestError(f"storage '{kind.id}' can't store a cloud-init drive; choose another storage")
    preferred = extension(like) if like is not None else ""
    return kind.volume_for(vmid, f"vm-{vmid}-cloudinit", preferred if preferred in formats else "raw")


def new_drive_storage(disk: Disk) -> str | None:
    """Returns the storage id if ``disk`` requests a new drive (``STORAGE:cloudinit``), else ``None``."""
    volume = disk.volume
    return volume.storage if volume is not None and volume.name == "cloudinit" else None


def _read(path: Path) -> str:
    with path.open("rb") as file:
        data = file.read(_MAX_SNIPPET_BYTES + 1)
    if len(data) > _MAX_SNIPPET_BYTES:
        raise ValueError(f"it has more than {_MAX_SNIPPET_BYTES} bytes")
    if data.startswith(b"\x1f\x8b"):
        raise ValueError("it is compressed; unpack it with gunzip")
    try:
        # Remove any byte-order mark, because cloud-init detects a file's type from its first characters.
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise ValueError(f"its text is not UTF-8 (at byte {error.start}); save it as UTF-8") from None


async def _replace(path: Path, format: str, image: bytes) -> None:
    """Write an ISO image to a drive's volume, in the given format. Raises ``OSError`` or ``StorageError``.

    A block device and an image in Ceph are overwritten in place. A file is replaced with a new file, because
    the old file may be a link, or may have the wrong size, format or owner. But an SMB server can't replace a
    file that a QEMU has open, even a dead node's. There, the file is overwritten too.
    """
    if not has_file(path):
        with tempfile.NamedTemporaryFile() as raw:
            await asyncio.to_thread(Path(raw.name).write_bytes, image)
            await convert(Path(raw.name), "raw", ("-n", "-O", format, str(path)))
        return
    if await asyncio.to_thread(path.is_block_device):
        await asyncio.to_thread(_overwrite, path, image)
        return
    if await asyncio.to_thread(_is_file_on_smb, path):
        await asyncio.to_thread(_overwrite, path, await _in_format(image, format), truncate=True)
        return
    if format == "raw":
        await asyncio.to_thread(durable.write, path, image)
        return
    temp = path.with_name(path.name + durable.TEMP_SUFFIX)
    with tempfile.NamedTemporaryFile() as raw:
        await asyncio.to_thread(Path(raw.name).write_bytes, image)
        await convert(Path(raw.name), "raw", ("-O", format, str(temp)))
    await asyncio.to_thread(make_durable, temp)
    await asyncio.to_thread(temp.replace, path)
    await asyncio.to_thread(durable.sync_folder, path.parent)


def _is_file_on_smb(path: Path) -> bool:
    mounted = mount_table.of_file(path)
    return mounted is not None and mounted.type in SMB_TYPES and not path.is_symlink()


async def _in_format(image: bytes, format: str) -> bytes:
    """Returns the bytes of a volume with this format that holds ``image``."""
    if format == "raw":
        return image
    with tempfile.TemporaryDirectory() as folder:
        raw, converted = Path(folder, "raw"), Path(folder, "converted")
        await asyncio.to_thread(raw.write_bytes, image)
        await convert(raw, "raw", ("-O", format, str(converted)))
        return await asyncio.to_thread(converted.read_bytes)


def _overwrite(path: Path, image: bytes, *, truncate: bool = False) -> None:
    with path.open("r+b") as device:
        device.write(image)
        device.flush()
        if truncate:
            device.truncate()
        os.fsync(device.fileno())
