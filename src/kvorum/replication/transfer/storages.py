"""Manages the volumes that hold replicas on this node.

If a disk is on the storage ``local`` of the source node, the replica's volume is created on this node's
storage ``local``. The volume gets a format that supports snapshots.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import Permit, Thing
from kvorum.guests.model.claims import guests_naming
from kvorum.guests.model.registry import config_file
from kvorum.guests.operations.migration import differences
from kvorum.guests.operations.rate import RateLimiter
from kvorum.guests.qemu.transport.serving import serve_locally
from kvorum.replication.records.replica import PREFIX
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.volumes import Volumes
from kvorum.storage import Source, StorageError, StorageKind, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.copier import Export, Progress
from kvorum.storage.claims import VolumeNeeded
from kvorum.storage.errors import NotADiskImage, NoVolume
from kvorum.storage.images.qcow2_snapshots import is_present_state
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.roles.snapshots import Snapshots
from kvorum.storage.snapshot_cost import has_slow_snapshots
from kvorum.storage.space import Need
from kvorum.storage.volumes import MEASURED_FROM_BYTES
from kvorum.store import Store


class StorageVolumes(Volumes):
    """Implements ``Volumes`` on real storages.

    A volume is named by its id, such as ``local:100/vm-100-replica-0-scsi0-1f2e3d.qcow2``.
    """

    def __init__(self, storages: Storages, store: Store) -> None:
        self._storages = storages
        self._store = store

    async def make(
        self,
        vmid: int,
        storage: str,
        suffix: str,
        size_bytes: int,
        reserve: Callable[[str], None],
        format: str = "",
    ) -> str:
        kind = self._storages.get(storage)

        def on_reserve(volume: VolumeId | None) -> None:
            if volume is not None:
                reserve(str(volume))

        format = format or snapshot_format(kind)
        return str(
            await Allocation.of(kind).allocate(
                vmid, size_bytes, format, f"vm-{vmid}-{suffix}", on_reserve, kind.entry.disk_content
            )
        )

    def takes_replicas(self, storage: str) -> bool:
        try:
            return bool(snapshot_format(self._storages.get(storage)))
        except (StorageError, ReplicationError):
            return False

    async def exists(self, volume: str) -> bool:
        return not self._is_retired(volume) and await self._storage_of(volume).exists(VolumeId.parse(volume))

    async def size(self, volume: str) -> int:
        return await self._storage_of(volume).size(VolumeId.parse(volume))

    def rolls_back_freely(self, volume: str) -> bool:
        return self._storage_of(volume).capabilities.any_rollback

    async def grow(self, volume: str, size_bytes: int) -> None:
        kind, id = self._storage_of(volume), VolumeId.parse(volume)
        if await kind.size(id) < size_bytes:
            await GuestDisks.of(kind).grow(id, size_bytes)

    async def free(self, volume: str, job: str, permit: Permit) -> None:
        if self._is_retired(volume):
            return
        id = VolumeId.parse(volume)
        if vmids := await guests_naming(self._storages, id):  # the volume is now a guest's disk
            files = (config_file(self._store, self._store.node, vmid) for vmid in vmids)
            await self._forget_snapshots(
                volume, "".join(file.text for file in files if file is not None), permit
            )
            return
        try:
            await self._storages.volumes.remove(id, permit, releasing=job)
        except VolumeNeeded as error:
            if not error.is_kept:
                raise

    async def snapshots(self, volume: str) -> frozenset[str]:
        if self._is_retired(volume):
            return frozenset()
        kind, id = self._storage_of(volume), VolumeId.parse(volume)
        if kind.format(id) not in kind.capabilities.snapshots:
            with contextlib.suppress(StorageError):  # only a small volume may have some, such as a TPM's
                return await Snapshots.of(kind).snapshots(id)
            return frozenset()
        try:
            return await Snapshots.of(kind).snapshots(id)
        except (NoVolume, NotADiskImage):
            return frozenset()  # the name was reserved, but the volume was never fully created

    async def snapshot(self, volume: str, name: str) -> None:
        await Snapshots.of(self._storage_of(volume)).snapshot(VolumeId.parse(volume), name)

    async def can_roll_back(self, volume: str, name: str) -> bool:
        try:
            await Snapshots.of(self._storage_of(volume)).check_rollback(VolumeId.parse(volume), name)
        except StorageError:
            return False
        return True

    async def roll_back(self, volume: str, name: str, permit: Permit) -> None:
        kind, id = self._storage_of(volume), VolumeId.parse(volume)
        with contextlib.suppress(StorageError, OSError, OverflowError, ValueError):  # the rollback says why
            if kind.format(id) == "qcow2" and await kind.access(is_present_state, kind.file(id), name):
                return
        try:
            await Snapshots.of(kind).check_rollback(id, name)
        except StorageError:
            if kind.capabilities.any_rollback or name not in await Snapshots.of(kind).snapshots(id):
                raise
            await self._copy_back(id, name, permit)
        else:
            await Snapshots.of(kind).rollback(id, name, permit)

    async def _copy_back(self, volume: VolumeId, name: str, permit: Permit) -> None:
        """Give a volume a snapshot's content, where another program's newer snapshot forbids a rollback."""
        permit.check(Thing.of_content(volume))
        volumes, progress = self._storages.volumes, Progress()
        size = await self._storages.of(volume).size(volume)
        async with contextlib.AsyncExitStack() as stack:
            source = await stack.enter_async_context(volumes.reading(volume, "a failover", name))
            target = await stack.enter_async_context(volumes.writing(volume, "a failover"))
            writable = storage_daemon.node(Source(target.path, target.format), read_only=False)
            socket = Path(stack.enter_context(tempfile.TemporaryDirectory()), "nbd")
            await serve_locally(stack, socket, {"point": storage_daemon.node(source), "disk": writable})
            stack.callback(progress.stop.set)
            point, disk = Export(socket, "point"), Export(socket, "disk")
            await asyncio.to_thread(differences.copy, point, disk, disk, size, None, RateLimiter(0), progress)

    async def delete_snapshot(self, volume: str, name: str, permit: Permit) -> None:
        if not self._is_retired(volume):
            await Snapshots.of(self._storage_of(volume)).delete_snapshot(VolumeId.parse(volume), name, permit)

    async def _forget_snapshots(self, volume: str, config: str, permit: Permit) -> None:
        """Remove the replication snapshots from a former replica, which is now a guest's disk.

        Keeps the snapshots that ``config`` lists. Removes nothing if the volume is in use, or is large.
        """
        with contextlib.suppress(StorageError):
            if await has_slow_snapshots(self._storages, volume):
                return
            for name in await self.snapshots(volume):
                if name.startswith(PREFIX) and f"[{name}]" not in config:
                    await self.delete_snapshot(volume, name, permit)

    def _is_retired(self, volume: str) -> bool:
        """Returns whether a volume's storage was removed from the cluster."""
        storage = VolumeId.parse(volume).storage
        return all(entry.id != storage for entry in self._storages.config().entries)

    def _storage_of(self, volume: str) -> StorageKind:
        return self._storages.of(VolumeId.parse(volume))


async def conversion_needs(storages: Storages, old: VolumeId, size: int, *, replaces: bool) -> list[Need]:
    """Returns the space for a copy of ``old`` in ``snapshot_format``. A small disk may use the reserve."""
    if size < MEASURED_FROM_BYTES:
        return []
    kind = storages.of(old)
    need = await storages.volumes.need_of_copy(old, size, kind, snapshot_format(kind))
    return [replace(need, replaces=replaces)]


def snapshot_format(kind: StorageKind) -> str:
    """Returns the format for replicas on a storage: the first of its formats that supports snapshots.

    Raises ``ReplicationError`` if the storage has no such format.
    """
    capabilities = kind.capabilities
    for format in capabilities.formats:
        if format in capabilities.snapshots:
            return format
    raise ReplicationError(
        f"storage '{kind.id}' ({kind.type}) does not support replicas, because it has no "
        "snapshots; move the disk to a storage that has them, such as dir, btrfs, lvmthin or zfspool"
    ).because(ErrorCode.REPLICATION_UNSUPPORTED, storage=kind.id)
