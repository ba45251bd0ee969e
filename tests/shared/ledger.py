"""Keeps the book of the ledger's walk (``ledger_walk.py``): which marks exist, and which of them must stay.

The book does no I/O, and knows nothing of Kvorum's records. Each disk has one mark, a unique number, which
the next write replaces. So each earlier state has marks of its own::

    ledger.release(lambda holding: holding.name == "before-upgrade")    # the user has deleted that snapshot
    findings = ledger.balance(await reader.read(), clock.now())

A mark may vanish only if a command, a plan or a retention rule has named each of its holdings. A backup must
stay in each of its places until one of them names it there.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from ledger_retention import Birth, Moment, Rules, keeps

DAY_S = 86400
_STEP_S = 3600
"""No step takes longer. The book sees a state only at its step's end."""


@dataclass(frozen=True, slots=True, order=True)
class Holding:
    """One place from which a user can have a mark."""

    mark: int
    kind: str
    """``disk`` for a volume that a guest has, ``volume`` for any other, or a kind of the timeline."""
    vmid: int
    name: str
    node: str = ""
    """The node that has the data; "" for a shared storage, and for a snapshot, which moves with its guest."""
    job: str = field(default="", compare=False)
    """The replication job whose retention covers it."""
    is_expendable: bool = field(default=False, compare=False)
    """Whether its listing promises nothing for it, as for the spare copy of a disk."""
    key: str = field(default="", compare=False)
    """The disk that has the mark, such as ``scsi0``."""
    is_undo: bool = field(default=False, compare=False)
    """Whether its listing says that it is kept for a day."""
    storage: str = ""
    """The storage of a backup."""

    @property
    def state(self) -> tuple[int, str]:
        """Identifies an earlier state in all its places."""
        return self.vmid, self.name

    def __str__(self) -> str:
        place = "/".join(filter(None, (self.node, self.storage)))
        return f"{self.kind} '{self.name}' of {self.vmid}{f' on {place}' * bool(place)}"


Choice = Callable[[Holding], object]


@dataclass
class Backups:
    """What the user has said and learned about backups. They are known by ``Holding.state``."""

    makers: dict[tuple[int, str], str] = field(default_factory=dict)
    """The job that has made each backup, or "" for a command."""
    rules: dict[tuple[str, str], Rules] = field(default_factory=dict)
    """The retention of each maker on each storage."""
    pinned: set[tuple[int, str]] = field(default_factory=set)
    boots: dict[tuple[int, str], bool] = field(default_factory=dict)
    """The result of each tested backup."""
    present: dict[int, int] = field(default_factory=dict)
    """The step that has created the guest with each id. That is unknown for a guest that has come back."""
    guests: dict[tuple[int, str], int | None] = field(default_factory=dict)
    """What ``present`` had for each backup's guest."""

    def may_share_guest(self, one: Holding, other: Holding) -> bool:
        """Returns ``False`` for the backups of two guests that had the same id."""
        return len({self.guests.get(one.state), self.guests.get(other.state)} - {None}) < 2


class Ledger:
    """Compares what a cluster has after each step with what it had before."""

    def __init__(self) -> None:
        self.holdings: set[Holding] = set()
        self.retention: dict[str, Rules] = {}
        """The rules of each replication job."""
        self.backups = Backups()
        self.kept: set[tuple[int, str]] = set()
        """The snapshots that the user has taken, or has kept with a note. Their listing can't end that."""
        self.births: dict[tuple[int, str], Birth] = {}
        self.steps = 0
        self.rescued_in = 0
        """The step of a rescue whose other nodes are still away. No older state expires."""
        self._now = Moment()
        self._makers = defaultdict[tuple[int, str], set[str]](set)
        """The job that has made each restore point, and those that may have taken it over."""
        self._released: set[Holding] = set()
        self._owed: dict[Holding, float] = {}
        """The holdings that stand in for one that has vanished, and until when they must stay."""
        self._out_of_sight: dict[Holding, str] = {}
        self._ended_jobs: set[tuple[str, str]] = set()
        self._replaced: dict[Holding, float] = {}
        """The holdings that the present step may end, and until when their marks must stay elsewhere."""
        self._prunings: list[tuple[Choice, Rules]] = []

    # What the user has asked for, or was told

    def release(self, is_meant: Choice) -> None:
        """Let holdings go, now or later, because the user has deleted them."""
        self._released |= set(filter(is_meant, self.holdings))

    def replace(self, is_meant: Choice, *, kept_s: float = 0.0) -> None:
        """Let holdings go in this step only. Their marks must stay somewhere for ``kept_s``."""
        until = self._now.true + kept_s if kept_s else -math.inf
        self._replaced |= dict.fromkeys(filter(is_meant, self.holdings), until)

    def release_late_points(self, job: str, node: str) -> None:
        """Let go what a run has added to a replica since the last look. The user has deleted that replica."""
        self._ended_jobs.add((job, node))

    def prune(self, is_meant: Choice, rules: Rules) -> None:
        """Let rules apply to some backups in this step, whoever has made them."""
        self._prunings.append((is_meant, rules))

    def lose_sight(self, is_meant: Choice, node: str) -> None:
        """Trust that a node has some holdings, until they are listed again or ``demand`` asks for them."""
        unseen = (each for each in self.holdings if is_meant(each) and each not in self._out_of_sight)
        self._out_of_sight |= dict.fromkeys(unseen, node)

    def out_of_sight(self, vmid: int, node: str) -> set[Holding]:
        """Returns a guest's holdings that a node is trusted to have."""
        return {each for each, where in self._out_of_sight.items() if (each.vmid, where) == (vmid, node)}

    def demand(self, is_meant: Choice) -> None:
        """End the trust of ``lose_sight``: these holdings must be listed after this step."""
        self._out_of_sight = {each: node for each, node in self._out_of_sight.items() if not is_meant(each)}

    # The balance

    def balance(self, listed: Collection[Holding], now: Moment) -> list[str]:
        """Take over the present holdings, and return a sentence for each loss."""
        self.steps += 1
        self._now = now
        for holding in listed:
            self.births.setdefault(holding.state, Birth(self.steps, now))
            self._note_maker(holding)
        found = {*listed} | self._still_out_of_sight(listed)
        late = (each for each in found - self.holdings if each.kind == "restore-point")
        self._released |= {each for each in late if (each.job, each.node) in self._ended_jobs}
        by_mark = defaultdict[int, list[Holding]](list)
        for holding in found:
            by_mark[holding.mark].append(holding)
        findings = []
        for gone in sorted(self.holdings - found - self._released):
            if (until := self._due(gone, found)) <= now.true:
                continue
            if gone.kind == "backup":
                findings.append(f"mark {gone.mark} has lost the {gone}, which no rule has named")
            elif holders := by_mark[gone.mark]:
                for heir in self._heirs(gone, holders):
                    self._owed[heir] = max(until, self._owed.get(heir, until))
            else:
                findings.append(f"mark {gone.mark} is lost; its last place was the {gone}")
        self.holdings = found
        self._released &= found
        self._owed = {each: until for each, until in self._owed.items() if each in found}
        for of_this_step in (self._ended_jobs, self._replaced, self._prunings):
            of_this_step.clear()
        return findings

    def _note_maker(self, point: Holding) -> None:
        """A job with other rules only houses a point."""
        if point.kind == "restore-point" and point.job:
            makers = self._makers[point.state]
            rules = [self.retention[job] for job in makers if job in self.retention]
            if not rules or self.retention.get(point.job) in rules:
                makers.add(point.job)

    def _still_out_of_sight(self, listed: Collection[Holding]) -> set[Holding]:
        seen = {(each.state, each.mark) for each in listed}
        found = {*listed, *self._out_of_sight}
        self.demand(lambda each: (each.state, each.mark) in seen or each in self._released)
        self.demand(lambda each: self._due(each, found) <= self._now.true)
        return {*self._out_of_sight}

    def _due(self, holding: Holding, found: Collection[Holding]) -> float:
        """Returns until when a holding's mark must stay."""
        if holding in self._replaced:
            return self._replaced[holding]
        if holding.state in self.kept and not holding.node:
            return math.inf
        owed, birth = self._owed.get(holding, -math.inf), self.births[holding.state]
        if holding.is_expendable:
            return owed
        if holding.kind == "backup":
            return -math.inf if self._is_pruned(holding, found) else math.inf
        if birth.step < self.rescued_in:
            return math.inf
        if holding.is_undo:
            return max(owed, birth.at.true + DAY_S - _STEP_S)
        return owed if self._has_expired(holding, found) else math.inf

    def _has_expired(self, point: Holding, found: Collection[Holding]) -> bool:
        """A point in the guest's disks may also join the replica of another job with the same rules."""
        if point.kind != "restore-point" or point.job not in self.retention:
            return False
        points = [each for each in found if each.job and (each.kind, each.vmid) == (point.kind, point.vmid)]
        for maker in self._makers[point.state] & self.retention.keys():
            rules = self.retention[maker]
            for job in (
                [maker] if point.node else [job for job, its in self.retention.items() if its == rules]
            ):
                others = [each for each in points if self._makers[each.state] & {job, maker}]
                if not self._is_kept(point, others, rules):
                    return True
        return False

    def _is_kept(self, holding: Holding, others: Collection[Holding], rules: Rules) -> bool:
        births = [self.births[state] for state in {each.state for each in others} - {holding.state}]
        return keeps(rules, self.births[holding.state], births, self._now.zone)

    def _is_pruned(self, copy: Holding, found: Collection[Holding]) -> bool:
        """Each place keeps its pinned backups, its newest one, and its newest sound one."""
        known, born = self.backups, self.births[copy.state].step
        has_failed = known.boots.get(copy.state) is False
        others = [
            each
            for each in found
            if (each.kind, each.vmid, each.storage) == (copy.kind, copy.vmid, copy.storage)
            and known.may_share_guest(each, copy)
            and (has_failed or known.boots.get(each.state) is not False)
        ]
        if copy.state in known.pinned:
            return False
        if not any(each.node == copy.node and self.births[each.state].step > born for each in others):
            return False
        others = [each for each in others if each.state not in known.pinned]
        grounds = [
            ([*filter(is_meant, others)], rules) for is_meant, rules in self._prunings if is_meant(copy)
        ]
        maker = known.makers.get(copy.state, "")
        if (rules := known.rules.get((maker, copy.storage))) and born >= self.rescued_in:
            grounds.append(([each for each in others if known.makers.get(each.state, "") == maker], rules))
        return any(not self._is_kept(copy, *ground) for ground in grounds)

    def _was_first_run(self, gone: Holding) -> bool:
        """Returns whether a volume was seen only once, while it got a copy of a disk's present data."""
        is_new = gone.kind == "volume" and self.births[gone.state].step == self.steps - 1
        return is_new and any(each.kind == "disk" and each.mark == gone.mark for each in self.holdings)

    def _heirs(self, gone: Holding, holders: list[Holding]) -> set[Holding]:
        """Returns the holdings that must now keep a mark, which has lost a place."""
        kept = [each for each in holders if each not in self._released]
        heirs = [each for each in kept if each not in self.holdings] or kept
        if any(each.kind == "disk" for each in heirs):
            return set()  # only the user takes a mark out of a guest's disk
        if self._was_first_run(gone) and all(each.kind == "restore-point" for each in heirs):
            return set()
        alike = [each for each in heirs if each.kind == gone.kind]
        moved = {each for each in alike if each.name == gone.name and each.kind == "restore-point"}
        if same := moved or {each for each in alike if each.job == gone.job}:
            return same if gone in self._owed or not gone.job else set()  # a retention still covers them
        for kinds in (("snapshot", "backup"), ("last-state",), ("volume",), ("restore-point",)):
            if best := {each for each in heirs if each.kind in kinds}:
                return best
        return set()
