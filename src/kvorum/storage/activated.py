"""Defines the base class for kinds of storage whose disks have a device only while they are open."""

from __future__ import annotations

from abc import abstractmethod
from contextlib import AbstractAsyncContextManager
from typing import Self

from kvorum.core.ids import VolumeId
from kvorum.storage.activation import Activation
from kvorum.storage.disks import DiskStorage
from kvorum.storage.entry import StorageEntry
from kvorum.storage.kind import NodeResources
from kvorum.storage.opened import OpenVolumes


class ActivatedStorage(Activation, DiskStorage):
    """A storage whose disks must be activated, as logical volumes must.

    The code that all kinds share then opens a disk before it writes an image to the disk or inspects it.
    """

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        return cls(entry, resources.opened)

    def __init__(self, entry: StorageEntry, opened: OpenVolumes) -> None:
        super().__init__(entry)
        self._opened = opened

    @abstractmethod
    async def activate_volume(self, volume: VolumeId) -> None: ...

    @abstractmethod
    async def deactivate_volume(self, volume: VolumeId) -> None: ...

    @abstractmethod
    async def active_volumes(self) -> tuple[VolumeId, ...]: ...

    @abstractmethod
    def _exists(self, volume: VolumeId) -> bool: ...

    def _usable(self, volume: VolumeId) -> AbstractAsyncContextManager[object]:
        return self._opened.using(self, volume, f"an operation of storage '{self.id}'")
