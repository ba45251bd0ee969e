"""Describes what depends on an object, and what becomes of it if the object is removed or moved. No I/O.

A method declares its object, and each feature names its own dependents in its module ``dependents``::

    @method("DELETE", "/storage/{storage}", affects=Affects(SubjectType.STORAGE, "{storage}"), ...)

    async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
        return [Dependent(Effect.JOB_FAILS, "nightly", CLUSTER_READERS)]

``server/dependents.py`` asks the features. Dialogs and commands show the answer before the change.

**How to add.** A feature that names such objects lists its dependents in ``find``, and joins ``PACKAGES`` in
``server/dependents.py``. The sentences of a new ``Effect`` also go into ``ui/src/i18n/dependents.ts``.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TypedDict

from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import listed

NAMED = 10
"""How many dependents a sentence names. It counts the others."""
DETAILS = ("node", "purge", "storage", "format")
"""The parameters of a method that change what its action does to the dependents."""

type Readers = tuple[tuple[str, str], ...]
"""Pairs of an ACL path and a privilege. A caller with any of them may see a dependent's name."""
CLUSTER_READERS: Readers = (("/", "Sys.Audit"), ("/", "Sys.Modify"))


class SubjectType(enum.StrEnum):
    """The types of objects on which others depend."""

    STORAGE = "storage"
    VOLUME = "volume"
    GUEST = "guest"
    DISK = "disk"
    """A guest's disk that moves to another storage, such as ``100/scsi0``."""
    NODE = "node"
    NETWORK = "network"
    BRIDGE = "bridge"
    MAPPING = "mapping"
    """Its id has its kind, such as ``usb/key``."""
    USER = "user"
    TOKEN = "token"  # noqa: S105
    GROUP = "group"
    ROLE = "role"
    REALM = "realm"
    POOL = "pool"
    BACKUP_JOB = "backup-job"
    SNAPSHOT_JOB = "snapshot-job"
    REPLICATION_JOB = "replication-job"
    HA_RESOURCE = "ha-resource"
    ACME_ACCOUNT = "acme-account"
    ACME_PLUGIN = "acme-plugin"


class Effect(enum.StrEnum):
    """What becomes of a dependent. Clients translate these codes, so never rename or remove one."""

    CANNOT_START = "cannot-start"
    LOSES_UNUSED_DISK = "loses-unused-disk"
    SNAPSHOT_BREAKS = "snapshot-breaks"
    REPLICA_LOST = "replica-lost"
    STORAGE_BREAKS = "storage-breaks"
    USES_NETWORK = "uses-network"
    JOB_FAILS = "job-fails"
    JOB_LOSES_PLACE = "job-loses-place"
    JOB_KEEPS_GUEST = "job-keeps-guest"
    NO_BACKUPS = "no-backups"
    NO_SCHEDULED_SNAPSHOTS = "no-scheduled-snapshots"
    NO_SNAPSHOTS = "no-snapshots"
    JOB_SKIPS_GUEST = "job-skips-guest"
    HA_STAYS_OFF = "ha-stays-off"
    SYNC_ENDS = "sync-ends"
    NO_RECIPIENT = "no-recipient"
    FORWARD_BREAKS = "forward-breaks"
    NO_RENEWAL = "no-renewal"

    SNAPSHOT_STAYS = "snapshot-stays"
    SNAPSHOT_GOES = "snapshot-goes"
    STORAGE_GOES = "storage-goes"
    LEAVES_JOB = "leaves-job"
    JOB_GOES = "job-goes"
    JOB_DISABLED = "job-disabled"
    REPLICATION_GOES = "replication-goes"
    LEAVES_HA = "leaves-ha"
    LEAVES_RULE = "leaves-rule"
    FORWARD_GOES = "forward-goes"
    TOKEN_GOES = "token-goes"  # noqa: S105
    USER_DISABLED = "user-disabled"
    MEMBER_LOSES_RIGHTS = "member-loses-rights"
    PERMISSION_GOES = "permission-goes"
    LEAVES_POOL = "leaves-pool"
    LEAVES_TARGET = "leaves-target"


BREAKING = {
    Effect.CANNOT_START: "These guests can't start without it",
    Effect.LOSES_UNUSED_DISK: "These guests can't reach an unused disk without it",
    Effect.SNAPSHOT_BREAKS: "These snapshots need it",
    Effect.REPLICA_LOST: "These replicas lose their data, unless it is added again before their jobs run",
    Effect.STORAGE_BREAKS: "These storages don't work without it",
    Effect.USES_NETWORK: "It can't be removed while these guests use it",
    Effect.JOB_FAILS: "These jobs fail without it, until you change them",
    Effect.JOB_LOSES_PLACE: "These backup jobs can't copy to it, until you give them another place",
    Effect.JOB_KEEPS_GUEST: "Without --purge, these jobs go on naming it, and report that as an error",
    Effect.NO_BACKUPS: "No other job backs up these guests",
    Effect.NO_SCHEDULED_SNAPSHOTS: "No other job takes snapshots of these guests",
    Effect.NO_SNAPSHOTS: "The new storage or format has no snapshots, so this guest can take none",
    Effect.JOB_SKIPS_GUEST: "These snapshot jobs then leave the guest out",
    Effect.HA_STAYS_OFF: "HA then can't start these guests on another node",
    Effect.SYNC_ENDS: "A failover of this guest then loses the writes since the last replication",
    Effect.NO_RECIPIENT: "These notification targets have no other recipient",
    Effect.FORWARD_BREAKS: "These port forwards don't work without it",
    Effect.NO_RENEWAL: "These nodes can't renew their certificates without it",
}
"""The sentences of the effects after which something that stays no longer works."""
_FOLLOWING = {
    Effect.SNAPSHOT_STAYS: "These snapshots stay with the old disk",
    Effect.SNAPSHOT_GOES: "These snapshots are deleted with it",
    Effect.STORAGE_GOES: "These storages are removed with it, but keep their data",
    Effect.LEAVES_JOB: "It leaves these jobs",
    Effect.JOB_GOES: "These jobs have no other guest, and are removed",
    Effect.JOB_DISABLED: "These jobs run only there, and are disabled",
    Effect.REPLICATION_GOES: "These replication jobs end",
    Effect.LEAVES_HA: "HA no longer manages this guest",
    Effect.LEAVES_RULE: "It leaves these HA rules",
    Effect.FORWARD_GOES: "These port forwards are removed",
    Effect.TOKEN_GOES: "These API tokens stop working",
    Effect.USER_DISABLED: "These users are disabled",
    Effect.MEMBER_LOSES_RIGHTS: "These users lose the group's permissions",
    Effect.PERMISSION_GOES: "These permissions are removed",
    Effect.LEAVES_POOL: "It leaves these pools",
    Effect.LEAVES_TARGET: "These notification targets no longer mail to this user",
}
SENTENCES = BREAKING | _FOLLOWING


@dataclass(frozen=True, slots=True)
class Subject:
    """The object that is removed, or the disk that moves."""

    type: SubjectType
    id: str
    node: str = ""
    """The node of a volume or a bridge."""
    purge: bool | None = None
    """The method's parameter of this name. ``None`` stands for its default."""
    storage: str = ""
    """The storage to which a disk moves."""
    format: str | None = None

    @property
    def vmid(self) -> int:
        """The guest of a guest's id, a disk, a replication job or an HA resource. It is 0 for a wrong id."""
        text = self.id.rpartition(":")[2].replace("-", "/").partition("/")[0]
        return int(text) if text.isascii() and text.isdigit() else 0


@dataclass(frozen=True, slots=True)
class Affects:
    """Declares the object that an API method removes or moves. ``id`` names parameters, as in ``{vmid}``."""

    type: SubjectType
    id: str

    def subject(self, parameters: Mapping[str, object]) -> Subject:
        """Returns the subject of one call."""
        node, purge, storage, format = map(parameters.get, DETAILS)
        return Subject(
            self.type,
            self.id.format_map(parameters),
            node=str(node or ""),
            purge=None if purge is None else bool(purge),
            storage=str(storage or ""),
            format=str(format) if format else None,
        )


@dataclass(frozen=True, slots=True)
class Dependent:
    """One thing that depends on the subject. ``name`` has no words that would need a translation."""

    effect: Effect
    name: str
    readers: Readers

    @classmethod
    def guest(cls, effect: Effect, type: GuestType, vmid: int, part: str = "") -> Dependent:
        """Returns a guest as a dependent. ``part`` is the setting or the snapshot concerned."""
        name = f"{type.label(vmid)} ({part})" if part else type.label(vmid)
        return cls(effect, name, ((f"/vms/{vmid}", "VM.Audit"),))


class Consequence(TypedDict):
    """What becomes of some dependents."""

    code: Effect
    breaks: bool
    """Whether something that stays no longer works afterwards."""
    names: list[str]
    """The first ten dependents that the caller may see."""
    more: int
    """How many further dependents there are."""
    message: str


def consequences(dependents: Iterable[Dependent], allowed: Callable[[str, str], bool]) -> list[Consequence]:
    """Returns a row for each effect, with those that break something first."""
    by_effect: dict[Effect, list[Dependent]] = {effect: [] for effect in Effect}
    for dependent in dict.fromkeys(dependents):
        by_effect[dependent.effect].append(dependent)
    rows = []
    for effect, found in by_effect.items():
        if not found:
            continue
        names = [each.name for each in found if any(allowed(*reader) for reader in each.readers)][:NAMED]
        more = len(found) - len(names)
        rest = [f"{more} more" if names else f"{more} that you may not see"] if more else []
        message = f"{SENTENCES[effect]}: {listed([*names, *rest], NAMED + 1)}."
        rows.append(
            Consequence(code=effect, breaks=effect in BREAKING, names=names, more=more, message=message)
        )
    return rows
