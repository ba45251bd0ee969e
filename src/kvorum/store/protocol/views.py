"""Decides whether a partition may write, and which member is the leader of a view change.

A view is a numbered set of members. In a view change, the members of a partition agree on a new view.

A partition that has quorum may still have missed writes. For example, in a cluster of two nodes and a
QDevice, node A can continue alone and then die. If node B now starts alone, it gets the QDevice's vote but
knows nothing of A's writes.

So to write, a partition needs a majority of all votes, and must also meet one of three conditions. In these
conditions, V is the newest view that any of the partition's members knows.

1. The partition has had quorum without interruption since V.
2. The partition's members have a majority of all votes even without the QDevice.
3. The partition knows at least one view, and all members of V are in the partition.

Each condition ensures that the partition has missed no writes, so two histories can't diverge. In case 1, no
other partition has had a majority since V. In cases 2 and 3, suppose that another partition had written in a
view newer than V. The two partitions would have a member in common. That member would know the newer view,
because all members store a view on disk before its first write is acknowledged. But V is the newest view that
any member knows, so there was no such write.

The leader is the member with the newest history. Histories are compared by the view in which their last entry
was made, and on a tie by their length (as in Raft, Ongaro 2014, 5.4.1). Each view begins with an empty entry.
So even a view without writes makes its members' histories newer than those of all earlier views.

An administrator can let a partition write although it meets none of the conditions (``pvecm adopt``). The
histories may then diverge, and the module ``epochs`` makes the adopted history the newest one.

An administrator can also lower the expected votes (``pvecm expected``), so that a minority may write. Such a
view is *forced*. Its entries count as entries of the last regular view, so they only make the history longer.
A forced history therefore wins if the missing nodes have not gone on, and loses against any view of theirs.
Borrowed votes make a forced view too, unless that view is the adoption's own.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from kvorum.store.protocol.epochs import epoch_of
from kvorum.store.protocol.messages import Ballot, State, View


@dataclass(frozen=True, slots=True)
class Count:
    """The votes of a partition."""

    members: int
    qdevice: int
    expected: int
    settled: bool
    configured: int = 0
    """The sum of all nodes' votes in corosync.conf, or 0 if a member does not know it."""
    borrowed: int = 0

    @property
    def is_minority(self) -> bool:
        """Whether the members lack a majority of the configured votes, whatever Corosync expects."""
        return self.configured > 0 and 2 * (self.members - self.borrowed) <= self.configured

    @property
    def quorate(self) -> bool:
        """Whether the partition has a majority, including any votes that the QDevice has given it."""
        return 2 * (self.members + self.qdevice) > self.expected

    @property
    def majority_of_members(self) -> bool:
        """Whether the partition has a majority without the QDevice."""
        return 2 * self.members > self.expected

    @property
    def exclusive_majority(self) -> bool:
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
    """Whether the partition has a majority, but must wait because a missing member may have newer changes.

    An administrator can end the wait with ``pvecm adopt``.
    """
    forced: bool = False
    """Whether the partition may write only with fewer expected votes, or with borrowed ones."""


_ADVICE = "start them, or, if they are lost permanently, run: pvecm adopt"
_NEVER_MET = (
    "waiting for the other nodes of the cluster, because the nodes that are online have never met them and "
    f"may lack changes; {_ADVICE}"
)


def count(ballots: Mapping[int, Ballot]) -> Count:
    """Returns the votes of a partition. The QDevice's votes count only if all members report them."""
    configured = [ballot.configured for ballot in ballots.values()]
    return Count(
        members=sum(ballot.votes for ballot in ballots.values()),
        qdevice=min((ballot.qdevice for ballot in ballots.values()), default=0),
        expected=max((ballot.expected for ballot in ballots.values()), default=1),
        settled=all(ballot.settled for ballot in ballots.values()),
        configured=max(configured, default=0) if all(configured) else 0,
        borrowed=sum(ballot.borrowed for ballot in ballots.values()),
    )


def leader(states: Mapping[int, State]) -> int:
    """Returns the node id of the member with the newest history. On a tie, the lowest node id wins."""
    return max(states, key=lambda node: (states[node].last_view, states[node].version, -node))


def foreign_cluster_errors(states: Mapping[int, State], ballots: Mapping[int, Ballot]) -> dict[int, str]:
    """Finds the members whose data comes from another cluster. Maps their node ids to error messages.

    Each cluster gives its history a unique name, and the members are grouped by that name. The group with the
    most votes counts as this cluster. On a tie, the group with the lowest node id wins.
    """
    groups: dict[str, list[int]] = {}
    for node, state in sorted(states.items()):
        # Skip a member with an empty history, because its history name may be outdated. If the cluster's
        # first view change fails, the next view change chooses a new name.
        if state.last_view:
            groups.setdefault(state.view.history, []).append(node)
    if len(groups) < 2:
        return {}
    own_history = max(
        groups, key=lambda name: (sum(ballots[n].votes for n in groups[name]), -min(groups[name]))
    )
    own_nodes = ", ".join(states[node].name for node in groups[own_history])
    return {
        node: f"this node has the configuration of another cluster than {own_nodes}; to join their cluster, "
        "stop pve-cluster, move its database away and start it again"
        for name, nodes in groups.items()
        if name != own_history
        for node in nodes
    }


def history(states: Mapping[int, State], newest: View) -> str:
    """Returns the unique name that identifies this cluster's data, or "" if none has been chosen yet.

    Members compare this name (``View.history``) to detect a node that has another cluster's data.
    """
    leader_state = states[leader(states)]
    if leader_state.last_view:
        return leader_state.view.history
    named = sorted(s.view.history for s in states.values() if s.view.number == newest.number)
    return named[-1]


def judge(states: Mapping[int, State], ballots: Mapping[int, Ballot]) -> Verdict:
    """Decide whether the partition with these members may write. Every member gets the same result."""
    votes = count(ballots)
    number = max(state.view.number for state in states.values())
    newest = [state.view for state in states.values() if state.view.number == number]
    members = {node: name for view in newest for node, name in view.members.items()}
    view = View(number, members, max(view.time for view in newest))
    if not votes.quorate:
        return Verdict(False, votes, _no_majority(states, votes), view)
    if not votes.exclusive_majority:
        reason = "the QDevice has only just given its vote; waiting until no other node can still rely on it"
        return Verdict(False, votes, reason, view)
    agreed = all(other.members == members for other in newest)
    kept_quorum = agreed and any(
        state.kept_quorum and state.view.number == number for state in states.values()
    )
    adopted = any(ballot.adopt for ballot in ballots.values())
    missing = [name for node, name in sorted(members.items()) if node not in states]
    # A member may have heard of an adoption, and been cut off before it got the adopted history. A view of
    # its own would then lift the old history into the new epoch.
    leader_state = states[leader(states)]
    lacks_adoption = votes.configured > 0 and epoch_of(number) > epoch_of(leader_state.last_view)
    has_majority = votes.majority_of_members and not lacks_adoption
    if kept_quorum or has_majority or (members and not missing) or adopted:
        forced = not adopted and _is_forced(leader_state, votes)
        return Verdict(True, votes, "", view, forced=forced)
    reason = _waiting(missing, view) if members else _NEVER_MET
    return Verdict(False, votes, reason, view, adoptable=True)


def _is_forced(leader_state: State, votes: Count) -> bool:
    # An empty history begins a new cluster, so it competes with no other. A forced history stays forced with
    # the QDevice's vote, because its members have never waited for the missing nodes.
    is_lowered = votes.majority_of_members or leader_state.view.forced
    return votes.is_minority and is_lowered and leader_state.last_view > 0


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
