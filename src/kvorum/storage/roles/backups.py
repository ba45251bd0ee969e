"""Defines the role of a storage that keeps backups."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable

from kvorum.core.ids import VolumeId
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import StorageKind
from kvorum.storage.model import Verification


class Backups(StorageKind):
    """Keeps notes and results with its backups."""

    @classmethod
    def refusal(cls, kind: StorageKind) -> StorageError:
        return StorageError(f"storage '{kind.id}' keeps no backups, and so no notes or protection")

    @property
    def keeps_all(self) -> bool:
        """Whether the storage's server refuses all removals, so that no retention applies."""
        return False

    @abstractmethod
    async def annotate(self, volume: VolumeId, notes: str | None, protected: bool | None) -> None:
        """Set the notes and the protection of a backup.

        ``None`` leaves an attribute unchanged, and an empty string removes the notes. Raises ``StorageError``
        if the volume is not a backup.
        """

    @abstractmethod
    async def save_verification(self, volume: VolumeId, verification: Verification) -> None:
        """Store the result of a backup's restore test. Raises ``StorageError``."""

    async def reclaim(self, log: Callable[[str], None]) -> None:  # most kinds need only free()
        """Free the space of removed backups. Raises ``StorageError``.

        This method may take a long time. When removing several backups, call it only once, at the end.
        """

    async def failed_reclaims(self) -> int:
        """Returns how often in a row ``reclaim`` has failed on this node."""
        return 0


async def reclaim(kind: StorageKind, log: Callable[[str], None]) -> None:
    """Like ``Backups.reclaim``, for any storage."""
    if isinstance(kind, Backups):
        await kind.reclaim(log)
