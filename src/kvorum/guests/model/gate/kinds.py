"""Declares the kinds of operations on a guest, and the rules that the gate applies to each kind."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.registry import SUSPENDED

BACKUP_LOCK = "backup"


class Origin(Enum):
    """Who asks for an operation."""

    USER = auto()
    BULK = auto()
    """A user's action on many guests. It skips a guest that is already in the wanted state."""
    HA = auto()
    HOST = auto()
    """The host's boot or shutdown."""
    RECOVERY = auto()
    """The daemon, which finishes or undoes an earlier operation."""
    REPLICATION = auto()
    BACKUP = auto()


class Disks(Enum):
    """What an operation does with the guest's disks."""

    NOTHING = auto()
    READ = auto()
    """It reads a point in time, without the mutex, and gives way to any operation that needs the disks."""
    USE = auto()
    """It may change the disks. A reader gets a few seconds to finish."""
    USE_AT_ONCE = auto()
    """It may change the disks, and does not wait for a reader."""


def _no_lock(lock: str) -> bool:
    return False


def _any_lock(lock: str) -> bool:
    return True


def _hibernated(lock: str) -> bool:
    return lock == SUSPENDED


@dataclass(frozen=True, slots=True, eq=False)
class Rules:
    """The rules for one kind of operation."""

    purpose: str
    """The operation's name in messages, as in ``VM 100 is busy (resize)``."""
    origins: tuple[Origin, ...] = (Origin.USER,)
    """Who may ask for the operation."""
    disks: Disks = Disks.USE
    needs_quorum: bool = True
    passes_lock: Callable[[str], bool] = _no_lock
    """Returns whether the operation may run although the guest's configuration has this lock."""
    queues: bool = False
    """Whether a request is accepted while another operation has the mutex. Its task then does the checks."""
    anywhere: bool = False
    """Whether the kind may use disks on a node that has the guest's configuration, but not its primary."""
    stays_in_sync: bool = False
    """Whether the kind may use disks beside a synchronous replica. Otherwise the guest leaves sync first."""
    types: tuple[GuestType, ...] = tuple(GuestType)
    """The types of guests that have the operation."""

    @property
    def uses_disks(self) -> bool:
        """Whether the kind may change the disks, or needs them for itself."""
        return self.disks in (Disks.USE, Disks.USE_AT_ONCE)

    @property
    def needs_primary(self) -> bool:
        """Whether the kind is refused on a node that does not have the guest's primary copy."""
        return self.disks is not Disks.NOTHING and not self.anywhere


_USERS = (Origin.USER, Origin.BULK)
_VM = (GuestType.VM,)
_DAEMON = (Origin.RECOVERY,)


class Kind(Enum):
    """The kinds of operations."""

    START = Rules("start", tuple(Origin), Disks.USE_AT_ONCE, passes_lock=_hibernated, queues=True)
    STOP = Rules(
        "stop", (Origin.USER, Origin.HA, Origin.BACKUP, Origin.REPLICATION), Disks.NOTHING, queues=True
    )
    SHUTDOWN = Rules("shutdown", (*_USERS, Origin.HA, Origin.HOST, Origin.BACKUP), Disks.NOTHING, queues=True)
    REBOOT = Rules("shutdown", disks=Disks.NOTHING, queues=True)
    """The first half of a reboot. A ``START`` follows."""
    RESET = Rules("reset", disks=Disks.NOTHING, needs_quorum=False, queues=True, types=_VM)
    SUSPEND = Rules("suspend", _USERS, Disks.NOTHING, needs_quorum=False, queues=True)
    RESUME = Rules(
        "resume", (*_USERS, Origin.HA, Origin.BACKUP), Disks.NOTHING, needs_quorum=False, queues=True
    )
    HIBERNATE = Rules("suspend to disk", _USERS, types=_VM)
    MIGRATE = Rules("migrate", (*_USERS, Origin.HA))

    CREATE = Rules("create", (Origin.USER, Origin.REPLICATION), passes_lock=_any_lock, anywhere=True)
    """Holds the id of a new guest, which may be a clone."""
    CLONE = Rules("clone")
    """Holds the original of a clone."""
    RESTORE = Rules("restore", (Origin.USER, Origin.BACKUP), passes_lock=_hibernated, anywhere=True)
    TEMPLATE = Rules("make it a template")
    DESTROY = Rules(
        "destroy",
        (Origin.USER, Origin.BACKUP, Origin.REPLICATION),
        passes_lock=_hibernated,
        anywhere=True,
    )

    CONFIGURE = Rules("config", queues=True, anywhere=True)
    """Changes settings. It needs the primary only for new local drives."""
    CLOUDINIT = Rules("cloudinit", stays_in_sync=True, types=_VM)
    UNLOCK = Rules("unlock", disks=Disks.NOTHING, passes_lock=_any_lock)
    BREAK_DISK_LOCKS = Rules("start", disks=Disks.USE_AT_ONCE, passes_lock=_any_lock, anywhere=True)
    RESIZE = Rules("resize", queues=True)
    MOVE_DISK = Rules("move disk")
    REASSIGN_DISK = Rules("reassign disk")
    IMPORT_DISK = Rules("import disk", types=_VM)
    FILE_SYSTEMS = Rules("work on its file systems", types=(GuestType.CONTAINER,))
    """Mounts, checks, trims, measures or converts a container's volumes."""
    CHANGE_IMAGE = Rules("change of its image", types=(GuestType.CONTAINER,))
    RESCAN = Rules("rescan")
    TRIM = Rules("trim", (Origin.USER, Origin.REPLICATION), types=_VM)
    """Has the guest agent trim the file systems of a guest with a synchronous replica."""

    SNAPSHOT = Rules("snapshot")
    ROLLBACK = Rules("rollback")
    DELETE_SNAPSHOT = Rules("deletion of a snapshot")
    DESCRIBE_SNAPSHOT = Rules("notes on a snapshot", disks=Disks.NOTHING, passes_lock=_any_lock)

    BACKUP = Rules("backup", (Origin.BACKUP,), stays_in_sync=True)
    READ_DISKS = Rules(
        "reading its disks",
        (Origin.BACKUP, Origin.REPLICATION),
        Disks.READ,
        needs_quorum=False,
        passes_lock=_any_lock,
    )
    ROLLBACK_TO_POINT = Rules("rollback to a replica", passes_lock=lambda lock: lock == "rollback")
    TAKE_OVER = Rules("take over from replica", (Origin.USER, *_DAEMON), passes_lock=_any_lock, anywhere=True)
    """Promotes a copy of the guest's disks on this node."""

    CLEAN_UP = Rules(
        "clean up",
        (Origin.USER, *_DAEMON, Origin.REPLICATION),
        needs_quorum=False,
        passes_lock=_any_lock,
        anywhere=True,
    )
    """Finishes or undoes what another operation has left."""
    UNFREEZE = Rules("resume", _DAEMON, Disks.NOTHING, needs_quorum=False, passes_lock=_any_lock)
    """Resumes or thaws a guest that another operation could not."""
    REPLUG = Rules(
        "replug of a USB device", _DAEMON, Disks.NOTHING, needs_quorum=False, passes_lock=_any_lock, types=_VM
    )
    """Follows a USB device of the node that has come or gone."""
    DEPART = Rules("migrate", _DAEMON, needs_quorum=False, passes_lock=_any_lock, anywhere=True, types=_VM)
    """Ends the old QEMU of a guest that has migrated away."""

    @property
    def rules(self) -> Rules:
        """The rules for this kind."""
        return self.value


_HARMLESS = frozenset(
    {
        *(Kind.STOP, Kind.SHUTDOWN, Kind.RESET, Kind.SUSPEND, Kind.RESUME, Kind.UNFREEZE, Kind.REPLUG),
        *(Kind.CONFIGURE, Kind.DESCRIBE_SNAPSHOT, Kind.READ_DISKS, Kind.CLEAN_UP),
    }
)
BESIDE: Mapping[Kind, frozenset[Kind]] = {
    Kind.BACKUP: _HARMLESS,
    Kind.ROLLBACK_TO_POINT: _HARMLESS,
    Kind.MIGRATE: _HARMLESS | {Kind.START, Kind.REBOOT},  # while it brings the replica up to date
    Kind.TRIM: _HARMLESS | {Kind.START, Kind.REBOOT, Kind.BACKUP},
    Kind.READ_DISKS: frozenset(Kind) - {Kind.READ_DISKS},
}
"""The long jobs, which go on without the mutex, each with the kinds that may run beside it.

The guest's lock applies as well. So during a backup, a user's stop still needs ``skiplock``.
A backup's reader and a replication's reader also run side by side.
"""


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation on one guest."""

    kind: Kind
    vmid: int
    origin: Origin
    detail: str = ""
    """Replaces the kind's purpose in messages, for example ``snapshot 'one'``."""
    who: str = "root@pam"
    skiplock: bool = False
    without_quorum: bool = False
    """Whether a stop goes ahead without quorum. It also passes the lock, which nobody could remove then."""
    timeout: float | None = None
    """The time limit of a shutdown, in seconds."""
    force: bool = False
    """Whether a shutdown switches the guest off after its time limit."""
    keeps_writes: bool = False
    """Whether a shutdown fails despite ``force`` if the guest's writes wait for space."""
    target: str = ""
    """The target node of a migration."""
    storages: Mapping[str, str] = field(default_factory=dict)
    """Maps a storage to the one that receives its disks in a migration."""
    purge: bool = False
    """Whether destroying the guest also removes its HA resource and its jobs."""
    drives: Mapping[str, str] = field(default_factory=dict)
    """The drives that the guest gets, such as ``{"scsi0": "local:32,ssd=1"}``."""
    changes: Mapping[str, str] = field(default_factory=dict)
    """The settings that a change of the configuration asks for. They are not checked yet."""
    removes: frozenset[str] = frozenset()
    """The settings that a change of the configuration deletes, or whose devices a clean-up removes."""
    destroys: bool = False
    """Whether a change of the configuration asks for the removal of a volume."""
    starts_from: str = ""
    """The snapshot whose saved memory a rollback loads into a guest that was stopped."""
    ends_reboot: bool = False
    """Whether a start is the second half of a reboot."""
    stays_in_sync: bool = False
    """As in ``Rules``, for an operation whose kind usually leaves sync."""
    keeps_content: bool = False
    """Whether the disks keep their present content, although the kind may change it."""

    def __post_init__(self) -> None:
        assert self.origin in self.kind.rules.origins, f"{self.kind} does not declare {self.origin}"

    @property
    def purpose(self) -> str:
        """The operation's name in messages. No behaviour depends on this text."""
        return self.detail or self.kind.rules.purpose

    @property
    def may_write(self) -> bool:
        """Whether the operation may change the guest's disks, or let the guest change them."""
        only_reads = self.kind in (Kind.BACKUP, Kind.CLONE)
        return self.kind.rules.uses_disks and not (only_reads or self.keeps_content)

    def needs_disks(self, settings: Mapping[str, str]) -> bool:
        """Returns whether the operation uses the disks. Only ``CONFIGURE`` needs the guest's ``settings``."""
        if self.kind is Kind.CLEAN_UP and self.removes:
            return any(map(is_disk_key, self.removes))
        if self.kind is not Kind.CONFIGURE:
            return self.kind.rules.uses_disks
        new = {**self.drives, **self.changes}
        old = {key: settings[key] for key in settings.keys() & {*new, *self.removes}}
        return self.destroys or any(
            is_disk_key(key) and not _is_cd(text) for key, text in (*old.items(), *new.items())
        )

    def may_run_beside(self, job: Operation) -> bool:
        """Returns whether this operation may run while the long job ``job`` goes on."""
        restarts_for_backup = self.kind is Kind.START and self.origin is job.origin is Origin.BACKUP
        is_other_reader = self.kind is job.kind is Kind.READ_DISKS and self.origin is not job.origin
        return self is job or restarts_for_backup or is_other_reader or self.kind in BESIDE[job.kind]


def _is_cd(text: str) -> bool:
    with contextlib.suppress(ValueError, KvorumError):
        return Disk.parse(text).is_cdrom
    return False
