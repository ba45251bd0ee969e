"""Provides copies of a guest's disks that the migration's target already has, so that only changes are sent.

``kvorum.replication`` registers the service ``Copies``. Without it, migrations send whole disks.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.guests.config import GuestConfig
from kvorum.interface import TaskLog


@dataclass(frozen=True, slots=True)
class Copy:
    """The copies of one guest's disks on the target."""

    job: str
    """The replication job that maintains the copies."""
    volumes: Mapping[str, str]
    """Maps the key of each replicated disk to the id of its volume on the target."""
    record: str
    """The name of the dirty bitmap that records the guest's writes since the copies were updated."""
    uses: int
    """How many operations had used the guest's disks before the copies were renewed."""


class Copies(ABC):
    """The copies of this node's guests on other nodes."""

    @abstractmethod
    async def renew(self, vmid: int, target: str, log: TaskLog) -> Copy | None:
        """Update the copy on ``target``. Returns ``None`` if that node has none, or if the update fails."""

    @abstractmethod
    async def is_current(self, vmid: int, copy: Copy) -> bool:
        """Returns whether the copy is usable: it differs from the disks only in blocks of the dirty bitmap.

        The caller has exclusive access to the guest. The result is false if another operation has changed the
        disks since the copy was renewed, and QEMU has not recorded that.
        """

    @abstractmethod
    async def keep(self, config: GuestConfig, copy: Copy) -> None:
        """Keep the disks that a migrated guest has left on this node, as the guest's new replica.

        Raises ``KvorumError`` if the disks can't be kept. The caller may then remove them.
        """
