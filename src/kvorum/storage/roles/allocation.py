"""Defines the role of a storage that makes new disks."""

from __future__ import annotations

from abc import abstractmethod
from pathlib import Path

from kvorum.core.ids import VolumeId
from kvorum.storage.images.operations import Progress
from kvorum.storage.kind import OnReserve, ignore_reservation
from kvorum.storage.model import Part
from kvorum.storage.roles.disks import GuestDisks


class Allocation(GuestDisks):
    """Creates, imports and renames disks. ``DiskStorage`` implements the steps that all kinds share."""

    @abstractmethod
    def check_new(self, format: str | None = None, content: str = "images") -> str:
        """Returns the format for a new image: ``format`` if given, else the storage's default. Does no I/O.

        Raises ``StorageError`` if the storage does not allow ``content``, or does not support the format.
        """

    @abstractmethod
    def volume_for(self, vmid: int, stem: str, format: str) -> VolumeId:
        """Returns the id that ``allocate`` gives to a disk with the name ``stem``. Does no I/O."""

    @abstractmethod
    async def allocate(
        self,
        vmid: int,
        size_bytes: int,
        format: str | None = None,
        name: str | None = None,
        on_reserve: OnReserve = ignore_reservation,
        content: str = "images",
    ) -> VolumeId:
        """Create an empty volume for a guest. A container's volume has the ``content`` ``rootdir``.

        If no ``name`` is given, the volume is named with the first free disk number. Raises ``StorageError``
        if the name is in use, and ``NoSpace`` if there is not enough space.
        """

    @abstractmethod
    async def import_disk(
        self,
        vmid: int,
        source: Path | Part,
        format: str | None = None,
        progress: Progress = lambda fraction: None,
        on_reserve: OnReserve = ignore_reservation,
        rate_bytes_s: int = 0,
    ) -> VolumeId:
        """Copy a disk image to a new volume of a guest, and return the volume's id.

        ``rate_bytes_s`` limits the speed of the copy; 0 means no limit. If the source is not an importable
        image, raises ``NotADiskImage`` before anything is written. After an error or a cancellation, no new
        volume remains.
        """

    @abstractmethod
    def reassigned_name(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        """Returns the id that a volume gets when it is reassigned to guest ``vmid``.

        A non-empty ``rest`` replaces the end of the name, such as ``disk-3`` in ``vm-100-disk-3``. Raises
        ``StorageError`` for a template's disk, because a new name could break linked clones.
        """

    @abstractmethod
    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        """Reassign a volume to another guest, and return the volume's new id (see ``reassigned_name``).

        An interrupted call can be repeated, even if the volume already has its new id. Raises
        ``StorageError`` if the volume is missing, or if another volume has the new id.
        """
