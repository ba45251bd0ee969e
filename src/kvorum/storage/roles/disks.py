"""Defines the role of a storage on which guests' disks are."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path

from kvorum.core.ids import VolumeId
from kvorum.storage.claims import Claim
from kvorum.storage.kind import StorageKind
from kvorum.storage.model import Source


class GuestDisks(StorageKind):
    """Has disks that guests can use. To make new ones, a storage also needs ``Allocation``."""

    @abstractmethod
    def reading(self, volume: VolumeId, snapshot: str | None = None) -> AbstractAsyncContextManager[Source]:
        """Yields the ``Source`` from which to copy a volume or its snapshot.

        The volume must be open (``Volumes.reading``). To copy the volume itself, the caller must prevent
        writes until the copy ends. Raises ``StorageError``, for example if the image refers to an
        unexpected backing file or data file.
        """

    @abstractmethod
    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        """Enlarge a volume that is not in use.

        Raises ``StorageError`` on failure, or if the volume is already larger than ``size_bytes``.
        """

    async def before_growing(self, volume: VolumeId, size_bytes: int) -> None:
        """Prepare a volume that a running QEMU is about to enlarge. Not needed for files."""
        return

    async def device_data_bytes(self, volume: VolumeId) -> int:
        """Returns the allocated data of an open volume that is a block device, or 0 if that is unknown."""
        return 0

    async def data_ranges(self, volume: VolumeId) -> Sequence[tuple[int, int]] | None:
        """Returns the sorted ``(offset, length)`` of a block device's allocated parts, in bytes.

        The rest reads as zeroes. A guest may be using the volume: the result then covers each write that has
        ended before the call. Returns ``None`` if QEMU sees the holes itself, or if they are unknown.
        """
        return None

    async def write_stamp(self, volume: VolumeId) -> str:
        """Sync a volume that no guest uses, and return a stamp for ``is_unwritten``.

        The stamp survives a reboot, a rename and a new owner. Only a volume's newest stamp is sure to stay
        valid. Returns "" if the storage can't show writes. Raises ``StorageError``.
        """
        return ""

    async def is_unwritten(self, volume: VolumeId, stamp: str) -> bool:
        """Returns whether this is the volume that got the stamp, and the storage shows no write since then.

        Reads none of the volume's data. An empty stamp gives ``False``. Raises ``StorageError``.
        """
        return False

    def owners_blocking(self) -> frozenset[int]:
        """Returns the guest ids that have disks here. Every node calls this often, so it must be cheap."""
        return frozenset()

    async def own_claims(self, volume: VolumeId) -> Sequence[Claim]:
        """Returns the reasons to keep a disk that only the storage knows, apart from its linked clones."""
        return ()

    async def is_marked(self, volume: VolumeId) -> bool:
        """Returns whether a disk has the mark that Kvorum gives to the disks that it makes, since 0.4.

        The mark is stored with the disk, and survives a rename and a rollback. Raises ``StorageError``.
        """
        return False

    async def lock_path(self, volume: VolumeId) -> Path:
        """Returns the path through which a volume's locks reach other nodes. Raises ``StorageError``."""
        return self.path(volume)

    async def open_file(self, volume: VolumeId, vmid: int) -> tuple[Path, int]:
        """Returns a file with a guest's volume, and the pid of the process that serves the file, or 0."""
        return self.path(volume), 0
