"""Reads from a backup which disks it holds. A worker process does that, as for a restore."""

from __future__ import annotations

from kvorum.backup.worker import client
from kvorum.core.ids import VolumeId
from kvorum.guests.container.inside import backups
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.kind import StorageKind


async def read(kind: StorageKind, volume: VolumeId, vmid: int) -> tuple[str, ...]:
    """Returns the keys of a backup's disks or mount points. Raises ``KvorumError`` and ``OSError``."""
    if isinstance(kind, BackupStorage):
        content = await client.inspect_backup(await kind.snapshot_of(volume))
    elif backups.is_tar(str(file := kind.file(volume))):
        return _of_container(vmid, (await backups.read_saved(file)).config)
    else:
        content = await client.inspect_backup(str(file))
    if backups.CONFIG in content.configs:
        return _of_container(vmid, content.configs[backups.CONFIG])
    keys = (name.removeprefix("drive-").removesuffix("-backup") for name in content.devices)
    return tuple(filter(is_disk_key, keys))


def _of_container(vmid: int, text: str) -> tuple[str, ...]:
    return tuple(key for key, mount in ContainerConfig.parse(vmid, text).mounts.items() if mount.is_archived)
