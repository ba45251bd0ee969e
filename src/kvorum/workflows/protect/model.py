"""Defines the plan of "Protect", and the choices that it is made from. The API publishes the plan."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

import msgspec

from kvorum.monitoring.verdict.codes import Code
from kvorum.monitoring.verdict.verdict import Statement
from kvorum.storage.space import size_text

Part = Literal["replica", "ha", "backup"]
PARTS: tuple[Part, ...] = ("replica", "ha", "backup")
"""The order of the work. HA needs a replica, and a backup would cancel a replication run."""

REPLICA_SCHEDULE = "*/5"
BACKUP_SCHEDULE = "02:00"
RETENTION = "keep-last=3,keep-daily=7,keep-weekly=4"
RETENTIONS = (RETENTION, "keep-last=3,keep-weekly=2", "keep-last=2")
"""The rules of a new backup job. It gets the first that fit."""
TEST_DAYS = 30
"""How often a new job tests a guest's backup. A restore in every night would wear the disks."""
RESTIC_SUFFIX = "-restic"
"""Makes the id of the restic storage in a directory storage from that storage's id."""
RESTIC_FOLDER = "dump/restic"
CLOSED_BY_BACKUP = (Code.BACKUP_COPY_MISSING, Code.BACKUP_LACKS)
"""The gaps that a new backup closes, although the last one is recent."""

StepKind = Literal[
    "add-job", "enable-job", "replicate", "eject", "enable-ha", "manage", "keep", "schedule", "back-up",
    "test", "add-storage", "onboot", "restart",
]  # fmt: skip
ObstacleCode = Literal[
    "alone", "template", "offline", "right", "no-target", "no-snapshots", "excluded", "bound",
    "unfit", "needs-replica", "no-storage", "silent-storage", "job-storage", "job-failed", "ruled-out",
    "no-room-for-replica", "no-room-for-backups",
]  # fmt: skip
WarningCode = Literal[
    "no-majority", "same-storage", "same-node", "target-offline", "no-room-for-history",
    "large-qcow2", "shorter-retention", "no-room-for-restore", "takes-restore-room",
    "full-by-kind", "full-by-right", "full-by-program", "full-by-name", "offsite-barred", "offsite-tar",
]  # fmt: skip


@dataclass(frozen=True, slots=True)
class Choices:
    """What the caller wants. An empty ``target`` or ``storage`` leaves the choice to the plan."""

    wanted: Mapping[Part, bool] = field(default_factory=dict)
    """The parts that the caller has selected or cleared."""
    target: str = ""
    replica_settings: Mapping[str, str] = field(default_factory=lambda: {"schedule": REPLICA_SCHEDULE})
    """The settings of a new replication job."""
    prune_points: str = ""
    """The states that a new replication job keeps. If it is empty, the plan chooses."""
    storage: str = ""
    backup_schedule: str = BACKUP_SCHEDULE
    retention: str = ""
    """The backups that a new job keeps. If it is empty, the plan chooses."""
    is_incremental: bool = False
    """Whether a new job writes to a storage that deduplicates, where that is possible."""
    bwlimit_kib_s: int | None = None
    tests: bool = True
    """Whether the first backup gets a restore test, and a new job goes on testing."""
    has_twins: bool = True
    """Whether a new job on a local storage keeps each backup on a second node too."""
    second_node: str = ""
    """That node. If it is empty, each run takes the next one."""
    has_offsite: bool = True
    """Whether a new job copies to the place off site that the other jobs have."""
    restarts: bool = True
    """Whether a running container is restarted if its replication needs that."""
    is_settled: bool = False
    """Whether an earlier plan has made these choices, so that a lack of space changes none of them."""


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """A backup that exists, and the node that can read it."""

    node: str
    volid: str
    vmid: int
    ctime: int
    protected: bool


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """One change. Nodes exchange it, so fields may only be added."""

    kind: StepKind
    text: str
    """The step in English, such as ``copy the disks to n2``."""
    nodes: list[str]
    """The nodes that carry the step out. Any node can if the list is empty."""
    job: str | None = None
    """The replication job, or the backup job that the guest joins."""
    settings: dict[str, str] = {}
    """What the step sets, such as a job's ``target``, a backup's ``storage`` or HA's ``state``."""
    volumes: list[str] = []
    """The CDs that are ejected, or the backups that are kept."""
    holders: list[str] = []
    """The two nodes that keep each backup, if the job has a second node."""


class Shortage(msgspec.Struct, frozen=True, kw_only=True):
    """The figures of something that does not fit, in bytes."""

    node: str
    storage: str
    need: int
    free: int
    """What is left after the storage's reserve, and after all that matters more."""

    def __str__(self) -> str:
        place = f"storage '{self.storage}' on {self.node}"
        return f"{size_text(self.need)} are needed, and {place} has room for {size_text(self.free)}"


class Obstacle(msgspec.Struct, frozen=True, kw_only=True):
    """Why a part is not possible."""

    code: ObstacleCode
    message: str
    value: str = ""
    """What the code is about, such as a privilege, a node or some disks."""
    shortage: Shortage | None = None


class Caution(msgspec.Struct, frozen=True, kw_only=True):
    """Why a part protects less than it seems to."""

    code: WarningCode
    message: str
    value: str
    shortage: Shortage | None = None


class PartPlan(msgspec.Struct, frozen=True, kw_only=True):
    """What is left to do for a guest's replica, HA or backups."""

    state: Literal["done", "needless", "chosen", "offered", "blocked", "broken"]
    """The task takes the steps of a part that is ``chosen``. It leaves one that is ``offered`` alone.

    A part that is ``broken`` is set up, but does not protect the guest now, and has no step that would help.
    """
    steps: list[Step] = []
    obstacle: Obstacle | None = None
    warnings: list[Caution] = []
    findings: list[Statement] = []
    """What the guest's verdict objects to in a part that lacks no step."""


class GuestPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The plan for one guest."""

    vmid: int
    label: str
    node: str
    replica: PartPlan
    ha: PartPlan
    backup: PartPlan
    targets: list[str]
    """The nodes that could keep a new replica, the best first."""
    storages: list[str]
    """The storages that could take the backups, the best first."""
    onboot: Step | None = None
    """The step that lets the guest start with its node. It comes before the parts, and belongs to none."""

    def part(self, name: Part) -> PartPlan:
        """Returns a part by its name."""
        return {"replica": self.replica, "ha": self.ha, "backup": self.backup}[name]

    def steps(self) -> list[Step]:
        """Returns the steps of the chosen parts, in their order."""
        return [step for part in map(self.part, PARTS) if part.state == "chosen" for step in part.steps]


class Space(msgspec.Struct, frozen=True, kw_only=True):
    """The space that the newly scheduled backups take on a storage, once the retention is reached."""

    storage: str
    node: str | None
    """Missing for a shared storage."""
    backups: int | None
    """How many backups of each guest are kept. Missing if all are."""
    need: int
    """An estimate in bytes, for the data that the disks hold now."""
    deduplicates: bool
    """Whether the backups share unchanged data. ``need`` then supposes 1 % of changes a day."""
    free: int | None
    """The bytes that new replicas, other backups and the reserve leave. Missing if they are unknown."""
    fits: bool


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """What "Protect" would do now."""

    guests: list[GuestPlan]
    space: list[Space]
