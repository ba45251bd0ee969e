"""Creates a guest's cloud-init drive, and updates the drive when the settings have changed.

In the guest's configuration, the section ``[special:cloudinit]`` records which settings are on the drive.
A change is pending if a current setting differs from the recorded one.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.resolver import Resolver
from kvorum.core.stored_secrets import MASK
from kvorum.guests.model import windows_passwords
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.config.pending import Row
from kvorum.guests.model.credentials import is_hash
from kvorum.guests.model.node_dns import name_servers, node_dns, with_network_defaults
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.cloud import INSTANCE_KEY
from kvorum.guests.model.windows_passwords import Passwords
from kvorum.guests.vm.cloudinit import documents, instance, notices
from kvorum.guests.vm.cloudinit.disc import VOLUME_BYTES, Disc, disc, read_disc
from kvorum.guests.vm.cloudinit.password import without_plain_passwords
from kvorum.guests.vm.cloudinit.settings import (
    SECTION,
    Cloud,
    affects_drive,
    current_settings,
    written_settings,
)
from kvorum.guests.vm.start_checks import check_cloudinit
from kvorum.storage import StorageError, StorageKind, Storages
from kvorum.storage.host import mount_table
from kvorum.storage.images import marks
from kvorum.storage.images.formats import Holds
from kvorum.storage.images.image_locks import SMB_TYPES
from kvorum.storage.images.operations import convert
from kvorum.storage.images.protocol import has_file
from kvorum.storage.kind import OnReserve, ignore_reservation
from kvorum.storage.names import extension, file_name, owner
from kvorum.storage.roles.allocation import Allocation
from kvorum.store import Store

_MAX_SNIPPET_BYTES = 1 << 20
_DEADLINE_S = 20.0

Warn = Callable[[str], None]


async def allocate_drive(
    storages: Storages,
    vmid: int,
    storage: str,
    on_reserve: OnReserve = ignore_reservation,
    like: VolumeId | None = None,
) -> VolumeId:
    """Create the volume for a guest's cloud-init drive, and return its id.

    An existing volume is reused, because ``CloudInit.write`` overwrites it anyway. The argument ``like``
    names a volume whose file format is preferred.
    """
    return await _ensure_volume(storages, vmid, _volume(storages.get(storage), vmid, like), on_reserve)


async def _ensure_volume(
    storages: Storages, vmid: int, volume: VolumeId, on_reserve: OnReserve = ignore_reservation
) -> VolumeId:
    """Create the volume ``volume`` for a cloud-init drive, unless it already exists."""
    kind = storages.of(volume)
    async with asyncio.timeout(_DEADLINE_S):
        if await kind.exists(volume):
            await durable.in_thread(on_reserve, volume)
            return volume
    name = file_name(volume)
    return await Allocation.of(kind).allocate(
        owner(volume) or vmid, VOLUME_BYTES, kind.format(volume), name, on_reserve
    )


class CloudInit:
    """Writes the cloud-init drives of this node's guests."""

    def __init__(self, storages: Storages, store: Store) -> None:
        self._storages = storages
        self._store = store

    async def shown(self, config: VmConfig) -> dict[str, str]:
        """Returns the content of the drive's files, with a mask for the password and for its hash.

        The keys are ``user``, ``network`` and ``meta``, and ``vendor`` if a snippet provides it. Raises
        ``GuestError`` if a snippet can't be read.
        """
        cloud = Cloud.of(config)
        masked = replace(cloud, password_hash=MASK) if cloud.password_hash else cloud
        snippets = await self._snippets(cloud)
        # The id of a plain password would let the reader test guesses.
        own = {**documents.generated(cloud if is_hash(cloud.password_hash) else masked), **snippets}
        password = MASK if self._password(config) else ""
        meta = documents.meta_data(cloud, instance.instance_id(cloud, own), password)
        return {**self._delivered(masked, config, await self._dns(config)), "meta": meta, **snippets}

    async def _dns(self, config: VmConfig) -> Resolver:
        node = await asyncio.to_thread(node_dns)
        return name_servers(self._store, config) or node

    def _delivered(self, cloud: Cloud, config: VmConfig, dns: Resolver) -> dict[str, str]:
        """Returns the generated data with the networks' defaults. The instance's id ignores these."""
        cards = Cloud.of(with_network_defaults(self._store, config)).cards
        return documents.delivered(replace(cloud, cards=cards), dns)

    async def write(self, config: VmConfig, key: str, warn: Warn = lambda text: None) -> VmConfig:
        """Write the current settings to the cloud-init drive. Raises ``GuestError`` or ``StorageError``.

        Returns the configuration to save, which records what is now on the drive.
        """
        cloud = Cloud.of(config)
        check_cloudinit(config)
        volume = config.disks[key].volume
        assert volume is not None
        snippets, node = await self._snippets(cloud), await self._dns(config)
        delivered = self._delivered(cloud, config, node)
        own, password = {**documents.generated(cloud), **snippets}, self._password(config)
        meta = documents.meta_data(cloud, instance.instance_id(cloud, own), password)
        label, files = documents.files(cloud, {**delivered, "meta": meta, **snippets})
        await _ensure_volume(self._storages, config.vmid, volume)
        try:
            image = await asyncio.to_thread(disc, label, files)
            async with self._storages.volumes.open(volume, "cloud-init", Holds.CLOUD_INIT) as drive:
                await _replace(drive.path, drive.format, image)
                if self._storages.of(volume).capabilities.files:
                    await asyncio.to_thread(marks.add, drive.path)  # the file is a new one
        except (OSError, ValueError) as error:
            raise GuestError(f"{key}: '{volume}' can't be written: {error}") from error
        for text in notices.warnings(config.vmid, cloud, node, bool(password)):
            warn(text)
        if cloud.instance is not None and not cloud.instance.settings:
            config = instance.with_instance(config, cloud.instance.id, own)
        return _with_written_settings(config)

    async def taken_over(
        self, config: VmConfig, warn: Warn = lambda text: None
    ) -> tuple[VmConfig, Passwords]:
        """Returns a stopped guest's configuration with the instance id that Proxmox VE left on its drive.

        Save the result, with the returned passwords, before the drive or its settings change. If there is
        no id to keep, the result is ``config`` itself. Never raises.
        """
        drives, written = _drives(config), written_settings(config)
        is_ours = INSTANCE_KEY in config.settings or (written and written == current_settings(config))
        if is_ours or len(drives) != 1 or any(affects_drive(fault.key) for fault in config.faults):
            return config, {}
        volume = config.disks[drives[0]].volume
        assert volume is not None
        try:
            found = await self._disc(volume)
        except (OSError, TimeoutError, StorageError):
            found = None
        if found is None and not written:
            warn(
                f"{drives[0]}: the cloud-init drive '{volume}' is missing or can't be read, so its instance "
                f"id is unknown. {instance.NEW_INSTANCE}"
            )
        if found is None or not (id := instance.foreign_id(found)):
            return config, {}
        try:
            after, passwords = without_plain_passwords(config)  # the stored hash must not reveal them
            cloud = Cloud.of(instance.as_on_foreign_drive(after))
            own = {**documents.generated(cloud), **await self._snippets(cloud)}
        except KvorumError:  # ``write`` reports a missing snippet, and leaves the drive as it is
            return config, {}
        return (config, {}) if "meta" in own else (instance.with_instance(after, id, own), passwords)

    def _password(self, config: VmConfig) -> str:
        """Returns a Windows guest's password in plain text, or an empty string if it is unknown."""
        text = config.text("cipassword") if config.windows else ""
        return windows_passwords.read(self._store, config.vmid).get(text, "") if is_hash(text) else text

    async def _disc(self, volume: VolumeId) -> Disc | None:
        """Returns the files on a drive, or ``None`` if its volume is missing."""
        kind = self._storages.of(volume)
        async with asyncio.timeout(_DEADLINE_S):
            if not await kind.exists(volume):
                return None
            async with self._storages.volumes.open(volume, "cloud-init", None) as drive:
                if drive.format == "raw" and has_file(drive.path):
                    image = await kind.access(_read_image, drive.path)
                else:
                    with tempfile.NamedTemporaryFile() as raw:
                        await convert(drive.path, drive.format, ("-O", "raw", raw.name))
                        image = await asyncio.to_thread(_read_image, Path(raw.name))
        paths = [path for by_key in documents.PATHS.values() for path in by_key.values()]
        return await asyncio.to_thread(read_disc, image, paths)

    async def _snippets(self, cloud: Cloud) -> dict[str, str]:
        """Returns the user's own files (``cicustom``), which replace the generated ones."""
        return {key: await self._snippet(key, volume) for key, volume in cloud.custom.items()}

    async def _snippet(self, key: str, volume: VolumeId) -> str:
        try:
            kind = self._storages.of(volume)
            async with asyncio.timeout(_DEADLINE_S):
                return await kind.access(_read, kind.file(volume))
        except (OSError, ValueError, TimeoutError, StorageError) as error:
            reason = getattr(error, "strerror", None) or str(error) or "its storage does not answer"
            raise GuestError(f"cicustom: {key}={volume} can't be read: {reason}") from error


def drive_of(config: VmConfig) -> str | None:
    """Returns the key of the guest's cloud-init drive. Raises ``GuestError`` if there are several."""
    if len(keys := _drives(config)) > 1:
        raise GuestError(f"VM {config.vmid} has two cloud-init drives, {' and '.join(keys)}; delete one")
    return keys[0] if keys else None


def _drives(config: VmConfig) -> list[str]:
    return [key for key, disk in config.bus_disks.items() if is_cloudinit(disk)]


def _with_written_settings(config: VmConfig) -> VmConfig:
    """Returns the configuration with its current cloud-init settings copied to ``[special:cloudinit]``.

    That section records which settings are on the drive.
    """
    if written_settings(config) == current_settings(config):
        return config
    return config.with_document(
        config.document.with_section(SECTION, dict(sorted(current_settings(config).items())))
    )


def pending_rows(config: VmConfig) -> list[Row]:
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
    return Allocation.of(kind).volume_for(
        vmid, f"vm-{vmid}-cloudinit", preferred if preferred in formats else "raw"
    )


def new_drive_storage(disk: Disk) -> str | None:
    """Returns the storage id if ``disk`` requests a new drive (``STORAGE:cloudinit``), else ``None``."""
    volume = disk.volume
    return volume.storage if volume is not None and volume.name == "cloudinit" else None


def _read_image(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(VOLUME_BYTES)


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
    await asyncio.to_thread(durable.write, path, await _in_format(image, format))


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
