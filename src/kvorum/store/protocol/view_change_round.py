"""The state of one view change: which members have sent their states, who leads, and who is ready.

``view_change`` makes the decisions and ignores messages with another tag; this module only does the
bookkeeping. Pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from kvorum.store.protocol import messages, transfer, views
from kvorum.store.protocol.entries import Entries
from kvorum.store.protocol.messages import Ballot, Tag, View


@dataclass(slots=True)
class ViewChangeRound:
    """One attempt of a view change among the members ``ids``. The next attempt is another object."""

    tag: Tag
    ids: frozenset[int]
    states: dict[int, messages.State] = field(default_factory=dict)
    ready: set[int] = field(default_factory=set)
    leader: int = 0
    verdict: views.Verdict | None = None
    """Whether this partition may write; ``None`` until all states have arrived."""
    forming: View | None = None
    """The view that begins when all members are ready, if this partition may write."""
    fetched: transfer.Fetched | None = None
    """The pieces of the leader's tree that have arrived so far; ``None`` unless this member is fetching."""
    ready_at: int | None = None
    """The serial of the record that must be on disk before this member is ready."""
    unknown: dict[int, int] = field(default_factory=dict)
    """Maps each member that sent a message in an unsupported protocol version to that version."""
    _sending: dict[int, Iterator[messages.Piece]] = field(default_factory=dict)

    @property
    def lead(self) -> messages.State:
        """The leader's state."""
        return self.states[self.leader]

    @property
    def complete(self) -> bool:
        """Whether the states of all members have arrived."""
        return self.states.keys() == self.ids

    @property
    def all_ready(self) -> bool:
        """Whether all members have the history and the view on disk."""
        return self.ready == self.ids

    @property
    def reach(self) -> dict[int, bytes]:
        """Maps the node id of each member that can receive datagrams to its address and key."""
        return {node: state.reach for node, state in self.states.items() if state.reach}

    def again(self) -> ViewChangeRound:
        """Returns the next attempt of this view change, from the start."""
        return ViewChangeRound(Tag(self.tag.ring, self.tag.members, self.tag.attempt + 1), self.ids)

    def judge(self, ballots: Mapping[int, Ballot]) -> tuple[views.Verdict, str]:
        """Set the verdict, the leader and the new view; returns the verdict and the history's name.

        Called once all states have arrived.
        """
        verdict = views.judge(self.states, ballots)
        self.verdict = verdict
        self.leader = views.leader(self.states)
        history = views.history(self.states, verdict.newest)
        if verdict.writable:
            members = {node: state.name for node, state in self.states.items()}
            when = max(state.time for state in self.states.values())
            begun = f"{self.lead.name}-{when:.0f}-{self.tag.ring[0]}.{self.tag.ring[1]}"
            self.forming = View(verdict.newest.number + 1, members, when, history or begun)
        return verdict, history

    def begin_fetching(self) -> None:
        """Start collecting the pieces in which the leader's tree differs from this member's."""
        self.fetched = transfer.Fetched()

    def first_piece(self, entries: Entries, sender: int, index: messages.Index) -> messages.Piece:
        """On the leader, start a transfer to a member that sent its checksums; returns the first piece."""
        self._sending[sender] = transfer.pieces(
            entries.tree, entries.checksums.entries, index.entries, self.tag, sender
        )
        return next(self._sending[sender])

    def next_piece(self, to: int) -> messages.Piece | None:
        """On the leader, return the next piece for the member ``to``, or ``None`` if all have been sent."""
        return next(self._sending.get(to, iter(())), None)

    def waiting_for(self, names: Mapping[int, str], *, states: bool) -> str:
        """Returns a message that names the members that this view change is waiting for, or "" if none.

        ``names`` maps node ids to names, as far as they are known. ``states`` is true while ``State``
        messages are awaited, and false while ``Ready`` messages are.
        """
        there = self.states.keys() if states else self.ready
        missing = sorted(self.ids - set(there))
        if not missing:
            return ""
        known = {node: names.get(node, f"node id {node}") for node in missing}
        unknown = [f"{known[node]} uses {self.unknown[node]}" for node in missing if node in self.unknown]
        if unknown:
            return (
                "other nodes use versions of the store's protocol that this node does not support "
                f"({', '.join(unknown)}); install the same version of the package 'kvorum' on all nodes"
            )
        listed = ", ".join(known.values())
        return f"waiting for the store (pve-cluster) on {listed}, which does not answer"
