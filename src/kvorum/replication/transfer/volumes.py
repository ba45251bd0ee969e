"""Declares the storage operations that replicas need. ``storages`` implements them."""

from __future__ import annotations

import secrets
from abc import ABC, abstractmethod
from collections.abc import Callable

from kvorum.core.keep.permit import Permit
from kvorum.replication.records.replica import PREFIX


class Volumes(ABC):
    """The storage operations that replicas need. A volume's name is its volume id."""

    @abstractmethod
    async def make(
        self,
        vmid: int,
        storage: str,
        suffix: str,
        size_bytes: int,
        reserve: Callable[[str], None],
        format: str = "",
    ) -> str:
        """Create an empty volume and return its name, which ends with ``suffix``.

        Without a ``format``, the volume gets one that has snapshots.
        ``reserve`` is called with the name before the volume is created, and may block.
        """

    @abstractmethod
    def takes_replicas(self, storage: str) -> bool:
        """Returns whether this node has a storage, and that storage has snapshots."""

    @abstractmethod
    async def exists(self, volume: str) -> bool:
        """Returns whether a volume exists. Raises ``KvorumError`` if its storage can't tell."""

    @abstractmethod
    async def size(self, volume: str) -> int:
        """Returns a volume's size in bytes."""

    @abstractmethod
    def rolls_back_freely(self, volume: str) -> bool:
        """Returns whether a volume can return to a snapshot although it has newer ones."""

    @abstractmethod
    async def grow(self, volume: str, size_bytes: int) -> None:
        """Enlarge a volume to this size if necessary. The new part reads as zeroes."""

    @abstractmethod
    async def free(self, volume: str, job: str, permit: Permit) -> None:
        """Remove a volume of a job's replica, if it exists and nothing else claims it."""

    @abstractmethod
    async def snapshots(self, volume: str) -> frozenset[str]:
        """Returns the names of a volume's snapshots."""

    @abstractmethod
    async def snapshot(self, volume: str, name: str) -> None:
        """Make a snapshot of a volume."""

    @abstractmethod
    async def can_roll_back(self, volume: str, name: str) -> bool:
        """Returns whether a volume can return to a snapshot without a copy, and keep its other snapshots."""

    @abstractmethod
    async def roll_back(self, volume: str, name: str, permit: Permit) -> None:
        """Roll a volume back to a snapshot."""

    @abstractmethod
    async def delete_snapshot(self, volume: str, name: str, permit: Permit) -> None:
        """Delete a snapshot."""


def name_suffix(job: str, key: str) -> str:
    """Returns the name suffix for a disk's new volume, such as ``replica-0-scsi0-1f2e3d``."""
    return f"{PREFIX}{job.partition('-')[2]}-{key}-{secrets.token_hex(3)}"
