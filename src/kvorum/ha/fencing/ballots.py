"""Counts majorities safely while nodes are added or removed, or their votes change.

A *ballot* is the distribution of votes in one version of corosync.conf. Until all nodes have confirmed a new
ballot, every decision needs a majority under both the old and the new ballot.

The reason is that the nodes don't all apply the new ballot at the same moment. For a while, one group of
nodes could have a majority under the old ballot, and a separate group under the new one.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple


class Ballot(NamedTuple):
    """The number of votes that each node has, according to one version of corosync.conf."""

    version: int
    """The ``config_version`` in corosync.conf."""
    votes: Mapping[str, int]
    device_votes: int = 0
    """The votes of the quorum device."""

    @property
    def needed(self) -> int:
        """Returns how many votes are a majority."""
        return (sum(self.votes.values()) + self.device_votes) // 2 + 1


class Ballots:
    """The ballots (distributions of votes) that may still be in use on some node, oldest first."""

    def __init__(self, ballots: Sequence[Ballot]) -> None:
        """Begin with the distributions of votes in ``ballots``.

        Pass the current distribution, and any older ones that the daemon saved before it restarted.
        """
        assert ballots, "a cluster has a ballot"
        self.active = tuple(sorted(ballots, key=lambda ballot: ballot.version))
        """The ballots (distributions of votes) in use, oldest first.

        The caller must save them to disk, because other nodes may still use an old ballot after this daemon
        restarts.
        """
        self._applied_versions: dict[str, int] = {}

    @property
    def newest(self) -> Ballot:
        """The newest distribution of votes. It replaces the older ones once all nodes have applied it."""
        return self.active[-1]

    def add(self, ballot: Ballot) -> None:
        """Add the distribution of votes from a new version of corosync.conf.

        Older distributions stay in force until all nodes have applied the new one.
        """
        if ballot.version > self.newest.version:
            self.active = (*self.active, ballot)

    def mark_applied(self, node: str, version: int) -> None:
        """Record that ``node`` has applied the ballot (distribution of votes) of a version of corosync.conf.

        ``version`` is that file's ``config_version``. A ballot is dropped once all nodes have applied a newer
        one.
        """
        if self._applied_versions.get(node, 0) >= version:
            return
        self._applied_versions[node] = version
        while len(self.active) > 1:
            next_version = self.active[1].version
            if any(self._applied_versions.get(voter, 0) < next_version for voter in self.newest.votes):
                return
            self.active = self.active[1:]

    def majority(self, nodes: Collection[str], *, device: bool = False) -> bool:
        """Returns whether ``nodes`` have a majority under every ballot (distribution of votes) in use.

        If ``device`` is true, the quorum device's vote is added to their votes.
        """
        for ballot in self.active:
            votes = ballot.device_votes if device else 0
            for node in nodes:
                votes += ballot.votes.get(node, 0)
            if votes < ballot.needed:
                return False
        return True
