"""Defines the role of a storage whose disks QEMU reaches over the network, without a file."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Sequence
from pathlib import Path

from kvorum.core.ids import VolumeId
from kvorum.storage.roles.disks import GuestDisks


class RemoteDisks(GuestDisks):
    """Gives guests access to disks for which ``protocol.has_file`` is false, and locks dead nodes out.

    A volume must be open, and closing it undoes what was made for it on this node.
    """

    @abstractmethod
    async def path_for_guest(self, volume: VolumeId, vmid: int, give: Callable[[Path], None]) -> Path:
        """Returns the path at which a guest's QEMU opens a volume. Raises ``StorageError``.

        ``give`` blocks, and makes the guest's user the owner of a file.
        """

    @abstractmethod
    async def take_from_guest(self, volume: VolumeId, vmid: int) -> None:
        """End the access that ``path_for_guest`` has given to another guest than the volume's owner."""

    @abstractmethod
    async def record_users(self, volumes: Sequence[VolumeId]) -> None:
        """Note who has these volumes open. Call this before a guest uses them. Raises ``StorageError``."""

    @abstractmethod
    async def cut_off_users(self, volumes: Sequence[VolumeId]) -> tuple[str, ...]:
        """Lock out whoever has or had these volumes open, and return their names. Raises ``StorageError``."""
