"""Shares out the free space of each file system among the parts of a plan. Does no I/O.

    budget = Budget(rooms)
    if not (shortage := budget.replica_shortage(needs)):
        budget.add_replica(needs)
    grants = budget.add_backups(wishes)
    shortages = budget.add_restores(restores)
    rules, cautions = budget.add_history(replica)

The order of these calls is the order of importance. Each gets the space that the earlier ones have left.
A storage of unknown size takes anything.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from kvorum.storage import prune
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import BESIDE_DISKS, reserve_bytes
from kvorum.workflows.protect.model import Caution, Shortage, Space

A_DAY = "keep-hourly=24"
AN_HOUR = "keep-hourly=3"
"""The fewest hourly states of which one is always an hour old."""
NEWEST = "keep-last=1"
LARGE_GIB = 64
"""The deletion of a state from a filled qcow2 image of this size pauses its guest for about a second."""

_CHANGED_PERCENT_A_DAY = 1
_SPARE_PERCENT = 12
"""What a repository needs beside its backups: the next backup, and the unused data that pruning leaves."""
_DAYS_APART = {"keep-hourly": 1 / 24, "keep-weekly": 7, "keep-monthly": 30, "keep-yearly": 365}

type Place = tuple[str, str]
"""A node and one of its storages."""
type Needs = Mapping[Place, int]
"""Some bytes in each place."""


@dataclass(frozen=True, slots=True)
class Room:
    """The space of one place."""

    status: StorageStatus
    pool: str = ""
    """Places with the same pool share their space. Without one, a place has its space to itself."""
    holds_disks: bool = True
    growth_bytes: int = 0
    """What the backups of existing jobs will still take here."""
    largest_bytes: int = 0
    """The most data that one of the node's guests has here."""


@dataclass(frozen=True, slots=True)
class CopiedDisk:
    """A disk that a new job copies."""

    key: str
    storage: str
    size_bytes: int
    data_bytes: int
    is_qcow2: bool
    """Whether its replica is a qcow2 image."""


@dataclass(frozen=True, slots=True)
class NewReplica:
    """The replica of a new job."""

    target: str
    disks: tuple[CopiedDisk, ...]

    def needs(self) -> Counter[Place]:
        """Returns the bytes of one copy of the disks."""
        needs = Counter[Place]()
        for disk in self.disks:
            needs[self.target, disk.storage] += disk.data_bytes
        return needs


@dataclass(frozen=True, slots=True)
class Wish:
    """The backups of one guest that gets a new job."""

    storage: str
    is_shared: bool
    deduplicates: bool
    compressed_bytes: int
    node: str
    seconds: Sequence[str]
    """The nodes that could keep the second copies, the best first. Empty if there are no such copies."""
    retentions: Sequence[str]
    """The rules to choose from, the longest first."""
    insists: bool
    """Whether the guest gets its backups even if they don't fit."""

    def need(self, retention: str) -> int:
        """Returns the bytes that the backups take in each of their places."""
        return backups_bytes(self.compressed_bytes, prune.parse(retention), self.deduplicates)


@dataclass(frozen=True, slots=True)
class Grant:
    """What a wish gets."""

    retention: str
    """Empty if not even the shortest retention fits."""
    second: str
    shortage: Shortage | None
    """Why the longest retention does not fit; or else the shortest, if the guest gets none."""


def kept(rules: Mapping[str, int]) -> int | None:
    """Returns how many backups of a guest some rules keep at most, or ``None`` for all."""
    return sum(count for rule, count in rules.items() if rule != "keep-all") or None


def backups_bytes(compressed_bytes: int, rules: Mapping[str, int], deduplicates: bool) -> int:
    """Returns the space of a guest's backups at their full retention. Without a limit, that of one."""
    if (count := kept(rules)) is None:
        return compressed_bytes
    if not deduplicates:
        return compressed_bytes * (count + 1)  # a job prunes after it has written the next backup
    changed_percent = sum(
        number * min(100, _DAYS_APART.get(rule, 1) * _CHANGED_PERCENT_A_DAY) for rule, number in rules.items()
    )
    return compressed_bytes * round(100 + _SPARE_PERCENT + changed_percent) // 100


def growth_bytes(sizes: Sequence[int], rules: Mapping[str, int], deduplicates: bool) -> int:
    """Returns how much more a guest's backups will take. ``sizes`` has what each has added, oldest first."""
    whole = max(sizes) if deduplicates else sizes[-1]
    return max(0, backups_bytes(whole, rules, deduplicates) - sum(sizes))


class Budget:
    """Counts what a plan promises on each file system."""

    def __init__(self, rooms: Mapping[Place, Room]) -> None:
        self._rooms = {place: room for place, room in rooms.items() if room.status.total}
        self._with_disks = {self._pool(place) for place, room in self._rooms.items() if room.holds_disks}
        # Each node reports the growth on a shared storage.
        growths = Counter[tuple[str, str]]()
        for place, room in self._rooms.items():
            growths |= Counter({(self._pool(place), place[1]): room.growth_bytes})
        self._growth = Counter[str]()
        for (pool, _), size in growths.items():
            self._growth[pool] += size
        self._replicas, self._backups = Counter[str](), Counter[str]()
        self._restore, self._histories = Counter[str](), Counter[str]()
        self._granted: list[tuple[Wish, Grant]] = []

    # Replicas

    def replica_shortage(self, replica: NewReplica) -> Shortage | None:
        """Returns why a replica does not fit. It comes before all backups that don't exist yet."""
        return self._shortage(replica.needs(), self._replicas, dict.fromkeys(replica.needs(), 1))

    def crowds_backups(self, replica: NewReplica) -> bool:
        """Returns whether a replica takes space that the backups of existing jobs will need."""
        needs = replica.needs()
        return self._shortage(needs, self._promised(), self._reserves(needs)) is not None

    def add_replica(self, replica: NewReplica) -> None:
        """Promise the space of a replica."""
        self._replicas.update(self._by_pool(replica.needs()))

    # Backups

    def add_backups(self, wishes: Sequence[Wish]) -> list[Grant]:
        """Promise the space of new jobs' backups.

        Every guest gets the shortest retention before any gets a longer one, so that the first guests don't
        leave the last ones without backups.
        """
        grants = [self._grant_shortest(wish) for wish in wishes]
        for level in range(1, max((len(wish.retentions) for wish in wishes), default=0)):
            grants = [self._lengthen(*each, level) for each in zip(wishes, grants, strict=True)]
        for index, (wish, grant) in enumerate(zip(wishes, grants, strict=True)):
            if grant.retention and grant.retention != wish.retentions[0]:
                shortage = self._backups_shortage(wish, grant.second, wish.retentions[0], grant.retention)
                grants[index] = Grant(grant.retention, grant.second, shortage)
        self._granted = [each for each in zip(wishes, grants, strict=True) if each[1].retention]
        return grants

    def _grant_shortest(self, wish: Wish) -> Grant:
        seconds, shortest = wish.seconds or [""], wish.retentions[-1]
        fitting = (
            second
            for retention in wish.retentions
            for second in seconds
            if not self._backups_shortage(wish, second, retention)
        )
        second = next(fitting, seconds[0])
        if (shortage := self._backups_shortage(wish, second, shortest)) and not wish.insists:
            return Grant("", second, shortage)
        self._backups.update(self._by_pool(_needs(wish, second, shortest)))
        return Grant(shortest, second, None)

    def _lengthen(self, wish: Wish, grant: Grant, level: int) -> Grant:
        if not grant.retention or level >= len(wish.retentions):
            return grant
        longer = wish.retentions[-1 - level]
        if self._backups_shortage(wish, grant.second, longer, grant.retention):
            return grant
        self._backups.subtract(self._by_pool(_needs(wish, grant.second, grant.retention)))
        self._backups.update(self._by_pool(_needs(wish, grant.second, longer)))
        return Grant(longer, grant.second, None)

    def _backups_shortage(self, wish: Wish, second: str, retention: str, held: str = "") -> Shortage | None:
        """``held`` is the retention whose space the wish has already."""
        needs, promised = _needs(wish, second, retention), self._promised()
        if held:
            promised.subtract(self._by_pool(_needs(wish, second, held)))
        return self._shortage(needs, promised, self._reserves(needs))

    def space(self) -> Iterator[Space]:
        """Yields what the new backups take in each place."""
        users: dict[tuple[str, str | None], list[tuple[Wish, str, Place]]] = {}
        for wish, grant in self._granted:
            for place in _needs(wish, grant.second, grant.retention):
                key = wish.storage, None if wish.is_shared else place[0]
                users.setdefault(key, []).append((wish, grant.retention, place))
        for (storage, node), group in users.items():
            (first, _, place), free = group[0], None
            need = sum(wish.need(retention) for wish, retention, _ in group)
            if place in self._rooms:
                others = self._replicas + self._growth + self._backups
                others[self._pool(place)] -= need
                free = self._free(place, others, self._reserves([place])[place])
            yield Space(
                storage=storage, node=node, need=need, free=free, fits=free is None or need <= free,
                backups=max(kept(prune.parse(retention)) or 0 for _, retention, _ in group) or None,
                deduplicates=first.deduplicates,
            )  # fmt: skip

    # Restores

    def add_restores(self, restores: Sequence[Needs]) -> list[Shortage | None]:
        """Keep room for the largest restore that fits, on each file system. Returns why others don't fit."""
        promised = self._promised()
        largest = ({place: room.largest_bytes} for place, room in self._rooms.items())
        shortages = []
        for needs in (*restores, *largest):
            shortages.append(self._shortage(needs, promised, dict.fromkeys(needs, 1)))
            if shortages[-1] is None:
                self._restore |= self._by_pool(needs)
        return shortages[: len(restores)]

    def lost_restores(self, places: Iterable[Place]) -> Iterator[Shortage]:
        """Yields where, on the file systems of some places, the plan leaves the largest guest no restore."""
        pools, promised = set(map(self._pool, places)), self._replicas + self._growth + self._backups
        for place, room in self._rooms.items():
            needs, reserves = {place: room.largest_bytes}, {place: 1}
            had_room = self._pool(place) in pools and not self._shortage(needs, self._growth, reserves)
            if had_room and (shortage := self._shortage(needs, promised, reserves)):
                yield shortage

    # The replicas' history

    def add_history(self, replica: NewReplica) -> tuple[str, list[Caution]]:
        """Returns a replica's rules of retention, and why they keep less than a day. Promises their space.

        The states need space for what the guest overwrites, which nobody knows yet. But all of them can give
        way except the oldest and the newest. So the plan allows for those two: a second copy of today's data.
        """
        needs, node, with_backups = replica.needs(), replica.target, self._backups + self._growth
        # States begin to give way at twice the reserve, which is too late for a backup.
        reserves = {place: BESIDE_DISKS if with_backups[self._pool(place)] else 2 for place in needs}
        if shortage := self._shortage(needs, self._promised(), reserves):
            message = (
                f"the job keeps no earlier replicas, because {node} has no room for twice the "
                "disks' data; free some space there, or set 'prune-points' yourself"
            )
            caution = Caution(code="no-room-for-history", message=message, value=node, shortage=shortage)
            return NEWEST, [caution]
        self._histories.update(self._by_pool(needs))
        large = [disk.key for disk in replica.disks if disk.is_qcow2 and disk.size_bytes > LARGE_GIB << 30]
        if not large:
            return A_DAY, []
        keys = ", ".join(large)
        message = (
            f"the job keeps 3 hourly replicas instead of 24, because after a move, deleting one from a "
            f"large qcow2 disk ({keys}) can pause the guest for seconds; a thin pool or ZFS avoids that"
        )
        return AN_HOUR, [Caution(code="large-qcow2", message=message, value=keys)]

    # Counting

    def _pool(self, place: Place) -> str:
        room = self._rooms.get(place)
        return room.pool if room is not None and room.pool else " ".join(place)

    def _by_pool(self, needs: Needs) -> Counter[str]:
        sums = Counter[str]()
        for place, size in needs.items():
            sums[self._pool(place)] += size
        return sums

    def _promised(self) -> Counter[str]:
        return self._replicas + self._growth + self._backups + self._restore + self._histories

    def _reserves(self, places: Iterable[Place]) -> dict[Place, int]:
        """Returns how many times its reserve a backup leaves in each place."""
        return {place: BESIDE_DISKS if self._pool(place) in self._with_disks else 1 for place in places}

    def _free(self, place: Place, promised: Counter[str], reserves: int) -> int:
        status = self._rooms[place].status
        return max(0, status.avail - promised[self._pool(place)] - reserves * reserve_bytes(status))

    def _shortage(
        self, needs: Needs, promised: Counter[str], reserves: Mapping[Place, int]
    ) -> Shortage | None:
        sums = self._by_pool(needs)
        for place in (place for place in needs if place in self._rooms):
            need, free = sums[self._pool(place)], self._free(place, promised, reserves[place])
            if need > free:
                return Shortage(node=place[0], storage=place[1], need=need, free=free)
        return None


def _needs(wish: Wish, second: str, retention: str) -> Needs:
    places = ((node, wish.storage) for node in sorted({wish.node, second or wish.node}))
    return dict.fromkeys(places, wish.need(retention))
