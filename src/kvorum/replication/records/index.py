"""Defines the index of the earlier states that one node has of one guest. Does no I/O.

A state is a restore point of a replica, or a last state. The states know their volumes by ids, and only the
index's table of volumes has names. So a rename changes one entry, and can't miss a state::

    index = index.with_replica(replica).renamed(old, new)
    index.named().replicas  # the records, with the present names in place of the ids
"""

from __future__ import annotations

import calendar
import itertools
import time
from collections.abc import Callable, Collection, Iterable, Mapping

import msgspec
from msgspec.structs import replace

from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import Thing
from kvorum.replication.records import primary
from kvorum.replication.records.record import LAST_STATE_NAME
from kvorum.replication.records.replica import Point, Replica, renamed, states, things
from kvorum.replication.records.states import State
from kvorum.storage import names


class LastState(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a VM's last state: its disks as they were at the failover from this node.

    It is stored on disk, so fields may only be added.
    """

    vmid: int
    job: str
    snapshot: str
    volumes: Mapping[str, str] = {}
    """Maps each disk's key to the id of the volume that holds the disk's snapshot."""
    unchanged_volumes: Mapping[str, str] = {}
    """The VM's old volumes that are kept unchanged, instead of being preserved in a snapshot.

    Maps each disk's key, such as ``scsi0``, to its volume id.
    """
    uuid: str = ""
    """The VM's SMBIOS UUID."""
    config: str = ""
    """The VM's configuration when the last state was recorded. It may name other volumes."""
    lost_snapshots: tuple[str, ...] = ()
    """The VM's snapshots from before the failover. The volumes keep them as long as the last state."""
    identity: str = ""
    """The VM's identity (``storage.identities``)."""
    state: State | None = None
    point: str = ""
    """The id of the restore point or session that it preserves, if it was a replica."""
    reason: str = ""
    """A ``Reason``, or "" after a failover."""
    size: int = 0
    """The bytes of data that it has, or 0 if that is unknown. A snapshot shares some with its volume."""
    points: tuple[Point, ...] = ()
    """The restore points that the guest had in these disks. The replica that reuses the disks gets them."""
    former_volumes: tuple[str, ...] = ()
    """The other volumes that have its ``points`` or the guest's snapshots. That replica gets them too."""

    @property
    def all_volumes(self) -> list[str]:
        """The volumes that have its data."""
        return [*self.volumes.values(), *self.unchanged_volumes.values()]

    @property
    def at(self) -> float:
        """When the VM failed over, in Unix seconds; 0 if the snapshot's name has no time."""
        try:
            return calendar.timegm(time.strptime(self.snapshot, LAST_STATE_NAME))
        except ValueError:
            return 0.0

    @property
    def id(self) -> str:
        """The name of the record, which is also the holder of its claims."""
        return primary.last_state_id(self.vmid, self.snapshot)

    @property
    def thing(self) -> Thing:
        """The state, as a permit names it."""
        return Thing.of_state(self.vmid, self.snapshot)

    @property
    def states(self) -> set[Thing]:
        """The state itself, and the restore points in its disks."""
        return {self.thing, *things(self.vmid, self.points)}

    def renamed(self, name: Callable[[str], str]) -> LastState:
        """Returns the record in which ``name`` has replaced each volume."""
        return replace(
            self,
            volumes={key: name(each) for key, each in self.volumes.items()},
            unchanged_volumes={key: name(each) for key, each in self.unchanged_volumes.items()},
            points=tuple(point.renamed(name) for point in self.points),
            former_volumes=tuple(map(name, self.former_volumes)),
        )


class Volume(msgspec.Struct, frozen=True):
    """A volume that has a state, or a part of a replica."""

    name: str
    is_expendable: bool = False
    """Whether its user has tried to remove it, so that it stays only for the last states in its snapshots."""


class Records(msgspec.Struct, frozen=True):
    """A guest's replicas and last states."""

    replicas: tuple[Replica, ...] = ()
    last_states: tuple[LastState, ...] = ()

    def renamed(self, name: Callable[[str], str]) -> Records:
        """Returns the records in which ``name`` has replaced each volume."""
        return Records(
            tuple(renamed(each, name) for each in self.replicas),
            tuple(each.renamed(name) for each in self.last_states),
        )

    def states(self) -> set[Thing]:
        """Returns all states. One that passes from a record to another keeps its name."""
        return set[Thing]().union(*map(states, self.replicas), *(each.states for each in self.last_states))

    def replica(self, job: str) -> Replica | None:
        """Returns the replica of a job."""
        return next((each for each in self.replicas if each.job == job), None)


class Index(msgspec.Struct, frozen=True, kw_only=True):
    """One guest's states on this node. It is stored, so fields may only be added."""

    volumes: Mapping[str, Volume] = {}
    """The volumes, by their ids."""
    records: Records = Records()
    """The records, which have ids in place of the volumes' names."""

    def named(self) -> Records:
        """Returns the records with the volumes' present names. Raises ``KeyError`` for an unknown id."""
        return self.records.renamed(lambda id: self.volumes[id].name)

    def with_records(self, replicas: Iterable[Replica], last_states: Iterable[LastState]) -> Index:
        """Returns the index of just these records. A volume keeps its id for as long as a record has it."""
        ids = {volume.name: id for id, volume in self.volumes.items()}
        free_ids = (id for id in map(str, itertools.count(1)) if id not in self.volumes)
        volumes = dict[str, Volume]()

        def id_of(name: str) -> str:
            if name not in ids:
                ids[name] = next(free_ids)
            id = ids[name]
            volumes[id] = self.volumes.get(id) or Volume(name)
            return id

        named = Records(
            tuple(sorted(replicas, key=lambda each: each.job)),
            tuple(sorted(last_states, key=lambda each: each.snapshot)),
        )
        return replace(self, records=named.renamed(id_of), volumes=volumes)

    def with_replica(self, replica: Replica) -> Index:
        """Returns the index with a new or changed replica."""
        named = self.named()
        others = [each for each in named.replicas if each.job != replica.job]
        return self.with_records([*others, replica], named.last_states)

    def without_replica(self, job: str) -> Index:
        """Returns the index without a job's replica."""
        named = self.named()
        return self.with_records((each for each in named.replicas if each.job != job), named.last_states)

    def with_last_state(self, state: LastState) -> Index:
        """Returns the index with a new or changed last state."""
        named = self.named()
        others = [each for each in named.last_states if each.id != state.id]
        return self.with_records(named.replicas, [*others, state])

    def without_last_state(self, id: str) -> Index:
        """Returns the index without a last state."""
        named = self.named()
        return self.with_records(named.replicas, (each for each in named.last_states if each.id != id))

    def renamed(self, old: VolumeId, new: VolumeId) -> Index:
        """Returns the index after a volume's rename."""
        volumes = {
            id: replace(volume, name=names.after_rename(volume.name, old, new))
            for id, volume in self.volumes.items()
        }
        return replace(self, volumes=volumes)

    def marked(self, volumes: Collection[str], *, is_expendable: bool) -> Index:
        """Returns the index that says whether the present content of these volumes may go."""
        changed = {
            id: replace(volume, is_expendable=is_expendable)
            for id, volume in self.volumes.items()
            if volume.name in volumes
        }
        return replace(self, volumes={**self.volumes, **changed})

    def is_expendable(self, name: str) -> bool:
        """Returns whether a volume may go with its last state."""
        return Volume(name, is_expendable=True) in self.volumes.values()
