"""A kind of storage whose disks have a path only while they are open, as logical volumes do."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from kvorum.core.ids import VolumeId
from kvorum.storage import Source, StorageError, Volume, names
from kvorum.storage.activated import ActivatedStorage
from kvorum.storage.disks import numbers
from kvorum.storage.errors import NoVolume
from kvorum.storage.kind import NodeResources
from kvorum.storage.model import Capabilities, Setting, SnapshotBy, StorageStatus
from kvorum.storage.roles.snapshots import Snapshots

_NAME = re.compile(r"vm-\d+-[\w-]+")


class VanishingStorage(ActivatedStorage, Snapshots):
    """Keeps each disk in a file below ``pool``. An open disk has a link to it in the node's folder ``dev``.

    Unless the storage is shared, each node has a pool of its own.
    """

    type = "vanishing"
    settings = (Setting("pool", fixed=True), Setting("shared", bool))
    supported_content = ("images",)
    default_content = "images"

    @classmethod
    def open(cls, entry, resources: NodeResources):
        storage = super().open(entry, resources)
        storage.devices = resources.state_dir / "dev" / entry.id
        storage.pool = Path(entry.options["pool"]) if entry.shared else resources.state_dir / entry.id
        return storage

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(self.entry.shared, ("raw",), frozenset({"raw"}), SnapshotBy.STORAGE)

    async def activate(self) -> None:
        self.status_blocking()

    def status_blocking(self) -> StorageStatus:
        for folder in (self.pool, self.devices):
            folder.mkdir(parents=True, exist_ok=True)
        return StorageStatus.of(self.pool)

    async def activate_volume(self, volume: VolumeId) -> None:
        if self._exists(volume) and not self.path(volume).exists():
            self.path(volume).hardlink_to(self._data(volume))

    async def deactivate_volume(self, volume: VolumeId) -> None:
        self.path(volume).unlink(missing_ok=True)

    async def active_volumes(self) -> tuple[VolumeId, ...]:
        return tuple(VolumeId(self.id, path.name) for path in self.devices.glob("*"))

    def path(self, volume: VolumeId) -> Path:
        if not _NAME.fullmatch(volume.name):
            raise StorageError(f"'{volume}' is not a disk")
        return self.devices / volume.name

    def format(self, volume: VolumeId) -> str:
        return "raw"

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        ids = [
            VolumeId(self.id, path.name) for path in sorted(self.pool.glob("vm-*")) if "@" not in path.name
        ]
        return [
            Volume(
                volid=str(id), content="images", format="raw", size=self._data(id).stat().st_size,
                vmid=names.owner(id),
            )
            for id in ids
            if vmid in (None, names.owner(id))
        ]  # fmt: skip

    async def _free(self, volume: VolumeId) -> bool:
        existed = self._exists(volume)
        for path in (*self.pool.glob(f"{volume.name}@*"), self._data(volume)):
            path.unlink(missing_ok=True)
        return existed

    def reassigned_name(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        return VolumeId(self.id, f"vm-{vmid}-{rest or names.suffix(volume, names.owner(volume))}")

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        new = self.reassigned_name(volume, vmid, rest)
        for name in await self.snapshots(volume):
            self._data(volume, name).rename(self._data(new, name))
        self._data(volume).rename(self._data(new))
        return new

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        if not self._exists(volume):
            raise NoVolume(f"volume '{volume}' does not exist")
        return frozenset(path.name.partition("@")[2] for path in self.pool.glob(f"{volume.name}@*"))

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        shutil.copyfile(self._data(volume), self._data(volume, name))

    async def _rollback(self, volume: VolumeId, name: str) -> None:
        shutil.copyfile(self._data(volume, name), self._data(volume))

    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        existed = self._data(volume, name).exists()
        self._data(volume, name).unlink(missing_ok=True)
        return existed

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        yield Source(self._data(volume, snapshot) if snapshot else self.path(volume), "raw")

    def _data(self, volume: VolumeId, snapshot: str = "") -> Path:
        return self.pool / (f"{volume.name}@{snapshot}" if snapshot else volume.name)

    def _exists(self, volume: VolumeId) -> bool:
        return self._data(volume).exists()

    def _disk_name(self, vmid: int, stem: str, format: str) -> str:
        return stem.removesuffix(".raw")

    def _used_numbers(self, vmid: int) -> frozenset[int]:
        return numbers(path.name for path in self.pool.glob(f"vm-{vmid}-*"))

    def _claim(self, volume: VolumeId, size_bytes: int) -> None:
        os.close(os.open(self._data(volume), os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
        os.truncate(self._data(volume), size_bytes)

    async def _init_image(self, volume: VolumeId, size_bytes: int) -> None:
        return  # ``_claim`` has set the size

    def _convert_options(self) -> tuple[str, ...]:
        return ("-n",)
