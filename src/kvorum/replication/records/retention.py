"""Decides which of a job's restore points expire. Does no I/O.

After a migration or a failover, some points lie in the guest's own disks, and the others in its replica.
Both nodes judge them all together, and each deletes its own. So it does not matter where a point lies.
"""

from __future__ import annotations

import datetime
import heapq
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kvorum.guests import snapshot_tree as tree
from kvorum.guests.config import GuestConfig
from kvorum.keep.periods import indexes_to_keep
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

    def expired(self, in_replica: Sequence[Dated], in_disks: Iterable[Dated] = ()) -> set[str]:
        """Returns the points that the rules don't keep. Each argument has the oldest point first.

        Times only join the two lists, and place a point in its hour or day. So a wrong clock never costs
        the newest point, which is the replica's last.
        """
        merged = heapq.merge(in_disks, in_replica[:-1], key=lambda each: int(each.at))
        newest_first = [*merged, *in_replica[-1:]][::-1]
        kept = indexes_to_keep([_local(each.at) for each in newest_first], dict(self.rules))
        return {each.name for each in newest_first} - {newest_first[index].name for index in kept}

    def tells_apart(self, earlier: float, later: float) -> bool:
        """Returns whether two times lie in different hours, days or other periods that a rule counts."""
        times, periods = [_local(later), _local(earlier)], dict(self.rules).keys() - {"keep-last"}
        return any(len(indexes_to_keep(times, {rule: 2})) > 1 for rule in periods)

    def giving_way(self, names: Sequence[str]) -> set[str]:
        """Returns the points that go next for lack of space: every other one, in the order of their ages.

        The newest and the oldest stay, because ransomware fills a storage too.
        """
        return set(names[1:-1:2]) if self.gives_way else set()


ONE_POINT = Retention.last(1)


def normalized(text: str | None) -> str | None:
    """Returns the option ``prune-points`` in its stored form. Raises ``ValueError``."""
    return None if text is None else str(Retention.parse(text))


def _local(at: float) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(at)


def in_disks(config: GuestConfig, job: str) -> list[tree.Snapshot]:
    """Returns the restore points in a guest's own disks that a job's retention covers, the oldest first."""
    snapshots = oldest_first(tree.restore_points(config))
    return [each for each in snapshots if each.description.strip() == tree.point_note(job, expires=True)]


def dated(snapshots: Iterable[tree.Snapshot]) -> list[Dated]:
    """Returns the names and times of snapshots."""
    return [Dated(each.name, each.taken_at) for each in snapshots]


def oldest_first(snapshots: Mapping[str, tree.Snapshot]) -> list[tree.Snapshot]:
    """Sorts snapshots by their times. Within one second, a parent comes before its child."""

    def age(snapshot: tree.Snapshot) -> tuple[int, int]:
        ancestors, parent = 0, snapshot.parent
        while parent in snapshots and ancestors < len(snapshots):
            ancestors, parent = ancestors + 1, snapshots[parent].parent
        return snapshot.taken_at, ancestors

    return sorted(snapshots.values(), key=age)
