"""Defines the roles of a storage that keeps templates' disks, and that makes linked clones."""

from __future__ import annotations

from abc import abstractmethod

from kvorum.core.ids import VolumeId
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import OnReserve, StorageKind, ignore_reservation
from kvorum.storage.roles.disks import GuestDisks


class Bases(GuestDisks):
    """Turns disks into bases, the read-only disks of templates."""

    @classmethod
    def refusal(cls, kind: StorageKind) -> StorageError:
        return StorageError(f"storage '{kind.id}' can't convert a disk to a template disk; move the disk")

    @abstractmethod
    def name_as_base(self, volume: VolumeId) -> VolumeId:
        """Returns the id that ``make_base`` gives to a volume. Raises ``StorageError``."""

    @abstractmethod
    async def make_base(self, volume: VolumeId) -> VolumeId:
        """Turn a volume into a base, the read-only disk of a template. Returns its new id.

        The volume must not be in use. If it is already a base, it keeps its id. Raises ``StorageError`` for a
        linked clone.
        """


class LinkedClones(Bases):
    """Makes linked clones, for the formats in ``Capabilities.clones``."""

    @classmethod
    def refusal(cls, kind: StorageKind) -> StorageError:
        return StorageError(f"storage '{kind.id}' can't make linked clones; make a full clone")

    def parent(self, volume: VolumeId) -> VolumeId | None:
        """Returns the base named in a linked clone's id, or ``None`` for other volumes. Does no I/O."""
        return None

    @abstractmethod
    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        """Create a linked clone of a base, or of a snapshot if the storage supports that.

        Raises ``StorageError`` if the clone can't be made. After an error or a cancellation, no new volume
        remains.
        """

    async def clones(self, volume: VolumeId) -> tuple[VolumeId, ...]:
        """Returns the linked clones that depend on a volume or on one of its snapshots.

        ``free`` refuses to remove a volume that has such clones.
        """
        return ()


def backing_volume(kind: StorageKind, volume: VolumeId) -> VolumeId | None:
    """Returns the base that QEMU opens together with a linked clone, or ``None``. Does no I/O."""
    return kind.parent(volume) if isinstance(kind, LinkedClones) and kind.format(volume) == "qcow2" else None


async def linked_clones(kind: StorageKind, volume: VolumeId) -> tuple[VolumeId, ...]:
    """Like ``LinkedClones.clones``, for any storage."""
    return await kind.clones(volume) if isinstance(kind, LinkedClones) else ()
