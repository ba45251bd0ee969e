"""Defines what a plan needs to know about the guests and the cluster."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.core.sections import Section
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.fit import Verdict
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import sid_of
from kvorum.monitoring.verdict.verdict import Statement
from kvorum.replication.records.config import Job
from kvorum.workflows.protect.budget import (
    Place,
    Room,
)
from kvorum.workflows.protect.model import (
    Backup,
    Obstacle,
    Part,
)


@dataclass(frozen=True, slots=True)
class Storage:
    """A storage of a guest's node that takes backups."""

    id: str
    is_shared: bool
    deduplicates: bool = False
    answers: bool = True
    nodes: tuple[str, ...] = ()
    """The cluster's nodes that have it."""
    only_nodes: str = ""
    """Its setting ``nodes``."""
    repository: str = ""
    """Where a local directory storage would have a restic repository."""
    base: str = ""
    """The directory storage in which a restic storage has that repository."""
    is_new: bool = False
    """Whether the plan has yet to add it."""
    is_offsite: bool = False
    """Whether it is append-only, or a job's place off site. Backups should get there only as copies."""

    @property
    def listed_as(self) -> str:
        """The storage that tells whether this one answers."""
        return self.base if self.is_new else self.id


@dataclass(frozen=True, slots=True)
class Surveyed:
    """What only the nodes know about a guest and its ``backup_storage``."""

    is_running: bool = False
    data_bytes: int = 0
    """The data on the disks that a backup includes."""
    compressed_bytes: int | None = None
    """An estimate of that data after compression."""
    error: str = ""
    """Why the storage can't list its backups."""
    backups: Sequence[Backup] = ()
    """The guest's backups there. Of a local storage, those on all nodes."""
    unlisted: Sequence[str] = ()
    """The other nodes that have the local storage, but don't list its backups."""
    disk_bytes: Mapping[str, int] = field(default_factory=dict)
    """The data on each disk, by its volume."""
    untracked: Collection[str] = ()
    """The mounted volumes of containers whose changes nothing records until the next start."""


@dataclass(frozen=True, slots=True)
class GuestFacts:
    """What the plan needs to know about one guest."""

    config: GuestConfig
    node: str
    local_disks: Mapping[str, Disk] = field(default_factory=dict)
    without_snapshots: frozenset[str] = frozenset()
    """The storages of ``local_disks`` that can't keep a replica."""
    jobs: Sequence[Job] = ()
    has_replica: bool = False
    """Whether an enabled job has a usable replica."""
    failovers: Mapping[str, Verdict] = field(default_factory=dict)
    """The verdict on a failover to each other node, supposing that it has a replica."""
    ha_state: str | None = None
    """The requested state, if the guest is an HA resource."""
    leaves_majority: bool = True
    """Whether the other nodes have quorum without the guest's node."""
    backup_job: Section | None = None
    """A working job that backs the guest up."""
    lacks_job_storage: bool = False
    """Whether the storage of ``backup_job`` takes no backups on the guest's node."""
    backup_failed: bool = False
    waived: Sequence[str] = ()
    """The parts that the user says the guest does not need."""
    storages: Sequence[Storage] = ()
    absence: Obstacle | None = None
    """Why the guest's node can't take any step."""
    surveyed: Surveyed = Surveyed()
    findings: Mapping[Part, Sequence[Statement]] = field(default_factory=dict)
    """The guest's verdict, as far as the caller may see it."""

    @property
    def sid(self) -> str:
        """The resource id that the guest has, or gets, under HA."""
        return sid_of(self.config.vmid, self.config.type)


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """What the plan needs to know about the cluster and the caller."""

    memory: Mapping[str, int]
    """The memory of each online node, in whole GiB."""
    replicas: Mapping[str, int]
    """How many replication jobs lead to each node."""
    without_ha: Sequence[str]
    """The online nodes whose HA services must be enabled."""
    backup_jobs: Sequence[Section]
    """The working jobs."""
    may: Callable[[str, str], bool]
    """Returns whether the caller has a privilege on a path."""
    now: float
    ha: Facts = field(default_factory=lambda: Facts({}, {}))
    """The nodes, resources and rules by which HA chooses."""
    qcow2_storages: frozenset[str] = frozenset()
    """The storages whose replicas are qcow2 images."""
    storage_ids: frozenset[str] = frozenset()
    """The ids that are taken, also by storages that the caller can't see."""
    rooms: Mapping[Place, Room] = field(default_factory=dict)
    without_restic: frozenset[str] = frozenset()
    """The nodes that lack the program."""
    without_dump: frozenset[str] = frozenset()
    """The storages that lack the usual folder for backups on some node."""
    unshared: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The storages that are called shared, each with the nodes that see different files in it."""
    has_older_nodes: bool = False
    """Whether a node still has the previous release."""
