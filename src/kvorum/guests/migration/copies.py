"""Defines the interface through which a migration uses replicated disks.

If replication has already copied a guest's disks to the target, the migration sends only the changes.
``kvorum.replication`` implements and registers the service ``Copies``. Without this service, migrations send
whole disks.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.guests.config import GuestConfig
from kvorum.interface import TaskLog


@dataclass(frozen=True, slots=True)
class Copy:
    """The replicated copies of one guest's disks on the target of a migration."""

    job: str
    """The replication job that maintains the copies."""
    volumes: Mapping[str, str]
    """Maps the key of each replicated disk to the id of its volume on the target."""
    record: str
    """The name of the dirty bitmap that records the guest's writes since the copies were updated."""
    uses: int
    """How many operations had used the guest's disks when the copies were updated.

    For a stopped guest, ``Copies.is_current`` checks this count to find out whether another operation may
    have changed the disks since then.
    """


class Copies(ABC):
    """The replicated copies that other nodes have of this node's guests."""

    @abstractmethod
    async def renew(self, vmid: int, target: str, log: TaskLog) -> Copy | None:
        """Replicate the guest's latest changes to the node ``target``, and return the updated copy.

        Returns ``None`` if that node has no copy of the guest, or if the update fails.
        """

    @abstractmethod
    async def is_current(self, vmid: int, copy: Copy) -> bool:
        """Returns whether the migration can use the copy and send only the changes.

        The copy is usable if the dirty bitmap covers every change to the disks since ``renew``. It is
        unusable if another operation has changed the disks without QEMU recording it. The caller must hold
        ``GuestManager.exclusive`` for the guest.
        """

    @abstractmethod
    async def keep(self, config: GuestConfig, copy: Copy) -> None:
        """Turn the disks that a migrated guest has left on this node into the guest's new replica.

        Raises ``KvorumError`` if the disks can't be kept. The caller may then remove them.
        """
