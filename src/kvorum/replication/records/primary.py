"""Reads and writes the record of a guest's copies, the store's file ``copies/VMID``.

``promote`` is the only function that changes the primary. Migration, HA and the administrator's commands all
use it in the same way::

    epoch = await primary.begin(store, vmid, Promotion(node, name, by=store.node))
    ...  # prepare the copy
    await edit_files(store, lambda edit: primary.promote(edit, file, move), who=who)

A guest gets the file with its first copy, and loses it when it has neither a job nor another copy.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

import msgspec
from msgspec.structs import replace

from kvorum.core import plain_text
from kvorum.core.guest_types import GuestType
from kvorum.core.keep.permit import Permit
from kvorum.guests.model import disk_ids, snapshot_tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.disk_ids import Ids
from kvorum.guests.model.registry import Registry, missing_folders
from kvorum.replication.records import by_time, derived, failover, freshness, states
from kvorum.replication.records import record as records
from kvorum.replication.records.config import FILE, changed, has_job, jobs, jobs_of, turned
from kvorum.replication.records.record import Copy, Failover, Promotion, Record, Refused, Role, Taken
from kvorum.replication.records.replica import Point, Replica
from kvorum.replication.records.states import History, Relation, State
from kvorum.storage.claims import Claim, Claimant, names_in
from kvorum.store import Edit, File, Operation, Rename, Store, Write, edit_files

FOLDER, path = records.FOLDER, records.path
ROOT = "root@pam"


def stored(store: Store, vmid: int) -> Record | None:
    """Returns a guest's record if the store has a valid one."""
    file = store.read(path(vmid))
    return None if file is None else records.decode(file.data)


def read(store: Store, vmid: int) -> Record | None:
    """Returns a guest's record, or ``None`` if the guest has neither a job nor another copy."""
    return stored(store, vmid) or derived.record(store, vmid)


def history(store: Store, vmid: int) -> History:
    """Returns the ancestors of a guest's primary."""
    record = stored(store, vmid)
    return History() if record is None else record.history


def node_of(store: Store, vmid: int) -> str:
    """Returns the node with a guest's primary, or "" if the guest has no record."""
    record = read(store, vmid)
    return "" if record is None else record.primary


def absence(store: Store, vmid: int, keys: Collection[str] = ()) -> str:
    """Returns the error for a guest whose configuration is on this node, but not its disks ``keys``."""
    disks = f"disks ({', '.join(keys)})" if keys else "disks"
    return (
        f"{Registry(store).label(vmid)} is on node '{store.node}' without its present {disks}, which are on "
        f"node '{node_of(store, vmid)}'; see '{Registry(store).timeline(vmid)}'"
    )


def epoch_of(store: Store, vmid: int) -> int:
    """Returns the epoch in which a run begins now."""
    record = stored(store, vmid)
    return 0 if record is None else record.epoch


def vmids(store: Store) -> set[int]:
    """Returns the ids of the guests that have a stored record."""
    return {int(name) for name in store.names(FOLDER) if name.isdecimal()}


def _encode(record: Record) -> str:
    return msgspec.json.encode(record).decode() + "\n"


def write(edit: Edit, vmid: int, record: Record) -> None:
    """Replace a guest's record as a whole. To change one, use ``apply``."""
    if records.decode(plain_text.encode(edit.text(path(vmid)))) != record:
        edit.write(path(vmid), _encode(record))


def taken_from(store: Store, replica: Replica) -> set[str]:
    """Returns the volumes that a promotion has taken from a replica on this node.

    The replica's own record outlives the commit. Whatever that record says, the primary is never part of it.
    """
    vmid, node, record = replica.vmid, store.node, read(store, replica.vmid) or Record("")
    volumes = {
        v for each in record.taken if (each.node, each.name) == (node, replica.job) for v in each.volumes
    }
    if record.primary == node and (file := Registry(store).find_file(vmid)) is not None:
        volumes |= names_in(file.text)
    return (volumes | by_time.taken(replica, node, failover.of(store, vmid))) & {*replica.all_volumes}


def points_not_taken(store: Store, replica: Replica) -> tuple[Point, ...]:
    """Returns a promoted replica's points, except those that its guest has or had as snapshots here."""
    vmid, file = replica.vmid, Registry(store).find_file(replica.vmid)
    left = {
        name
        for each in failover.of(store, vmid)
        if each.source == store.node
        for name in each.stale_snapshots
    }
    text = file.text if file is not None and node_of(store, vmid) == store.node else ""
    return tuple(
        each for each in replica.points if each.snapshot not in left and f"[{each.snapshot}]" not in text
    )


def is_promoted(store: Store, replica: Replica) -> bool:
    """Returns whether a replica on this node has become its guest's disks."""
    return bool(taken_from(store, replica))


def is_unique(store: Store, replica: Replica) -> bool:
    """Returns whether a replica on this node may have writes that its guest's primary lacks."""
    if not replica.points or (record := read(store, replica.vmid)) is None:
        return bool(replica.points)
    if replica.state is not None:
        return states.relation(record.ancestry, replica.state) is not Relation.CONTAINED
    ids = [each.id for each in (disk_ids.read(store, replica.vmid) or {}).values()]
    return by_time.relation(record.find(store.node, replica.job), replica, ids) is not Relation.CONTAINED


class Ranked(Protocol):
    """A copy, as its node describes it."""

    @property
    def state(self) -> State | None: ...
    @property
    def at(self) -> float: ...
    @property
    def session(self) -> str: ...


def ranks(record: Record | None, copies: Sequence[Ranked]) -> Sequence[float]:
    """Returns a number for each of a guest's copies. The newest one gets the highest."""
    record, known = record or Record(""), [copy.state for copy in copies if copy.state is not None]
    if len(known) == len(copies):
        return states.ranks(record.ancestry, known)
    session = record.in_sync.session if record.in_sync else None
    return by_time.ranks([copy.at for copy in copies], [copy.session == session for copy in copies])


# Changes


def _original(edit: Edit, vmid: int) -> Record | None:
    """Returns the record that an edit changes. The edit fails if somebody changes the primary first."""
    store = edit.store
    if (file := edit.original(path(vmid))) is None or (record := records.decode(file.data)) is None:
        if (config := Registry(store).find_file(vmid)) is not None:
            edit.original(config.path)
        return derived.record(store, vmid, has_copies=config is not None)
    return record


def _write_if_needed(edit: Edit, vmid: int, record: Record, owner: str | None) -> None:
    is_needed = record.copies or record.promotion or record.failovers or record.primary != owner
    is_needed = is_needed or (record.awaits_sync and has_job(edit.text(FILE), vmid))  # this edit may add it
    if not (is_needed or record.taken or jobs_of(edit.store, vmid)):
        edit.delete(path(vmid))
    else:
        write(edit, vmid, record)


@contextlib.contextmanager
def about(store: Store, vmid: int) -> Iterator[None]:
    """Name the guest in a refusal."""
    try:
        yield
    except Refused as error:
        raise Refused(
            str(error).replace("the VM", GuestType.of_id(store.guests(), vmid).label(vmid))
        ) from None


def apply(edit: Edit, vmid: int, step: Callable[[Record], Record]) -> Record | None:
    """Take one step of ``Record`` in an edit, and return the result. Raises ``Refused``.

    Returns ``None`` for a guest that does not exist and has left no record.
    """
    if (record := _original(edit, vmid)) is None:
        return None
    with about(edit.store, vmid):
        after = step(record)
    _write_if_needed(edit, vmid, after, Registry(edit.store).owner(vmid))
    return after


async def update(store: Store, vmid: int, step: Callable[[Record], Record], who: str = ROOT) -> Record | None:
    """Like ``apply``, but in a transaction of its own. It writes nothing if nothing changes."""
    return await edit_files(store, lambda edit: apply(edit, vmid, step), who=who)


def operations(store: Store, vmid: int, step: Callable[[Record], Record]) -> list[Operation]:
    """Like ``apply``, for a transaction that expects the file ``path`` to be unchanged."""
    apply(edit := Edit(store), vmid, step)
    return edit.operations


def forget(edit: Edit, ended: Failover) -> None:
    """Remove a failover, also one whose guest is gone."""
    apply(edit, ended.vmid, lambda record: record.forgetting(ended))


def disown(edit: Edit, vmid: int) -> None:
    """Empty the record of an id that a new guest on this node gets. An unlisted copy is kept."""
    if (record := _original(edit, vmid)) is not None and record.failovers:  # they protect old disks
        _write_if_needed(
            edit, vmid, Record(edit.store.node, failovers=record.failovers, taken=record.taken), None
        )
    else:
        edit.delete(path(vmid))


async def doubt(store: Store, vmid: int) -> None:
    """Record that the primary on this node can't show that it descends from its replicas' last states.

    Each such state is then kept before a run overwrites it, and no replica counts as complete or in sync.
    Call this before any run reads the ids of the doubtful disks. Raises ``KvorumError``.
    """

    def change(edit: Edit) -> None:
        if read(store, vmid) is None:
            return
        apply(edit, vmid, lambda record: record.gone_back(store.node))
        edit.delete(freshness.mark_path(vmid))

    await edit_files(store, change, who=ROOT)


@contextlib.asynccontextmanager
async def removing(store: Store, vmid: int, name: str, primary: str, who: str = ROOT) -> AsyncIterator[None]:
    """Doom a copy on this node while the block removes it, and then drop its entry. Raises ``KvorumError``.

    ``primary`` is the primary's node at the time when the caller decided that the copy may go.
    """
    node = store.node
    await update(store, vmid, lambda record: record.dooming(node, name, primary or record.primary), who)
    yield
    await update(store, vmid, lambda record: record.without(node, name), who)


def without_node(text: str, node: str) -> str:
    """Returns a record's text without the copies on a node that leaves the cluster.

    A primary on that node stays, because no other copy may pass for it.
    """
    if (record := records.decode(plain_text.encode(text))) is None:
        return text
    copies = tuple(copy for copy in record.copies if copy.node != node)
    after = replace(record, copies=copies, taken=tuple(each for each in record.taken if each.node != node))
    return text if after == record else _encode(after)


def follow_jobs(edit: Edit, vmid: int, old: str, new: str) -> None:
    """Point a guest's jobs away from its primary, which has moved from node ``old`` to node ``new``."""
    nodes = edit.store.membership.nodes
    for job in jobs_of(edit.store, vmid):
        target = turned(job, old, new, nodes)
        if (job.source, job.target) != (new, target):
            edit.write(FILE, changed(edit.text(FILE), job.id, {"source": new, "target": target}))


# Promotion


@dataclass(frozen=True, slots=True)
class Branch:
    """The state from which a guest goes on in place of its primary. By default, it is unknown."""

    state: State | None = None
    at: float = 0.0
    """The time of a restore point whose state has no id (see ``by_time``)."""


@dataclass(frozen=True, slots=True)
class Move:
    """What the commit of a promotion writes."""

    node: str
    """The node that gets the primary and the configuration."""
    config: GuestConfig
    ids: Ids | None
    """The ids of the guest's disks afterwards."""
    epoch: int | None
    """The result of ``begin``. It is ``None`` if no copy had to be prepared."""
    branch: Branch | None = None
    """It is ``None`` for a migration, in which the old primary hands over all its writes."""
    failover: Failover | None = None
    """Lists the disks that the old primary's node must keep as a last state."""
    turns: tuple[str, str] | None = None
    """For a live migration in sync: the session that ends with it, and the one that begins."""
    permit: Permit = field(kw_only=True)
    """Covers each snapshot that the guest's configuration loses."""


async def begin(store: Store, vmid: int, promotion: Promotion, who: str = ROOT) -> int | None:
    """Raise the epoch for a promotion, and return it. Raises ``KvorumError``.

    Returns ``None`` if the guest has no stored record, and gets none.
    """
    if read(store, vmid) is None and not promotion.name:
        return None
    promotion = replace(promotion, tag=_new_tag())
    record = await update(store, vmid, lambda record: record.promoting(promotion), who)
    return record.epoch if record is not None and record.promotion == promotion else None


def _new_tag() -> str:
    return secrets.token_hex(8)


def promote(edit: Edit, file: File, move: Move) -> None:
    """Make a prepared copy the primary, move the configuration ``file`` to its node, and turn the jobs.

    Raises ``KvorumError`` if the configuration has changed, if the promotion was cancelled, or if the
    move's permit lacks a snapshot.
    """
    store, vmid, node = edit.store, move.config.vmid, move.node
    edit.check_unchanged(file)
    had = snapshot_tree.states(parse_config(vmid, file.text, file.path))
    move.permit.check(*(had - snapshot_tree.states(move.config)))
    before = _original(edit, vmid)
    assert before is not None, "the guest exists"
    has_record = read(store, vmid) is not None or move.failover is not None
    old = before.primary if has_record else file.path.split("/")[1]
    with about(store, vmid):
        _write_if_needed(edit, vmid, _promoted(store, before, move), node)
    if (target := GuestType.of_path(file.path).config_path(node, vmid)) != file.path:
        edit.add(*missing_folders(store, node), Rename(file.path, target))
    edit.add(Write.of(target, move.config.document.render()))
    follow_jobs(edit, vmid, old, node)
    if move.ids is not None:
        disk_ids.write(edit, vmid, move.ids)


def _promoted(store: Store, record: Record, move: Move) -> Record:
    """Returns the record after a commit. The old primary becomes a replica only in a migration."""
    old, node, epoch, entries = record.primary, move.node, move.epoch, list[Copy]()
    if epoch is None:
        record = record.promoting(Promotion(node, "", store.node, _new_tag()))
        epoch = record.epoch
    if record.promotion is not None and (name := record.promotion.name):
        volumes = sorted({str(ref.volume) for ref in volume_references(move.config) if ref.is_owned})
        record = replace(record, taken=(*record.taken, Taken(node, name, tuple(volumes))))
    if move.turns is not None:
        return record.turned(node, epoch, *move.turns)
    if (branch := move.branch) is not None:
        record = record.branched(branch.state) if branch.state else by_time.branched(record, branch.at)
    elif old != node:
        turning = [job for job in jobs_of(store, move.config.vmid) if job.target == node and not job.removing]
        entries = [Copy(old, job.id, Role.REPLICA) for job in turning]
    if (new := move.failover) is not None:
        while record.find(new.source, new.last_state) in record.copies:  # a clock may have stepped back
            new = replace(new, lost_at=new.last_heartbeat + 1)
        record = record.failing_over(new)
        entries = [Copy(new.source, new.last_state, Role.KEPT)] if new.volumes else entries
    return record.promoted(node, epoch, entries)


def last_state_id(vmid: int, snapshot: str) -> str:
    """Returns the name of a last state's record."""
    return f"{vmid}-{snapshot}"


class FailoverClaims(Claimant):
    """The claims on the disks that VMs have left on this node at a failover.

    They last until this node has made a ``LastState`` with the same holder, and has removed the record.
    """

    label = "failover"

    def __init__(self, store: Store) -> None:
        self._store = store

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        return [
            Claim(
                name=name, type=self.label, holder=last_state_id(record.vmid, record.last_state),
                reason=f"{type.label(record.vmid)} had it as {key} before its failover, so it may have data "
                "that was not replicated",
                remedy=f"see '{type.timeline(record.vmid)}'; once the {type.noun} is replicated here again, "
                f"'{type.disk_command} leftovers' says how to use the volume",
            )
            for record in failover.read_chains(self._store)
            if record.source == self._store.node
            for type in [GuestType.of_id(self._store.guests(), record.vmid)]
            for key, name in record.volumes.items()
        ]  # fmt: skip


class PrimaryClaims(Claimant):
    """The claims of the primaries on this node whose configurations lie on other nodes."""

    label = "primary"

    def __init__(self, store: Store) -> None:
        self._store = store

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        store, paths, claims = self._store, self._store.guests(), []
        for vmid in vmids(store) | {job.vmid for job in jobs(store).values()}:
            type = GuestType.of_id(paths, vmid)
            here = type.config_path(store.node, vmid)
            location = paths.get(str(vmid), here)
            file = store.read(location) if location != here else None
            if file is None or (hints and not any(hint in file.text for hint in hints)):
                continue
            claims += [
                Claim(
                    name=name, type=self.label, holder=str(vmid),
                    reason=f"it has the newest data of {type.label(vmid)}, whose configuration was moved to "
                    f"node '{location.split('/')[1]}'",
                    remedy=f"to bring the {type.noun} back, run: pvesr recover {vmid} disks --node "
                    f"{store.node}",
                )
                for name in (names_in(file.text) if node_of(store, vmid) == store.node else ())
            ]  # fmt: skip
        return claims
