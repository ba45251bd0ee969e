"""Keeps the book of the ledger's walk (``ledger_walk.py``): which marks exist, and which of them must stay.

The book does no I/O, and knows nothing of Kvorum's records. Each disk has one mark, a unique number, which
the next write replaces. So each earlier state has marks of its own::

    ledger.release(lambda holding: holding.name == "before-upgrade")    # the user has deleted that snapshot
    findings = ledger.balance(await reader.read(), retention)

A mark may vanish only if each of its holdings was released, or has expired, or was expendable anyway.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field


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
    """The disk that has the mark in an earlier state, such as ``scsi0``."""

    def __str__(self) -> str:
        return f"{self.kind} '{self.name}' of {self.vmid}{f' on {self.node}' * bool(self.node)}"


class Ledger:
    """Compares what a cluster has after each step with what it had before."""

    def __init__(self) -> None:
        self.holdings: set[Holding] = set()
        self._released: set[Holding] = set()
        self._owed: set[Holding] = set()
        """The holdings that stand in for one that has vanished without a reason. They never expire."""
        self._births: dict[tuple[int, str], int] = {}
        """The step in which each state was first seen."""
        self._steps = 0
        self._ended_jobs: set[tuple[str, str]] = set()

    def release(self, is_meant: Callable[[Holding], object]) -> None:
        """Let holdings go, now or later, because the user has deleted them or a plan has named their loss."""
        self._released |= set(filter(is_meant, self.holdings))

    def release_late_points(self, job: str, node: str) -> None:
        """Let go what a run has added to a replica since the last look. The user has deleted that replica."""
        self._ended_jobs.add((job, node))

    def balance(self, found: Collection[Holding], retention: Mapping[str, int]) -> list[str]:
        """Take over the present holdings, and return a sentence for each mark that is lost.

        ``retention`` has the number of restore points that each job keeps.
        """
        self._steps += 1
        by_mark, findings = defaultdict[int, list[Holding]](list), []
        for holding in found:
            by_mark[holding.mark].append(holding)
            self._births.setdefault((holding.vmid, holding.name), self._steps)
        late = (each for each in {*found} - self.holdings if each.kind == "restore-point")
        self._released |= {each for each in late if (each.job, each.node) in self._ended_jobs}
        self._ended_jobs.clear()
        for gone in sorted(self.holdings - {*found} - self._released):
            if gone not in self._owed and (gone.is_expendable or self._has_expired(gone, found, retention)):
                continue
            if holders := by_mark[gone.mark]:
                self._owed |= self._heirs(gone, holders)
            else:
                findings.append(f"mark {gone.mark} is lost; its last place was the {gone}")
        self.holdings = {*found}
        self._released &= self.holdings
        self._owed &= self.holdings
        return findings

    def _has_expired(self, point: Holding, found: Collection[Holding], retention: Mapping[str, int]) -> bool:
        if point.kind != "restore-point" or point.job not in retention:
            return False
        birth = self._births[point.vmid, point.name]
        others = {each.name for each in found if each.kind == point.kind and each.job == point.job}
        newer = [name for name in others - {point.name} if self._births[point.vmid, name] >= birth]
        return len(newer) >= retention[point.job]

    def _was_first_run(self, gone: Holding) -> bool:
        """Returns whether a volume was seen only once, while it got a copy of a disk's present data."""
        is_new = gone.kind == "volume" and self._births[gone.vmid, gone.name] == self._steps - 1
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
