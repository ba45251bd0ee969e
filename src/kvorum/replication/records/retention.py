"""Decides which of a job's restore points expire. Does no I/O.

After a migration or a failover, some points lie in the guest's own disks, and the others in its replica.
Both nodes judge them all together, and each deletes its own. So it does not matter where a point lies.
"""

from __future__ import annotations

import datetime
import heapq
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kvorum.core.keep.periods import indexes_to_keep
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.storage import prune

MAX_POINTS = 1000


class Dated(NamedTuple):
    """A restore point's snapshot, and its time in Unix seconds."""

    name: str
    at: float


@dataclass(frozen=True, slots=True)
class Retention:
    """What a job keeps."""

    rules: tuple[tuple[str, int], ...]
    """As in ``storage.prune``."""
    gives_way: bool = False
    """Whether the middle points go when space runs short."""

    @classmethod
    def last(cls, count: int) -> Retention:
        """Returns the retention of the option ``points``."""
        return cls((("keep-last", max(1, count)),))

    @classmethod
    def parse(cls, text: str) -> Retention:
        """Returns the retention of the option ``prune-points``. Raises ``ValueError``."""
        rules = prune.parse_limited(text, MAX_POINTS, "points")
        return cls(tuple((rule, count) for rule, count in rules.items() if count), gives_way=True)

    def __str__(self) -> str:
        return ",".join(f"{rule}={count}" for rule, count in self.rules) if self.gives_way else str(self.most)

    @property
    def most(self) -> int:
        """The greatest number of points that the rules keep."""
        return sum(count for _, count in self.rules)

    def expired(
        self, in_replica: Sequence[Dated], in_disks: Iterable[Dated] = (), *, now: float | None = None
    ) -> set[str]:
        """Returns the points that the rules don't keep. Each argument has the oldest point first.

        Times only join the two lists, and place a point in its hour or day. So a wrong clock never costs
        the newest point, which is the replica's last, unless the caller gives ``now`` because no run has just
        ended. If a time contradicts the order, a point also stays if it would with ``in_disks`` as the older,
        or with the points from the future as the oldest.
        """
        in_disks, last = [*in_disks], len(in_replica) - (now is None)
        merged = [
            *heapq.merge(in_disks, in_replica[:last], key=lambda each: int(each.at)),
            *in_replica[last:],
        ]
        expired = self._unkept(merged)
        times = [*(int(each.at) for each in merged), now or math.inf]
        if in_disks and times != sorted(times):
            expired &= self._unkept([*in_disks, *in_replica])
            present = int(merged[-1].at if now is None else now)
            expired &= self._unkept(sorted(merged, key=lambda each: int(each.at) <= present))
        return expired

    def _unkept(self, oldest_first: Sequence[Dated]) -> set[str]:
        newest_first = oldest_first[::-1]
        kept = indexes_to_keep([_local(each.at) for each in newest_first], dict(self.rules))
        return {each.name for each in newest_first} - {newest_first[index].name for index in kept}

    def tells_apart(self, earlier: float, later: float) -> bool:
        """Returns whether two times lie in different hours, days or other periods that a rule counts."""
        times, periods = [_local(later), _local(earlier)], dict(self.rules).keys() - {"keep-last"}
        return any(len(indexes_to_keep(times, {rule: 2}, ())) > 1 for rule in periods)


ONE_POINT = Retention.last(1)


def normalized(text: str | None) -> str | None:
    """Returns the option ``prune-points`` in its stored form. Raises ``ValueError``."""
    return None if text is None else str(Retention.parse(text))


def _local(at: float) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(at)


def in_disks(config: GuestConfig, job: str) -> list[tree.Snapshot]:
    """Returns the restore points in a guest's own disks that a job's retention covers, the oldest first."""
    snapshots = oldest_first(tree.restore_points(config))
    return [each for each in snapshots if job and tree.point_job(each) == job]


def dated(snapshots: Iterable[tree.Snapshot]) -> list[Dated]:
    """Returns the names and times of snapshots."""
    return [Dated(each.name, each.taken_at) for each in snapshots]


def oldest_first(snapshots: Mapping[str, tree.Snapshot]) -> list[tree.Snapshot]:
    """Sorts snapshots by their times. A parent comes before its child, whatever the clock has said."""

    def age(snapshot: tree.Snapshot) -> tuple[int, int]:
        ancestors, parent, at = 0, snapshot.parent, snapshot.taken_at
        while parent in snapshots and ancestors < len(snapshots):
            at = max(at, snapshots[parent].taken_at)
            ancestors, parent = ancestors + 1, snapshots[parent].parent
        return at, ancestors

    return sorted(snapshots.values(), key=age)
