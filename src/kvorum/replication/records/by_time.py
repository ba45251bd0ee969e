"""Orders the copies whose states have no id, by their times. No other module does that. Does no I/O.

Disks that were copied by hand have no such id, and neither has a replica that is older than these ids.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from kvorum.replication.records.record import Copy, Failover, Record, Role
from kvorum.replication.records.replica import Replica
from kvorum.replication.records.states import Relation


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
    # The disks' ids tell whether the history has branched, if the restore point has any.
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
