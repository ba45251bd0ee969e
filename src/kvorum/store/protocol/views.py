"""Decides which partition may write, and whose history leads.

A partition P with a majority of all votes may write if one of these holds:

1. P has had quorum without a break since the newest view that it knows;
2. the votes of its members alone, without the QDevice's, are a majority of all votes;
3. P knows a view, and has every member of the newest one.

This prevents two diverging histories, because a view is on disk at every member before the first write in it
is acknowledged. Under (1), no other partition has had a majority since that view. Under (2) and (3), P shares
a member with any other partition that has written since. Quorum alone is not enough. With two nodes and a
QDevice, node A can go on alone and die; then B starts alone with the QDevice's vote and knows nothing of A's
writes.

The leading history is the one whose last entry was made in the newest view. On a tie, the longest history
leads (as in Raft, Ongaro 2014, 5.4.1). Each view begins with an empty entry, so a view's history always wins
against histories that ended in an earlier view.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from kvorum.store.protocol.messages import Ballot, State, View


@dataclass(frozen=True, slots=True)
class Count:
    """The votes of a partition."""

    members: int
    qdevice: int
    expected: int
    settled: bool

    @property
    def quorate(self) -> bool:
        """Whether the partition has a majority, counting the QDevice's votes if it holds them."""
        return 2 * (self.members + self.qdevice) > self.expected

    @property
    def majority_of_members(self) -> bool:
        """Whether the partition has a majority without the QDevice."""
        return 2 * self.members > self.expected

    @property
    def firm(self) -> bool:
        """Whether the partition has a majority that no other partition can claim at the same time."""
        return self.majority_of_members or (self.quorate and self.settled)


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether a partition may write, and the reason if not."""

    writable: bool
    count: Count
    reason: str
    newest: View
    adoptable: bool = False
    """Whether there is a majority, but a missing member may have newer changes.

    An administrator can continue without them (``pvecm adopt``).
    """


_ADVICE = "start them, or, if they are lost permanently, run: pvecm adopt"
_NEVER_MET = (
    "waiting for the other nodes of the cluster, because the nodes that are online have never met them and "
    f"may lack changes; {_ADVICE}"
)


def count(ballots: Mapping[int, Ballot]) -> Count:
    """Count the votes of a partition. The QDevice's votes count only if all members see them."""
    return Count(
        members=sum(ballot.votes for ballot in ballots.values()),
        qdevice=min((ballot.qdevice for ballot in ballots.values()), default=0),
        expected=max((ballot.expected for ballot in ballots.values()), default=1),
        settled=all(ballot.settled for ballot in ballots.values()),
    )


def leader(states: Mapping[int, State]) -> int:
    """Returns the member whose history leads."""
    return max(states, key=lambda node: (states[node].last_view, states[node].version, -node))


def foreign(states: Mapping[int, State], ballots: Mapping[int, Ballot]) -> dict[int, str]:
    """Finds the members that have another cluster's configuration; maps their node ids to error messages.

    The configuration whose members have the most votes is kept. On a tie, the configuration of the member
    with the lowest node id is kept.

    A member with an empty history is ignored, because its first view never began. Its own cluster may have
    started again with another first view, so the member would only seem to be foreign.
    """
    sides: dict[str, list[int]] = {}
    for node, state in sorted(states.items()):
        if state.last_view:
            sides.setdefault(state.view.history, []).append(node)
    if len(sides) < 2:
        return {}
    stays = max(sides, key=lambda side: (sum(ballots[n].votes for n in sides[side]), -min(sides[side])))
    there = ", ".join(states[node].name for node in sides[stays])
    return {
        node: f"this node has the configuration of another cluster than {there}; to join their cluster, stop "
        "pve-cluster, move its database away and start it again"
        for side, nodes in sides.items()
        if side != stays
        for node in nodes
    }


def history(states: Mapping[int, State], newest: View) -> str:
    """Returns the name of the history that a new view continues, or "" if there is none."""
    lead = states[leader(states)]
    if lead.last_view:
        return lead.view.history
    named = sorted(s.view.history for s in states.values() if s.view.number == newest.number)
    return named[-1]


def judge(states: Mapping[int, State], ballots: Mapping[int, Ballot]) -> Verdict:
    """Decide whether the partition with these members may write. Every member gets the same result."""
    votes = count(ballots)
    number = max(state.view.number for state in states.values())
    newest = [state.view for state in states.values() if state.view.number == number]
    known = {node: name for view in newest for node, name in view.members.items()}
    view = View(number, known, max(view.time for view in newest))
    if not votes.quorate:
        return Verdict(False, votes, _no_majority(states, votes), view)
    if not votes.firm:
        reason = "the QDevice has only just given its vote; waiting until no other node can still rely on it"
        return Verdict(False, votes, reason, view)
    agreed = all(other.members == known for other in newest)
    direct = agreed and any(state.direct and state.view.number == number for state in states.values())
    adopted = any(ballot.adopt for ballot in ballots.values())
    missing = [name for node, name in sorted(known.items()) if node not in states]
    if direct or votes.majority_of_members or (known and not missing) or adopted:
        return Verdict(True, votes, "", view)
    reason = _waiting(missing, view) if known else _NEVER_MET
    return Verdict(False, votes, reason, view, adoptable=True)


def _no_majority(states: Mapping[int, State], votes: Count) -> str:
    names = ", ".join(state.name for _, state in sorted(states.items()))
    held = votes.members + votes.qdevice
    needed = votes.expected // 2 + 1
    return f"no quorum: {held} of {votes.expected} votes are here ({names}), {needed} are needed"


def _waiting(missing: list[str], view: View) -> str:
    when = datetime.fromtimestamp(view.time, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    return (
        f"waiting for {', '.join(missing)}, last seen together at {when}, because they may have newer "
        f"changes; {_ADVICE}"
    )
