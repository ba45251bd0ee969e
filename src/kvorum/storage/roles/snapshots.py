"""Defines the role of a storage that takes snapshots of disks."""

from __future__ import annotations

from abc import abstractmethod
from typing import final

from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import Permit, Thing
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import StorageKind
from kvorum.storage.roles.disks import GuestDisks


class Snapshots(GuestDisks):
    """Takes snapshots of the volumes that ``Capabilities.snapshots_of`` allows.

    An interrupted rollback or removal can be repeated.
    """

    @classmethod
    def refusal(cls, kind: StorageKind) -> StorageError:
        return StorageError(f"storage '{kind.id}' can't create snapshots; move the disk to one that can")

    @abstractmethod
    async def snapshot(self, volume: VolumeId, name: str) -> None:
        """Create a snapshot of a volume. If a guest is using the volume, follow the rules in ``SnapshotBy``.

        Raises ``StorageError`` on failure, or if the snapshot already exists.
        """

    @abstractmethod
    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        """Returns the names of a volume's snapshots. This works even while the volume is in use."""

    async def newer_in_the_way(self, volume: VolumeId, name: str) -> list[str]:
        """Returns the snapshots that must be deleted before a rollback to ``name``, the oldest first."""
        return []

    async def check_rollback(self, volume: VolumeId, name: str) -> None:
        """Check that a volume can be rolled back to a snapshot. Raises ``StorageError`` with the reason."""
        if name not in await self.snapshots(volume):
            raise StorageError(f"'{volume}' has no snapshot '{name}'")

    @final
    async def rollback(self, volume: VolumeId, name: str, permit: Permit) -> None:
        """Restore the content and size of a volume from a snapshot. The snapshot is kept.

        The volume must not be in use. Raises ``StorageError`` in the same cases as ``check_rollback``.
        """
        permit.check(Thing.of_content(volume))
        await self._rollback(volume, name)

    @abstractmethod
    async def _rollback(self, volume: VolumeId, name: str) -> None:
        """Implements ``rollback``."""

    @final
    async def delete_snapshot(self, volume: VolumeId, name: str, permit: Permit) -> bool:
        """Delete a snapshot, and return whether it existed.

        If a guest is using the volume, follow the rules in ``SnapshotBy``.
        """
        permit.check(Thing.of_snapshot(volume, name))
        return await self._delete_snapshot(volume, name)

    @abstractmethod
    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        """Implements ``delete_snapshot``."""


def no_snapshots(kind: StorageKind, volume: VolumeId) -> StorageError:
    """Returns the error for a volume whose format has no snapshots on its storage."""
    formats = ", ".join(sorted(kind.capabilities.snapshots)) or "none"
    return StorageError(
        f"storage '{kind.id}' can't create snapshots of '{volume}' (format {kind.format(volume)}); "
        f"formats with snapshots there: {formats}"
    )
