"""Keeps adopted guests and their volumes untouched, while the old server may still use them.

A node's record is the only place that has this fact. ``Hold`` refuses operations at the gate, and freezes
volumes for ``Volumes``. Every node reads all records, because each of them can reach a shared storage.
Jobs and HA's entries need no enforcement: they wait in the record, where nothing runs them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

import msgspec

from kvorum.core import lenient
from kvorum.core.errors import Conflict
from kvorum.core.ids import VolumeId
from kvorum.core.memo import MemoEach
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.model.config.drives import is_cloudinit, parse_drives
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.guests.model.gate.kinds import Disks
from kvorum.guests.model.registry import Registry
from kvorum.storage import names, prune
from kvorum.storage.claims import Claim, Claimant
from kvorum.store import File, Store

RECORD = "nodes/{node}/priv/move-in.json"
ORIGINS = "nodes/{node}/moved-in"
"""The names of the old nodes that have moved into a node, one in each line."""
RESTORED = "nodes/{node}/priv/restored"
"""During a cluster's restore: the node's former name, and then the surviving volumes that no guest uses."""
CHECK = "move-in"
_IN_PLACE = (Kind.RESIZE, Kind.BREAK_DISK_LOCKS)
"""The operations that may change another guest's volume without opening it, which would be refused."""

MOVE_UNCONFIRMED = ProblemType(
    "move-unconfirmed",
    Severity.WARNING,
    values="node old count",
    message="The guests that have moved from {old} to node {node} are on hold ({count}), and their jobs and "
    "HA are off.",
    remedy="Make sure that the old server no longer runs them. Then run 'pvenode move-in confirm' on {node}.",
    view=View(node="shell"),
    manual="move.md",
)


class Waiting(msgspec.Struct, frozen=True):
    """An old node's move that waits for its confirmation. This is stored, so fields may only be added."""

    old: str
    guests: frozenset[int] = frozenset()
    """The VMs and containers that are on hold."""
    present: frozenset[int] = frozenset()
    """The old cluster's guests that an earlier move has added."""
    absent: frozenset[int] = frozenset()
    """The old cluster's other guests. Their backups are frozen too, even if a guest here has such an id."""
    volumes: frozenset[str] = frozenset()
    """The volumes that the old cluster's guests name, and that this cluster can reach."""
    nodes: tuple[str, ...] = ()
    """The old cluster's nodes."""
    storages: dict[str, str] = {}
    """Maps the old storages to their ids here."""
    added_storages: frozenset[str] = frozenset()
    files: dict[str, str] = {}
    """The texts of the old files with jobs and HA's entries."""


def encode(move: Waiting) -> bytes:
    """Returns the content of a record."""
    return msgspec.json.encode(move, order="deterministic") + b"\n"


def decode(file: File) -> Waiting | None:
    """Returns the move in a record, or ``None`` if the record is damaged."""
    return lenient.from_json(file.data, Waiting)


@dataclass(frozen=True, slots=True)
class _Held:
    node: str
    move: Waiting

    @property
    def reason(self) -> str:
        return (
            f"the old server '{self.move.old}' may still use it; if it no longer does, run 'pvenode move-in "
            f"confirm' on node '{self.node}'"
        )


class Hold(Participant, Claimant):
    """Enforces the records of all nodes."""

    label = "move-in"

    def __init__(self, store: Store) -> None:
        self._store = store
        self._moves: MemoEach[str, File, Waiting | None] = MemoEach(lambda node, file: decode(file))

    def check(self, operation: Operation) -> None:
        for held in self._all():
            if operation.vmid in held.move.guests and _touches_volumes(operation):
                raise Conflict(f"{self._label(operation)} is on hold, because {held.reason}")
        if operation.kind in _IN_PLACE and any(self._all()):
            for volume in self._attached(operation.vmid):
                if reason := self.frozen(volume):
                    raise Conflict(
                        f"{self._label(operation)} has '{volume}', which must not change: {reason}"
                    )

    def frozen(self, volume: VolumeId) -> str:
        for held in self._all():
            move, backup = held.move, prune.parse_backup_name(str(volume))
            backed_up = backup[1] if backup else None
            is_of_guest = names.owner(volume) in move.guests or backed_up in move.guests
            if is_of_guest or backed_up in move.absent or str(volume) in move.volumes:
                return held.reason
        return ""

    def frozen_storage(self, storage: str) -> str:
        for held in self._all():
            if any(name.startswith(f"{storage}:") for name in held.move.volumes):
                return f"{held.reason}; 'pvenode move-in cancel' gives the move up"
        return ""

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        """Claims the volumes, so that no list of leftovers has them."""
        spare = [
            Claim(
                name=name, type=self.label, holder=node, elsewhere=node != self._store.node,
                reason="it has survived the cluster's loss, and may have newer data than its guest",
                remedy="finish the restore with 'pvecm settings release' first",
            )
            for node in self._store.names("nodes")
            if (file := self._store.read(RESTORED.format(node=node)))
            for name in file.text.split()[1:]
        ]  # fmt: skip
        return spare + [
            Claim(name=name, type=self.label, holder=held.node, reason=held.reason)
            for held in self._all()
            for name in held.move.volumes
        ]

    async def problems(self) -> list[Problem]:
        """Returns a reminder if a move into this node waits for its confirmation."""
        return [
            MOVE_UNCONFIRMED.at(
                Object.node(held.node), node=held.node, old=held.move.old, count=len(held.move.guests)
            )
            for held in self._all()
            if held.node == self._store.node
        ]

    def _label(self, operation: Operation) -> str:
        return Registry(self._store).label(operation.vmid)

    def _attached(self, vmid: int) -> list[VolumeId]:
        """Returns the volumes in a guest's configuration, which may be those of another guest."""
        path = self._store.guests().get(str(vmid))
        file = self._store.read(path) if path else None
        references = volume_references(parse_config(vmid, file.text)) if file else ()
        return [each.volume for each in references if not each.is_cd]

    def _all(self) -> Iterator[_Held]:
        store = self._store
        for node in store.names("nodes"):
            if (file := store.read(RECORD.format(node=node))) is None:
                continue
            if (move := self._moves.of(node, file)) is None:  # any guest of the node may be meant
                guests = (id for id, path in store.guests().items() if path.startswith(f"nodes/{node}/"))
                move = Waiting("unknown", frozenset(map(int, guests)))
            yield _Held(node, move)


def _touches_volumes(operation: Operation) -> bool:
    """Returns false for what only changes the configuration, so that users can prepare the first start."""
    if operation.kind is not Kind.CONFIGURE:
        return operation.kind.rules.disks is not Disks.NOTHING
    drives = parse_drives(operation.drives).values()
    return operation.destroys or any(not disk.is_cdrom or is_cloudinit(disk) for disk in drives)
