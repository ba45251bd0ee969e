"""Counts majorities safely while votes or members change.

While some nodes have applied a change of votes and others have not, both groups may see a majority without a
common node. So after a change, every decision needs a majority by the old *and* by the new ballot, until all
nodes have confirmed the new one.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple


class Ballot(NamedTuple):
    """The votes of all nodes, as in one version of corosync.conf."""

    version: int
    """``config_version``."""
    votes: Mapping[str, int]
    device_votes: int = 0
    """The votes of the quorum device."""

    @property
    def needed(self) -> int:
        """Return how many votes are a majority."""
        return (sum(self.votes.values()) + self.device_votes) // 2 + 1


class Ballots:
    """The ballots that some node may still use, the newest last."""

    def __init__(self, ballots: Sequence[Ballot]) -> None:
        """Start with the current ballot and any older ballots that the daemon saved before it restarted."""
        assert ballots, "a cluster has a ballot"
        self.kept = tuple(sorted(ballots, key=lambda ballot: ballot.version))
        """The ballots in use. Save them to disk, because nodes may still use the oldest after a restart."""
        self._known: dict[str, int] = {}

    @property
    def newest(self) -> Ballot:
        """The newest ballot. It replaces the older ones as soon as all nodes know it."""
        return self.kept[-1]

    def add(self, ballot: Ballot) -> None:
        """Apply a new version of corosync.conf. The older ballots also count for now."""
        if ballot.version > self.newest.version:
            self.kept = (*self.kept, ballot)

    def know(self, node: str, version: int) -> None:
        """Record the newest ballot that a node (or this one) knows, and drop ballots that no node uses."""
        if self._known.get(node, 0) >= version:
            return
        self._known[node] = version
        while len(self.kept) > 1:
            following = self.kept[1].version
            if any(self._known.get(each, 0) < following for each in self.newest.votes):
                return
            self.kept = self.kept[1:]

    def majority(self, nodes: Collection[str], *, device: bool = False) -> bool:
        """Return whether the nodes have a majority by every ballot.

        ``device`` adds the quorum device's vote.
        """
        for ballot in self.kept:
            votes = ballot.device_votes if device else 0
            for node in nodes:
                votes += ballot.votes.get(node, 0)
            if votes < ballot.needed:
                return False
        return True
