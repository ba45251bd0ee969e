"""Decides which earlier states a new replica keeps. Does no I/O.

The states need space for what the guest overwrites, which nobody knows yet. But all of them can give way
except the oldest and the newest. So the plan allows for those two: a second copy of today's data.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from kvorum.protection.setup.model import Caution
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import reserve_bytes

A_DAY = "keep-hourly=24"
AN_HOUR = "keep-hourly=3"
"""The fewest hourly states of which one is always an hour old."""
NEWEST = "keep-last=1"
LARGE_GIB = 64
"""The deletion of a state from a filled qcow2 image of this size pauses its guest for about a second."""

Place: TypeAlias = tuple[str, str]
"""A node and one of its storages."""


@dataclass(frozen=True, slots=True)
class CopiedDisk:
    """A disk that a new job copies."""

    key: str
    storage: str
    size_bytes: int
    data_bytes: int
    is_qcow2: bool
    """Whether its replica is a qcow2 image."""


@dataclass(frozen=True, slots=True)
class NewReplica:
    """The replica of a new job."""

    target: str
    disks: tuple[CopiedDisk, ...]

    def needs(self) -> Counter[Place]:
        """Returns the bytes of one copy of the disks."""
        needs = Counter[Place]()
        for disk in self.disks:
            needs[self.target, disk.storage] += disk.data_bytes
        return needs


class Histories:
    """Shares out the space that all replicas and backups of a plan leave."""

    def __init__(
        self, statuses: Mapping[Place, StorageStatus], replicas: Iterable[NewReplica], backups: Counter[Place]
    ) -> None:
        """A storage without a status takes anything."""
        self._statuses = statuses
        self._promised = sum((replica.needs() for replica in replicas), backups)

    def choose(self, replica: NewReplica) -> tuple[str, list[Caution]]:
        """Returns a replica's rules of retention, and why they keep less than a day. Reserves their space."""
        needs, node = replica.needs(), replica.target
        if not all(self._fits(place, size) for place, size in needs.items()):
            message = (
                f"the job keeps no earlier replicas, because {node} has no room for twice the "
                "disks' data; free some space there, or set 'prune-points' yourself"
            )
            return NEWEST, [Caution(code="no-room-for-history", message=message, value=node)]
        self._promised += needs
        large = [disk.key for disk in replica.disks if disk.is_qcow2 and disk.size_bytes > LARGE_GIB << 30]
        if not large:
            return A_DAY, []
        keys = ", ".join(large)
        message = (
            f"the job keeps 3 hourly replicas instead of 24, because after a move, deleting one from a "
            f"large qcow2 disk ({keys}) can pause the guest for seconds; a thin pool or ZFS avoids that"
        )
        return AN_HOUR, [Caution(code="large-qcow2", message=message, value=keys)]

    def _fits(self, place: Place, size_bytes: int) -> bool:
        if (status := self._statuses.get(place)) is None or not status.total:
            return True
        # States begin to give way at twice the reserve.
        return self._promised[place] + size_bytes + 2 * reserve_bytes(status) <= status.avail
