"""Reads what earlier releases have stored about copies, and writes what a node with Kvorum 0.4 needs.

Such a node drops the fields that it does not know whenever it writes the record. So until all nodes have the
feature ``DISK_STATES``, states get no ids, and failovers stay in the *journal*, ``ha/failover/VMID``. Copies
without an id are ordered by their times, as 0.4 does it. No other module does that.

Releases before 0.4 have stored no record. ``derived`` reads it from their traces.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence

import msgspec
from msgspec.structs import asdict, replace

from kvorum.core.features import DISK_STATES
from kvorum.guests import disk_ids
from kvorum.guests.disk_ids import Ids
from kvorum.guests.registry import Registry
from kvorum.replication.records.config import jobs_of
from kvorum.replication.records.record import Copy, Failover, Record, Role
from kvorum.replication.records.replica import PREFIX, Replica
from kvorum.replication.records.states import Relation
from kvorum.store import Edit, File, Store
from kvorum.store.node_versions import node_versions

JOURNAL = "ha/failover"


def is_over(store: Store) -> bool:
    """Returns whether all nodes know the whole record."""
    return node_versions(store).all_have(DISK_STATES)


# The journal


class _Entry(Failover, frozen=True, kw_only=True):
    earlier: tuple[Failover, ...] = ()


def journal_path(vmid: int) -> str:
    """Returns the path of a guest's journal in the store."""
    return f"{JOURNAL}/{vmid}"


def journal(file: File | None) -> tuple[Failover, ...]:
    """Returns the failovers in a journal, the latest first. A damaged one has none."""
    if file is None:
        return ()
    try:
        latest = msgspec.json.decode(file.data, type=Failover)
        return (latest, *msgspec.json.decode(file.data, type=_Entry).earlier)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return ()


def write_journal(edit: Edit, vmid: int, failovers: Sequence[Failover]) -> None:
    """Replace a guest's journal."""
    path = journal_path(vmid)
    if not failovers:
        edit.delete(path)
    elif journal(edit.original(path)) != tuple(failovers):
        edit.write(path, msgspec.json.encode(_Entry(**asdict(failovers[0]), earlier=tuple(failovers[1:]))))


# Copies without an id


def branched(record: Record, at: float) -> Record:
    """Like ``Record.branched``, for a copy that has all writes up to the time ``at``."""

    def timed(before: Copy, after: Copy) -> Copy:
        return replace(
            after, shared_until=at if before.role is Role.REPLICA else min(at, before.shared_until)
        )

    after = record.branched(None)
    return replace(after, copies=tuple(map(timed, record.copies, after.copies)))


def relation(entry: Copy, replica: Replica, ids: Collection[str]) -> Relation:
    """Returns how a replica relates to the primary, whose disks have these ``ids``."""
    point = replica.points[-1]
    # The ids tell whether the history has branched. A restore point of Kvorum 0.2 has none.
    goes_on = not {*ids}.isdisjoint(point.ids.values()) or not (point.ids or entry.shared_until)
    is_older = point.at <= entry.shared_until and not replica.last_session  # a session's end can be unknown
    is_contained = not entry.is_doubted and (entry.role is not Role.KEPT or goes_on or is_older)
    return Relation.CONTAINED if is_contained else Relation.UNKNOWN


def ranks(times: Sequence[float], in_sync: Sequence[bool]) -> list[float]:
    """Like ``states.ranks``. A replica that is in sync is the newest, whatever its time."""
    top = max(times, default=-math.inf) + 1
    return [top if is_top else at for at, is_top in zip(times, in_sync, strict=True)]


def taken(replica: Replica, node: str, failovers: Iterable[Failover]) -> set[str]:
    """Returns the volumes that a guest has left on ``node`` since a replica's last run.

    It stands in for ``Record.taken``. A later replica can have the same names, but is newer.
    """
    own = (each for each in failovers if each.source == node and replica.state is None)
    later = (each for each in own if 0 < replica.at <= max(each.at, each.last_heartbeat))
    return {name for each in later for name in each.volumes.values()}


def may_have_been_primary(volume: str) -> bool:
    """Returns whether a guest may have written to a volume while its node kept no ``Tenure``."""
    return f"-{PREFIX}" not in volume


# Guests without a stored record


def derived(store: Store, vmid: int, pending: Failover | None, *, has_copies: bool = False) -> Record | None:
    """Returns the record that a guest would have, or ``None`` if it needs none.

    ``pending`` is the result of ``failover.unfinished``. ``has_copies`` says that the caller knows of a copy,
    although the guest may have no job any more.
    """
    jobs, failovers = jobs_of(store, vmid), journal(store.read(journal_path(vmid)))
    if not (jobs or failovers or has_copies) or (owner := Registry(store).owner(vmid)) is None:
        return None
    sources = {job.source for job in jobs} & {*store.membership.nodes}
    # Without a job, 0.3 starts a guest from disks that were copied by hand, and no run corrects the traces.
    traced = pending.source if pending else _traced_primary(store, vmid) if jobs or failovers else ""
    primary = traced or (owner if owner in sources else min(sources, default=owner))
    record = Record(primary)
    for job in (job for job in jobs if job.target != primary):
        record = record.listing(Copy(job.target, job.id, Role.REPLICA))
    for each in (each for each in reversed(failovers) if each.settled):
        record = branched(record, each.at)
        if each.volumes:
            record = record.listing(Copy(each.source, each.last_state, Role.KEPT))
    return record


def _traced_primary(store: Store, vmid: int) -> str:
    """Returns the primary's node according to the disks' ids, or "".

    A migration of 0.3 writes the ids in its commit, but turns the jobs later.
    """
    sources = {job.source for job in jobs_of(store, vmid)} - {""}
    ids = (disk_ids.read(store, vmid) or {}).values()
    nodes = {id.node for id in ids if not sources or sources & {id.node, id.left}} & {*store.membership.nodes}
    return nodes.pop() if len(nodes) == 1 else ""


def without_nodes(ids: Ids) -> Ids:
    """Returns the ids without traces. They would become false, because no promotion updates them any more."""
    return {volume: replace(id, node="", left="") for volume, id in ids.items()}
