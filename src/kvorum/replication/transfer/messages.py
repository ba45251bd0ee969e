"""Defines what a run's source tells its target about disks and snapshots. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from kvorum.replication.records import carried
from kvorum.replication.records.replica import Labels, Replica
from kvorum.storage.model import Stamp

KEPT = "kept"
"""Stands for the newest volume in ``Replica.kept`` where a disk's key is expected."""


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """A disk that the source sends."""

    key: str
    size: int
    storage: str
    """The disk's storage on the source."""
    id: str = ""
    """The disk's id (``guests.model.disk_ids``). It is empty while a node knows no ids."""
    stamp: Stamp | None = None
    compares: bool = False
    """Whether the source has no dirty bitmap for the disk, so that it relies on nothing in the volume."""
    is_short: bool = False
    """Whether the disk is smaller than the guest's configuration says."""

    def has_shrunk(self, replica: Replica) -> bool:
        """Returns whether the disk has lost its end since the replica got it, although nobody asked for that.

        A rollback or a restore gives the disk a new id, and a rescan puts its size into the configuration.
        """
        is_same = replica.newest is not None and replica.newest.ids.get(self.key) == self.id
        return self.is_short and is_same and self.size < replica.volumes.get(self.key, ("", 0))[1]


class Snapshots(msgspec.Struct, frozen=True, kw_only=True):
    """The guest's snapshots at the time of a run."""

    wanted: Mapping[str, Labels] = {}
    """The result of ``carried.wanted``. The replica loses all other snapshots."""
    are_sent: bool = False
    """Whether the source sends the missing ones. It then enlarges their volumes itself."""

    def lacking(self, replica: Replica) -> dict[str, set[str]]:
        """Returns the snapshots that the source will send to existing volumes of disks, by key."""
        keys = self.wanted.keys() & replica.volumes.keys() if self.are_sent else set()
        missing = {key: carried.missing(replica, replica.volumes[key][0], self.wanted[key]) for key in keys}
        return {key: names for key, names in missing.items() if names}


NO_SNAPSHOTS = Snapshots()


class NewVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume that only snapshots need."""

    storage: str
    format: str
    size: int


class Change(msgspec.Struct, frozen=True, kw_only=True):
    """What the target does to a volume between two states, in the order of the fields."""

    run: str
    """The id of the restore point that the run will make."""
    key: str
    give_up: bool = False
    """Whether the source can't complete the volume ``KEPT``, which is then removed."""
    create: NewVolume | None = None
    detour: bool = False
    """Whether the volume is about to change outside the ranges of the dirty bitmap."""
    take: str = ""
    """The name of a new snapshot."""
    labels: Labels = {}
    """The guest's snapshots that the volume now has too."""
    roll_back: str = ""
    size: int = 0
    """The size of the next state."""
    serve: bool = False
    """Whether the source writes to the volume next."""
