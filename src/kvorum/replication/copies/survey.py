"""Describes all copies of a guest's disks in the cluster, and decides which may be used or removed.

``Inventory`` asks each node for its ``Holding``, and joins the answers in a ``Survey``. Does no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Literal

import msgspec

from kvorum.core.guest_types import GuestType
from kvorum.replication.records.age_limit import span
from kvorum.replication.records.config import Job
from kvorum.replication.records.record import NO_HISTORY
from kvorum.replication.records.states import History, State
from kvorum.storage.model import Stamp

DISKS = "disks"
"""The id of the copy that consists of the volumes which the guest's configuration names."""
_NAMES = {
    "replica": "replica",
    "restore-point": "earlier replica",
    "last-state": "kept replica",
    "disks": "set of disks",
}


class Reason(StrEnum):
    """Why a last state was kept, other than by a failover."""

    DOUBTED = "doubted"
    DIFFERS = "differs"
    UNDONE = "undone"


REASONS: Mapping[str, str] = {
    Reason.DOUBTED: "the present disks are not known to descend from it",
    Reason.DIFFERS: "a verification has found a difference",
    Reason.UNDONE: "the guest used it before the cluster went back to an older configuration",
}
HARMLESS_IN_SYNC = "In sync, harmless differences arise if a guest changes data while writing it, as in swap."


class KeptCopy(msgspec.Struct, frozen=True, kw_only=True):
    """A guest's local disks at one moment, on one node. Nodes send it, so fields may only be added."""

    id: str
    """The id of the restore point, the name of the last state, or ``DISKS``."""
    kind: Literal["replica", "restore-point", "last-state", "disks"]
    """A replica's newest restore point has the kind ``replica``."""
    node: str
    at: float = 0.0
    """The moment, in Unix seconds; 0 if it is unknown."""
    job: str = ""
    source: str = ""
    """The node on which the guest wrote this data."""
    volumes: Mapping[str, tuple[str, str]] = {}
    """Maps each disk's key to its volume, and to the snapshot that has the data, or "" for none."""
    is_foreign: bool = False
    """Whether the copy belongs to another guest that had this id."""
    is_outdated: bool = False
    """Whether the guest has replaced one of the disks since, for example by a restore or a failover."""
    identity: str = ""
    """The identity of the copy's guest (``storage.identities``), if the copy carries one."""
    size: int = 0
    """Roughly what the deletion of an earlier restore point frees, or the data of a last state, in bytes."""
    stamps: Mapping[str, Stamp] = {}
    """The stamps of a set of disks, by key."""
    is_extra: bool = False
    """Whether the job's next run replaces this restore point (``Point.extra``)."""
    session: str = ""
    """The session in which the replica is in sync. A guest then starts from its present content."""
    state: State | None = None
    base: str = ""
    """For the content of a session that has no seal yet: the id of the restore point before it."""
    is_ahead: bool = False
    """Whether the copy has a session's writes, which may be later than ``at``."""
    reason: str = ""
    """The ``Reason`` of a last state."""
    is_spare: bool = False
    """Whether a last state has nothing of its own, and goes when its node has a replica again."""
    undoes_rollback: bool = False
    made_by: str = ""
    """For a restore point outside its job's replica: the job by whose rules it expires, if that exists."""
    last_state: str = ""
    """For a restore point in a failed primary's disks: the last state that has it until a replica does."""
    moved: Mapping[str, str] = {}
    """Maps the present key of each disk that has got another one since to its key in ``volumes``."""

    @property
    def is_in_replica(self) -> bool:
        """Whether the copy is a restore point of the replica ``job``."""
        return self.kind in ("replica", "restore-point") and not self.last_state

    @property
    def storages(self) -> frozenset[str]:
        """The storages that have the copy's volumes."""
        return frozenset(volume.partition(":")[0] for volume, _ in self.volumes.values())

    def describe(self, now: float) -> str:
        """Returns a phrase such as ``the replica on node 'n2', which is 80 s old``."""
        age = f", which is {'at most ' * self.is_ahead}{span(max(0.0, now - self.at))} old" if self.at else ""
        age = ", which is in sync" if self.session else age
        return f"the {_NAMES[self.kind]} on node '{self.node}'{age}"


class Holding(msgspec.Struct, frozen=True, kw_only=True):
    """What one node has of a guest. Nodes send it, so fields may only be added."""

    runs: bool = False
    is_busy: bool = False
    """Whether an operation is working on the guest."""
    epoch: int = 0
    """The epoch of the guest's record, as the node knew it before it looked at the guest."""
    missing: tuple[str, ...] = ()
    """The keys of the guest's local disks that the node does not have as the primary."""
    copies: tuple[KeptCopy, ...] = ()
    failure: str = ""
    """How a local disk of the guest has failed. The node then ends the guest on request."""


@dataclass(frozen=True, slots=True)
class Survey:
    """What the cluster has of one guest."""

    vmid: int
    owner: str
    """The node that has the guest's configuration; empty if the guest does not exist."""
    disks: Collection[str]
    """The keys of the guest's local disks."""
    jobs: Sequence[Job]
    holdings: Mapping[str, Holding]
    """The answers, by node."""
    offline: Collection[str]
    silent: Collection[str]
    """The online nodes that gave no answer."""
    may_run: Sequence[str]
    """The offline nodes that are not known to be off."""
    primary: str
    """The node that has the guest's primary."""
    now: float
    type: GuestType = GuestType.VM
    history: History = NO_HISTORY
    is_stale: bool = False
    """Whether the store is read-only, so that the offline nodes may have gone on."""

    @property
    def label(self) -> str:
        """The guest's name in messages, such as ``VM 100``."""
        return self.type.label(self.vmid)

    @property
    def copies(self) -> list[KeptCopy]:
        """All copies but the primary on the guest's own node, the newest first."""
        found = [
            copy
            for holding in self.holdings.values()
            for copy in holding.copies
            if copy.kind != "disks" or not copy.node == self.owner == self.primary
            if not self.shared_files(copy)
        ]
        found.sort(key=lambda copy: (copy.is_foreign, -self._time(copy), copy.node))
        # Times place only the copies without an id. The others take their places in the order of their ids.
        known = {place: copy.state for place, copy in enumerate(found) if copy.state and not copy.is_foreign}
        ordered = iter(sorted(known, key=lambda place: self.history.position(known[place]), reverse=True))
        return [found[next(ordered) if place in known else place] for place in range(len(found))]

    @property
    def newest(self) -> KeptCopy | None:
        """The best copy to start from while the primary's node gives no answer."""
        usable = (copy for copy in self.copies if not copy.is_foreign and self.primary not in self.holdings)
        return min(usable, key=lambda copy: copy.kind != "replica" or copy.is_outdated, default=None)

    def unknown(self, node: str) -> str:
        """Returns a clause that says what a node without an answer may have, or "" if the record knows it."""
        if node != self.primary:
            return f"the {self.type.noun} may have moved there, and have newer data" if self.is_stale else ""
        is_in_sync = any(copy.session for copy in self.copies)
        return "" if is_in_sync else "it has the present disks, which may have newer data"

    def summary(self) -> str:
        """Returns a line that says which copy is the newest, and what is unknown."""
        if self.primary in self.holdings:
            best = f"its disks on node '{self.primary}' are the newest known state, and it will use them"
        elif (copy := self.newest) is not None:
            best = f"the newest known state is {copy.id}, {copy.describe(self.now)}"
        else:
            best = "no online node has a replica"
        absent = sorted({*self.offline, *self.silent})
        doubts = [f"node '{node}' is unknown: {clause}" for node in absent if (clause := self.unknown(node))]
        return "; ".join([f"{self.label}: {best}", *doubts])

    @property
    def primary_disks(self) -> KeptCopy | None:
        """The primary, as its node has described it."""
        copies = self.holdings.get(self.primary, Holding()).copies
        return next((copy for copy in copies if copy.kind == "disks"), None)

    def shared_files(self, copy: KeptCopy) -> str:
        """Returns a refusal if a set of disks has files of the primary, which another node sees too, or "".

        The stamps' times don't count, because the guest may be writing, and a node caches a server's answers.
        """
        if (original := self.primary_disks) is None or copy.node == original.node:
            return ""
        for key in sorted(copy.stamps.keys() & original.stamps.keys()):
            if copy.stamps[key].inode == original.stamps[key].inode:
                return (
                    f"'{copy.volumes[key][0]}' on node '{copy.node}' is no replica, but the disk that "
                    f"{self.label} has on node '{original.node}': both nodes seem to use the "
                    "same directory; if they do, mark the storage as shared"
                )
        return ""

    @property
    def owner_has_disks(self) -> bool:
        """Whether the guest's node is online and has its primary. Without an answer, the record decides."""
        if self.owner != self.primary:
            return False
        holding = self.holdings.get(self.owner)
        return self.owner in self.silent if holding is None else not holding.missing

    def given_up(self) -> Survey:
        """Returns the survey as it will be once a guest with a failed disk has been ended."""
        return self.ended() if self.holdings.get(self.owner, Holding()).failure else self

    def ended(self) -> Survey:
        """Returns the survey as it will be once the guest's node has ended the guest."""
        if (holding := self.holdings.get(self.owner)) is None:
            return self
        ended = msgspec.structs.replace(holding, runs=False, is_busy=False)
        return replace(self, holdings={**self.holdings, self.owner: ended})

    def is_original(self, copy: KeptCopy) -> bool:
        """Returns whether a copy is the guest's primary, which its configuration has left behind."""
        return copy.kind == "disks" and copy.node == self.primary != self.owner and not self.lacks(copy)

    def replaces_disks(self, copy: KeptCopy) -> bool:
        """Returns whether a copy lies on the node that has all of the guest's present disks."""
        return not self.holdings[copy.node].missing and not self.is_original(copy)

    def lacks(self, copy: KeptCopy) -> list[str]:
        """Returns the keys of the guest's local disks that a copy does not have."""
        return sorted(set(self.disks) - (copy.volumes.keys() - copy.moved.values()) - copy.moved.keys())

    def _time(self, copy: KeptCopy) -> float:
        return math.inf if self.is_original(copy) else self.now if copy.session else copy.at

    def doubt(self) -> str:
        """Returns why a copy of the guest may be the last one, or "" if its disks are known to exist."""
        if self.owner in self.silent:
            return f"{self.label} is on node '{self.owner}', which does not answer"
        if self.holdings.get(self.owner, Holding()).failure:
            return f"{self.label} is on node '{self.owner}', where one of its disks has failed"
        if not self.owner or self.owner_has_disks:
            return ""
        if self.owner in self.offline:
            return f"{self.label} is on node '{self.owner}', which is offline"
        return f"{self.label} is on node '{self.owner}', which does not have its disks"

    def command(self, copy: KeptCopy) -> str:
        """Returns a clause that says how to start the guest from a copy."""
        confirmation = " --source-is-off 1" if self._suspects() else ""
        return f"run: pvesr recover {self.arguments(copy)}{confirmation}"

    def arguments(self, copy: KeptCopy) -> str:
        """Returns the words that name a copy in a command, with its node if the id is ambiguous."""
        return f"{self.vmid} {copy.id}" + (f" --node {copy.node}" if self._is_ambiguous(copy) else "")

    def clone_command(self, copy: KeptCopy) -> str:
        """Returns the command that clones a copy. The timeline gives an ambiguous id a suffix of its own."""
        return f"{self.type.timeline(self.vmid)} --clone {'ID' if self._is_ambiguous(copy) else copy.id}"

    def _is_ambiguous(self, copy: KeptCopy) -> bool:
        return any(each.id == copy.id and each.node != copy.node for each in self.copies)

    def _suspects(self) -> list[str]:
        return sorted({*self.may_run, *self.silent})

    @property
    def to_confirm(self) -> list[str]:
        """The nodes that the administrator must declare off before the guest switches to a copy."""
        is_at_home = self.owner_has_disks or self.holdings.get(self.owner, Holding()).failure
        return [] if is_at_home else self._suspects()

    def refusal(self, copy: KeptCopy, *, confirmed: bool) -> str:
        """Returns why the guest must not switch to a copy now, or "" if it may.

        ``confirmed`` means that the administrator says that the lost nodes are off.
        """
        vmid, owner, label, command = self.vmid, self.owner, self.label, self.type.command
        clone = self.clone_command(copy)
        if not owner:
            return f"{label} no longer exists; make a new {self.type.noun} from the replica: {clone}"
        if refusal := self.shared_files(copy):
            return refusal
        if copy.is_foreign and self.type is GuestType.CONTAINER:
            return (
                f"this replica is of an earlier guest with the id {vmid}; make a new guest from it: {clone}"
            )
        if copy.is_foreign:
            return (
                f"the replica of job {copy.job} is of another {self.type.noun} that had the id {vmid}, or "
                f"the {self.type.noun}'s SMBIOS UUID has changed; to use it anyway, make a new "
                f"{self.type.noun} from it: {clone}"
            )
        if node := next((node for node, holding in self.holdings.items() if holding.runs), ""):
            move = f", or move it with its present disks ({command} migrate {vmid} {copy.node})"
            move = move if self.owner_has_disks and owner != copy.node else ""
            return f"{label} is running on node '{node}'; stop it there first ({command} stop {vmid}){move}"
        if owner != copy.node and owner in self.silent:
            return f"{label} is on node '{owner}', which is online but does not answer; check pvedaemon there"
        if owner != copy.node and owner in self.holdings and self.holdings[owner].is_busy:
            return f"{label} is busy on node '{owner}'; wait until that task has ended, then try again"
        if self.to_confirm and not confirmed:
            return (
                f"{label} may still be running on {_nodes(self._suspects())} and would then run twice; "
                "switch that node off, then confirm this with --source-is-off 1"
            )
        return ""

    def choice_at_start(self) -> KeptCopy | None:
        """Returns the copy that a start may use without asking: the newest one, on the guest's own node.

        It must be a complete replica of the present disks, and the primary's node must be off. Every other
        node must have answered, or be known to be off.
        """
        copy = next(iter(self.copies), None)
        if copy is None or (copy.kind, copy.node) != ("replica", self.owner):
            return None
        if copy.is_outdated or self.lacks(copy) or self.primary in self.holdings:
            return None
        return None if self.refusal(copy, confirmed=False) else copy

    def advice(self) -> str:
        """Returns sentences that say how a guest without its disks can start, or "" if it has no copy."""
        copies = [copy for copy in self.copies if not copy.is_foreign]
        if not copies:
            return ""
        best, sentences = copies[0], []
        if suspects := self._suspects():
            sentences.append(
                f"The {self.type.noun} may still be running on {_nodes(suspects)}, so switch that off first."
            )
        if self.is_original(best):
            sentences.append(f"Node '{best.node}' has the {self.type.noun}'s disks, and so its newest data.")
            sentences.append(f"To use them, {self.command(best)}")
        other = next((copy for copy in copies if copy.kind != "disks"), None)
        if other is not None:
            without = f" and lacks {', '.join(lacks)}" if (lacks := self.lacks(other)) else ""
            sentences.append(f"To use {other.describe(self.now)}{without}, {self.command(other)}")
        for copy in (copy for copy in copies if copy.kind == "disks" and not self.is_original(copy)):
            sentences.append(
                f"Node '{copy.node}' has volumes with the names of the {self.type.noun}'s disks, but their "
                f"age is unknown. To use them, {self.command(copy)}"
            )
        return "\n".join([*sentences, f"To list all replicas, run: {self.type.timeline(self.vmid)}"])


def _nodes(names: Sequence[str]) -> str:
    return "node " + " or ".join(f"'{name}'" for name in names)
