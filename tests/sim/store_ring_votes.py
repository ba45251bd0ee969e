"""Extends the store's simulation with QNetd's ffsplit algorithm, whose votes are valid for one ring.

A ring is one Corosync membership. ``store_corosync.py`` defines the times D and T. Corosync and QNetd behave
as follows (docs/design/cluster.md has an example):

- Corosync completes a new ring only after the QDevice has answered for that ring, or after ``sync_timeout``
  has removed the QDevice's vote.
- ffsplit gives the vote to one partition. Before that, it denies the vote to every connected node of the
  other partitions, and waits for their acknowledgements.
- A node that loses its connection to QNetd may keep the vote in the same ring for D seconds. It always loses
  the vote before it can get it again.

So the simulated store counts the vote at once if Corosync reports it for the current ring. If the store's
group changes within a ring, Corosync reports nothing. The store then waits D + T + ``PAUSE_SECONDS`` before
it counts the vote.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from store_corosync import D_SECONDS, SETTLE_SECONDS, QDevice
from store_nodes import Node
from store_world import World

from kvorum.store.protocol.events import BallotChanged, MembersChanged
from kvorum.store.protocol.messages import Ballot

Ring = tuple[int, int]


@dataclass
class VoteState:
    """One node's view of the QDevice's vote: what Corosync has reported, and what the store has received."""

    reports: deque[tuple[int, Ring]] = field(default_factory=deque)
    """The (vote, ring) reports that the store has not received yet, oldest first."""
    losing: bool = False
    """The node has lost its connection to QNetd and has not noticed yet."""
    vote_ring: Ring | None = None
    """The ring for which the store received the vote."""
    ring: Ring | None = None
    """The last ring that was reported to the store."""


class Ffsplit(QDevice):
    """A QDevice whose QNetd uses ffsplit.

    If ``nacks_first`` is false, QNetd behaves as with the algorithm lms. It then grants the vote to one
    partition before the other nodes know that they have lost it.
    """

    nacks_first = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.answered_for: dict[int, Ring] = {}
        """The last ring for which QNetd has answered each node."""
        self.states = {node: VoteState() for node in self.nodes}
        self.unreachable_chance = self.random.choice((0.0, 0.1, 0.4))
        """The probability that a node can't reach QNetd."""
        self.reassign_chance = self.random.choice((0.0, 0.4))
        """The probability that QNetd reassigns the vote again within 1.5 s of a decision."""

    # QNetd

    def give_vote(self, chosen: frozenset[int]) -> None:
        self.grants += 1
        grant, self.holder = self.grants, chosen
        connected = {
            n for n in self.nodes if self.nodes[n].powered and self.random.random() >= self.unreachable_chance
        }
        for node in self.nodes.values():
            if node.id not in connected:
                self.disconnect(node)
            elif node.id not in chosen and self.nacks_first:
                self.publish_vote(node, 0)
            elif node.id not in chosen:
                self.world.later(
                    self.random.uniform(0, 3 * D_SECONDS), lambda node=node: self.deny_vote(node)
                )
        self.world.later(self.random.uniform(0, 0.3), lambda: self.grant(grant, chosen, connected))
        if self.random.random() < self.reassign_chance:
            self.world.later(self.random.uniform(0.2, 1.5), self.reassign_vote)

    def deny_vote(self, node: Node) -> None:
        if node.id not in self.holder:
            self.publish_vote(node, 0)

    def grant(self, grant: int, chosen: frozenset[int], connected: set[int]) -> None:
        """Grant the vote to the ``chosen`` partition once its ring has formed.

        ffsplit waits for a stable membership.
        """
        if grant != self.grants or chosen not in self.world.corosync.sides:
            return
        members = [self.nodes[n] for n in sorted(chosen) if self.nodes[n].powered]
        if any(node.stalled for node in members):
            self.world.later(0.1, lambda: self.grant(grant, chosen, connected))
            return
        for node in members:
            if node.id in connected:
                if self.states[node.id].losing:
                    self.publish_vote(node, 0)
                self.publish_vote(node, 1)

    def disconnect(self, node: Node) -> None:
        self.states[node.id].losing = True

        def notice() -> None:
            if self.states[node.id].losing:
                self.publish_vote(node, 0)

        self.world.later(self.random.uniform(0, D_SECONDS), notice)

    # Corosync

    def on_configure(self, group: frozenset[int], ring: Ring) -> None:
        for node in (self.nodes[n] for n in group):
            if node.ring == ring and ring != self.states[node.id].ring:
                self.world.later(D_SECONDS, lambda node=node: self.on_sync_timeout(node, ring))

    def on_sync_timeout(self, node: Node, ring: Ring) -> None:
        """Removes the vote after ``sync_timeout`` if QNetd has not answered for this ring."""
        if node.ring == ring and self.answered_for.get(node.id) != ring:
            self.publish_vote(node, 0)

    def publish_vote(self, node: Node, vote: int) -> None:
        """Reports a vote to Corosync's clients, which receive it in order and with a delay."""
        state = self.states[node.id]
        state.losing = False
        node.qdevice_vote = vote
        self.answered_for[node.id] = node.ring
        state.reports.append((vote, node.ring))
        incarnation = node.incarnation
        self.world.later(
            self.random.choice((0.0, 0.01, 0.3)), lambda: self.deliver_reports(node, incarnation)
        )

    # How the store learns of the vote (like CorosyncGroup)

    def deliver_reports(self, node: Node, incarnation: int) -> None:
        if node.replica is None or node.incarnation != incarnation or node.frozen:
            return
        state = self.states[node.id]
        while state.reports and node.replica is not None:
            vote, ring = state.reports.popleft()
            state.vote_ring = ring if vote else None
            self.update_ballot(node, vote)

    def update_ballot(self, node: Node, vote: int) -> None:
        state = self.states[node.id]
        ballot = Ballot(
            node.votes, self.world.total_votes, vote, bool(vote) and state.vote_ring == state.ring
        )
        if ballot != node.ballot:
            if vote and not ballot.settled:
                node.settle_at = self.world.now + SETTLE_SECONDS
            elif not vote or ballot.settled:
                node.settle_at = None
            node.ballot = ballot
            self.world.drivers.feed(node, BallotChanged(ballot))

    def set_vote(self, node: Node, vote: int) -> None:
        raise AssertionError("ffsplit sets votes only with publish_vote")

    def report_vote(self, node: Node) -> None:
        self.deliver_reports(node, node.incarnation)

    def on_members_changed(self, node: Node, event: MembersChanged) -> None:
        if node.joined and node.replica is not None:
            state = self.states[node.id]
            if event.ring == state.ring and state.vote_ring == event.ring:
                state.vote_ring = None  # the group changed within the ring, so the store must wait again
            state.ring = event.ring
            if node.ballot.qdevice and state.vote_ring == event.ring:
                self.update_ballot(node, 1)

    def on_start(self, node: Node) -> None:
        self.states[node.id] = VoteState()
        if node.qdevice_vote and self.answered_for.get(node.id) == node.ring:
            self.states[node.id].vote_ring = node.ring

    def on_power_cut(self, node: Node) -> None:
        self.answered_for.pop(node.id, None)


class RingVotes(World):
    """A simulated cluster whose QNetd uses ffsplit."""

    def __init__(self, seed: int, *, size: int | None = None, qdevice: bool | None = True) -> None:
        super().__init__(seed, size=size, qdevice=qdevice)
        self.qdevice = Ffsplit(self)

    def step(self) -> None:
        """Takes one random step, and favours the events that depend on the vote."""
        self.advance(self.random.uniform(0.1, 1.5) if self.random.random() < 0.05 else 0.01)
        roll = self.random.random()
        alive = self.alive()
        if roll < 0.02:
            self.split()
        elif roll < 0.03:
            self.qdevice.reassign_vote()
        elif roll < 0.036 and alive:
            self.faults.crash(self.random.choice(alive), power=self.random.random() < 0.6)
        elif roll < 0.05:
            for node in self.nodes.values():
                if node.replica is None:
                    self.drivers.start(node)
        elif roll < 0.056 and alive:
            self.faults.freeze(self.random.choice(alive))
        for node in self.alive():
            for _ in range(3):
                self.random.choice((self.drivers.deliver, self.corosync.order, self.drivers.sync_some))(node)
            if self.random.random() < 0.1 and not node.frozen:
                self.clients.request(node, "own")

    def split(self) -> None:
        """Splits the network into two halves, or heals it."""
        ids = sorted(node.id for node in self.nodes.values() if node.powered)
        if len(self.corosync.sides) > 1 and self.random.random() < 0.5:
            self.corosync.set_sides([frozenset(ids)])
            return
        self.random.shuffle(ids)
        self.corosync.set_sides([frozenset(ids[: len(ids) // 2]), frozenset(ids[len(ids) // 2 :])])
