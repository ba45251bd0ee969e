"""Defines the record that says which copy of a guest's disks is the real one. Does no I/O.

The *primary* is the copy that the guest uses. Where the guest's configuration lies is only a wish, and a
volume's name decides nothing. Every other copy has a role, which says what may change it:

    replica            a run that the primary has begun in the present epoch
    kept, or unlisted  nothing; its node makes it a replica once a snapshot has secured its data
    doomed             its node removes it, and then the entry

Another copy becomes the primary in three steps, and each step may be the last one before a crash::

    record = record.promoting(Promotion(node, name, by))    # 1. raise the epoch, so that no run goes on
    ...                                                     # 2. prepare the copy
    record = record.promoted(node, epoch)                   # 3. commit, unless something has come between

Whoever needs the old primary or the chosen copy meanwhile cancels the promotion first. A commit that is still
on its way then fails. Each step returns the record for one transaction of the store, or raises ``Refused``.
"""

from __future__ import annotations

import functools
import time
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.core.errors import KvorumError
from kvorum.replication.records.replica import Labels
from kvorum.replication.records.states import History, State

FOLDER = "copies"
NO_HISTORY = History()
LAST_STATE_NAME = "last-state-%Y%m%d-%H%M%S"


class Refused(KvorumError):
    """The record forbids a step. The message is a clause about "the VM"."""


class Role(StrEnum):
    """What may change a copy that is not the primary."""

    REPLICA = "replica"
    KEPT = "kept"
    DOOMED = "doomed"


class Sync(msgspec.Struct, frozen=True, omit_defaults=True):
    """Says that a replica has every write that the guest saw flushed (see ``sync.protocol``)."""

    session: str
    ids: Mapping[str, str]
    """The id of each disk that the session covers, by key."""
    until: float | None = None
    """When this was withdrawn, in Unix seconds; ``None`` while it stands."""

    def __hash__(self) -> int:
        return hash((self.session, self.until))


class Copy(msgspec.Struct, frozen=True, omit_defaults=True):
    """A copy that is not the primary. Its node's own record says what it contains."""

    node: str
    name: str
    """The id of a replica's job, or the name of a last state."""
    role: Role
    shared_until: float = 0.0
    """For ``by_time``: the primary has a kept replica's data up to this time, in Unix seconds."""
    sync: Sync | None = None
    """The latest session of a synchronous replica."""
    is_doubted: bool = False
    """Whether the primary may have lost writes that this replica has."""

    @property
    def session(self) -> str:
        """The session in which the replica is in sync, or "" if it is not."""
        return self.sync.session if self.sync is not None and self.sync.until is None else ""


class Promotion(msgspec.Struct, frozen=True):
    """A promotion that has begun."""

    node: str
    name: str
    """The copy's name. It is empty for new volumes, and for volumes that have no entry."""
    by: str
    """The node that commits: the source of a migration, or else the copy's node."""
    tag: str = ""
    """The tag of the timeline that the commit begins."""


class Failover(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a guest's failover to a replica.

    Other versions of Kvorum read it, so fields may only be added, and only at the end (``fingerprint``).
    """

    vmid: int
    job: str
    source: str
    """The lost node."""
    target: str
    at: float
    """The time of the restore point, in Unix seconds."""
    lost_s: float
    """The seconds of writes that the restore point may lack, up to the lost node's last heartbeat."""
    settled: bool = False
    """Whether the guest has been switched to the replica's disks."""
    lock: str = ""
    """The lock that the guest's configuration had when its node was lost, or an empty string."""
    guest: str = ""
    """A hash that distinguishes the guest from earlier guests with the same id (see ``identity``)."""
    volumes: Mapping[str, str] = {}
    """The guest's local disks on the lost node, as a mapping from disk key to volume id.

    The switch adds the volumes that the guest leaves behind, under keys such as ``unused0``.
    """
    uuid: str = ""
    """The guest's SMBIOS UUID."""
    untidy: bool = False
    """Whether the guest's new node still has to clean up after the switch."""
    lost_at: float = 0.0
    """The time of the lost node's last heartbeat in Unix seconds, or 0 if it is not known."""
    stale_snapshots: tuple[str, ...] = ()
    """The snapshots that the guest has lost. Its shared disks and its old disks may still contain them."""
    kept_snapshots: Mapping[str, Labels] = {}
    """The snapshots that the guest has kept, by their volumes on the lost node."""
    damaged: bool = False
    """Whether a disk on ``source`` was missing or damaged. The node itself has then not failed."""
    is_voluntary: bool = False
    """Whether an administrator has chosen the copy while ``source`` was online."""
    session: str = ""
    """The session in which the replica is in sync. The failover then takes no older restore point."""
    state: State | None = None
    """The state of the disks on ``source``, if it is known. That is so if the replica lacked nothing."""
    config: str = ""
    """The guest's configuration on ``source``, if it had restore points. That node may have no note yet."""

    @property
    def last_heartbeat(self) -> float:
        """The time of the lost node's last heartbeat. Without ``lost_at``, it follows from the loss."""
        return self.lost_at or self.at + self.lost_s

    @property
    def lost_whole_s(self) -> int:
        """``lost_s`` as users read it. It is 0 only if nothing is lost."""
        return max(1, round(self.lost_s)) if self.lost_s else 0

    @property
    def last_state(self) -> str:
        """The name of the last state that the lost node keeps."""
        return last_state_name(self.last_heartbeat)


def last_state_name(at: float) -> str:
    """Returns the name of a last state of the time ``at``, as in ``last-state-20300131-235959`` (in UTC)."""
    return time.strftime(LAST_STATE_NAME, time.gmtime(at))


class Taken(msgspec.Struct, frozen=True):
    """Says that a copy was promoted. It stays until its node has dropped its own record of the copy."""

    node: str
    name: str
    volumes: tuple[str, ...]
    """The guest's volumes at the commit."""


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """The roles of a guest's copies. It is stored, so fields may only be added."""

    primary: str
    """The node that has the primary: the local volumes that the guest's configuration names."""
    epoch: int = 0
    """Rises when a promotion begins, and again when it commits."""
    copies: tuple[Copy, ...] = ()
    promotion: Promotion | None = None
    history: History = NO_HISTORY
    failovers: tuple[Failover, ...] = ()
    """The failovers after which a node has yet to clean up, the latest first."""
    taken: tuple[Taken, ...] = ()
    awaits_sync: bool = False
    """Whether a job has become synchronous, and no replica has been in sync since then."""

    @property
    def ancestry(self) -> History:
        """The history as it would be if the standing session ended now. States are compared in this one."""
        copy = self.in_sync
        return self.history.begun(copy.session) if copy and self.history.timelines else self.history

    def find(self, node: str, name: str) -> Copy:
        """Returns a copy's entry. An unlisted copy counts as kept."""
        listed = (copy for copy in self.copies if (copy.node, copy.name) == (node, name))
        return next(listed, Copy(node, name, Role.KEPT))

    def listing(self, copy: Copy) -> Record:
        """Returns the record with this entry, in place of an earlier one."""
        rest = self.without(copy.node, copy.name)
        copies = sorted((*rest.copies, copy), key=lambda each: (each.node, each.name))
        return replace(rest, copies=tuple(copies))

    def without(self, node: str, name: str) -> Record:
        """Returns the record after a copy has ceased to exist."""
        return replace(
            self,
            copies=tuple(each for each in self.copies if (each.node, each.name) != (node, name)),
            taken=tuple(each for each in self.taken if (each.node, each.name) != (node, name)),
        )

    def using(self, node: str) -> Record:
        """Returns the record in which an operation on ``node`` may change the guest's disks."""
        if node != self.primary:
            raise Refused(f"the VM has its present disks on node '{self.primary}', not on node '{node}'")
        return self.cancelled()

    def gone_back(self, source: str) -> Record:
        """Returns the record in which no copy is known to be contained in the primary on ``source``."""
        after = self.using(source).branched(None)
        copies = (
            replace(new, is_doubted=old.is_doubted or old.role is Role.REPLICA)
            for old, new in zip(self.copies, after.copies, strict=True)
        )
        return replace(after, copies=tuple(copies))

    def forced(self, tag: str) -> Record:
        """Returns the record of a store that goes on without some nodes, which may go on by themselves."""
        history = self.history.begun(tag) if tag and self.history.timelines else self.history
        return replace(self, history=history, failovers=tuple(replace(e, state=None) for e in self.failovers))

    # Runs

    def counting(self, source: str, tag: str) -> Record:
        """Returns the record with a new timeline, in which the daemon of ``source`` counts the states."""
        self.using(source)
        return replace(self, history=self.history.begun(tag))

    def check_run(self, node: str, source: str, epoch: int) -> None:
        """Raise ``Refused`` unless a run that ``source`` has begun in ``epoch`` may write to ``node``."""
        if node == self.primary:
            raise Refused(f"the VM has its present disks on node '{node}', so it gets no replica there")
        if source != self.primary:
            raise Refused(f"the VM has its present disks on node '{self.primary}', not on node '{source}'")
        if epoch != self.epoch:
            raise Refused("the VM has begun to move since this run began")

    def receiving(self, node: str, name: str, source: str, epoch: int) -> Record:
        """Returns the record in which a run may write to a copy. A kept copy must be secured first."""
        self.check_run(node, source, epoch)
        if (copy := self.find(node, name)).role is Role.DOOMED:
            raise Refused(f"the VM's replica on node '{node}' is being deleted")
        if copy.session:
            raise Refused(f"the VM's replica on node '{node}' has come into sync since this run began")
        record = self.cancelled() if self._promotes(node, name) else self
        return record.listing(Copy(node, name, Role.REPLICA, sync=copy.sync))

    # Synchronous replication

    @property
    def in_sync(self) -> Copy | None:
        """The replica that is in sync."""
        return next((copy for copy in self.copies if copy.session), None)

    def awaiting_sync(self) -> Record:
        """Returns the record after a job has become synchronous. An earlier session may still stand."""
        return replace(self, awaits_sync=self.in_sync is None)

    def syncing(self, node: str, name: str, source: str, epoch: int, sync: Sync) -> Record:
        """Returns the record in which a replica is in sync. Its catch-up has begun in ``epoch``."""
        self.check_run(node, source, epoch)
        if self.find(node, name).role is not Role.REPLICA or self.promotion is not None or self.in_sync:
            raise Refused(f"the VM's replica on node '{node}' was needed for something else meanwhile")
        return replace(self, awaits_sync=False).listing(Copy(node, name, Role.REPLICA, sync=sync))

    def withdrawing(self, source: str, now: float) -> Record:
        """Returns the record in which the primary on ``source`` may take writes that no replica gets.

        A promotion that relies on the replica can no longer commit.
        """
        record = self.using(source)
        if (copy := self.in_sync) is None or copy.sync is None:
            return self
        record = replace(record, history=self.ancestry)
        return record.listing(replace(copy, sync=replace(copy.sync, until=now)))

    def doubted(self) -> Record:
        """Returns the record in which nobody knows up to when a replica was in sync."""
        copy = self.in_sync
        return self if copy is None else self.cancelled().listing(replace(copy, sync=None))

    def check_in_sync(self, node: str, name: str, session: str) -> None:
        """Raise ``Refused`` unless a replica is in sync. After ``promoting``, that holds until the commit."""
        if self.find(node, name).session != session:
            raise Refused(f"the VM has gone on without its replica on node '{node}'")

    # Removal

    def dooming(self, node: str, name: str, primary: str) -> Record:
        """Returns the record in which a copy may be removed. The caller has seen the disks on ``primary``."""
        if self._promotes(node, name):
            raise Refused("the VM is about to use this replica")
        if primary != self.primary:
            raise Refused(f"the VM has moved to node '{self.primary}' in the meantime")
        return self.listing(Copy(node, name, Role.DOOMED))

    # Promotion

    def promoting(self, promotion: Promotion) -> Record:
        """Returns the record after step 1. It ends any earlier promotion.

        A doomed copy's own node may save it, because that node knows that the removal has failed.
        """
        record = self
        if self.find(promotion.node, promotion.name).role is Role.DOOMED:
            if promotion.by != promotion.node:
                raise Refused(f"the VM's replica on node '{promotion.node}' is being deleted")
            record = self.listing(Copy(promotion.node, promotion.name, Role.KEPT))
        return replace(record, epoch=self.epoch + 1, promotion=promotion)

    def cancelled(self) -> Record:
        """Returns the record in which the promotion that has begun can no longer commit."""
        return replace(self, promotion=None)

    def promoted(self, node: str, epoch: int, entries: Iterable[Copy] = ()) -> Record:
        """Returns the record after step 3. ``entries`` say what becomes of the old primary."""
        if self.promotion is None or (self.promotion.node, self.epoch) != (node, epoch):
            raise Refused("another operation has used the VM's disks in the meantime")
        others = self.without(node, self.promotion.name).copies
        record = replace(
            self.cancelled(), primary=node, epoch=epoch + 1,
            copies=tuple(replace(copy, sync=None) for copy in others),
            history=self.history.begun(self.promotion.tag) if self.promotion.tag else self.history,
        )  # fmt: skip
        for entry in entries:
            record = record.listing(entry)
        return record

    def turned(self, node: str, epoch: int, old: str, new: str) -> Record:
        """Like ``promoted``, for a live migration to the replica that is in sync in the session ``old``.

        The old primary is then in sync in the session ``new``.
        """
        copy = self.in_sync
        if copy is None or copy.sync is None or (copy.node, copy.session) != (node, old):
            raise Refused(f"the VM has gone on without its replica on node '{node}'")
        return self.promoted(
            node, epoch, [Copy(self.primary, copy.name, Role.REPLICA, sync=Sync(new, copy.sync.ids))]
        )

    def branched(self, state: State | None) -> Record:
        """Returns the record of a guest that has lost its writes after ``state``, as in a failover.

        A replica may have some of these writes, so all replicas are kept.
        """
        copies = (
            copy if copy.role is Role.DOOMED else replace(copy, role=Role.KEPT, shared_until=0.0, sync=None)
            for copy in self.copies
        )
        return replace(self, copies=tuple(copies), history=self.ancestry.branched(state))

    # Failovers

    def failing_over(self, failover: Failover) -> Record:
        """Returns the record with a new latest failover. It replaces a pending one."""
        return replace(self, failovers=(failover, *(each for each in self.failovers if each.settled)))

    def tidied(self) -> Record:
        """Returns the record after the clean-up on the guest's new node."""
        return replace(self, failovers=tuple(replace(each, untidy=False) for each in self.failovers))

    def without_old_disks(self, node: str, last_state: str, keys: Collection[str]) -> Record:
        """Returns the record after ``node`` has given up these disks, which a failover had left there."""

        def changed(failover: Failover) -> Failover:
            if (failover.source, failover.last_state) != (node, last_state):
                return failover
            return replace(failover, volumes={k: v for k, v in failover.volumes.items() if k not in keys})

        return replace(self, failovers=tuple(map(changed, self.failovers)))

    def with_old_disks(self, node: str, last_state: str, volumes: Mapping[str, str]) -> Record:
        """Returns the record after ``node`` has said which disks a failover has really left there."""

        def changed(failover: Failover) -> Failover:
            if (failover.source, failover.last_state) != (node, last_state):
                return failover
            kept = {name: each for name, each in failover.kept_snapshots.items() if name in volumes.values()}
            return replace(failover, volumes=volumes, kept_snapshots=kept, state=None)

        return replace(self, failovers=tuple(map(changed, self.failovers)))

    def forgetting(self, failover: Failover) -> Record:
        """Returns the record without a failover."""
        return replace(self, failovers=tuple(each for each in self.failovers if each != failover))

    def _promotes(self, node: str, name: str) -> bool:
        return self.promotion is not None and (self.promotion.node, self.promotion.name) == (node, name)


def path(vmid: int) -> str:
    """Returns the path of a guest's record in the store."""
    return f"{FOLDER}/{vmid}"


@functools.lru_cache(maxsize=4096)
def decode(data: bytes) -> Record | None:
    """Returns the record in a file, or ``None`` if the file is damaged."""
    return lenient.from_json(data, Record)
