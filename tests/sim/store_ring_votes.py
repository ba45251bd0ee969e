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

from kvorum.store.protocol import Ballot, BallotChanged, MembersChanged

Ring = tuple[int, int]


@dataclass
class Word:
    """One node's view of the QDevice's vote: what Corosync has reported, and what the store has received."""

    said: deque[tuple[int, Ring]] = field(default_factory=deque)
    """The (vote, ring) reports that the store has not received yet, oldest first."""
    losing: bool = False
    """The node has lost its connection to QNetd and has not noticed yet."""
    heard: Ring | None = None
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
        self.words = {node: Word() for node in self.nodes}
        self.away = self.random.choice((0.0, 0.1, 0.4))
        """The probability that a node can't reach QNetd."""
        self.fickle = self.random.choice((0.0, 0.4))
        """The probability that QNetd reassigns the vote again within 1.5 s of a decision."""

    # QNetd

    def give_vote(self, chosen: frozenset[int]) -> None:
        self.grants += 1
        grant, self.holder = self.grants, chosen
        reaching = {n for n in self.nodes if self.nodes[n].powered and self.random.random() >= self.away}
        for node in self.nodes.values():
            if node.id not in reaching:
                self.loses(node)
            elif node.id not in chosen and self.nacks_first:
                self.say(node, 0)
            elif node.id not in chosen:
                self.world.later(self.random.uniform(0, 3 * D_SECONDS), lambda node=node: self.refused(node))
        self.world.later(self.random.uniform(0, 0.3), lambda: self.grant(grant, chosen, reaching))
        if self.random.random() < self.fickle:
            self.world.later(self.random.uniform(0.2, 1.5), self.decide)

    def refused(self, node: Node) -> None:
        if node.id not in self.holder:
            self.say(node, 0)

    def grant(self, grant: int, chosen: frozenset[int], reaching: set[int]) -> None:
        """Grant the vote to the ``chosen`` partition once its ring has formed.

        ffsplit waits for a stable membership.
        """
        if grant != self.grants or chosen not in self.world.corosync.sides:
            return
        there = [self.nodes[n] for n in sorted(chosen) if self.nodes[n].powered]
        if any(node.stalled for node in there):
            self.world.later(0.1, lambda: self.grant(grant, chosen, reaching))
            return
        for node in there:
            if node.id in reaching:
                if self.words[node.id].losing:
                    self.say(node, 0)
                self.say(node, 1)

    def loses(self, node: Node) -> None:
        self.words[node.id].losing = True

        def noticed() -> None:
            if self.words[node.id].losing:
                self.say(node, 0)

        self.world.later(self.random.uniform(0, D_SECONDS), noticed)

    # Corosync

    def on_configure(self, group: frozenset[int], ring: Ring) -> None:
        for node in (self.nodes[n] for n in group):
            if node.ring == ring and ring != self.words[node.id].ring:
                self.world.later(D_SECONDS, lambda node=node: self.without_answer(node, ring))

    def without_answer(self, node: Node, ring: Ring) -> None:
        """Removes the vote after ``sync_timeout`` if QNetd has not answered for this ring."""
        if node.ring == ring and self.answered_for.get(node.id) != ring:
            self.say(node, 0)

    def say(self, node: Node, vote: int) -> None:
        """Reports a vote to Corosync's clients, which receive it in order and with a delay."""
        word = self.words[node.id]
        word.losing = False
        node.qdevice = vote
        self.answered_for[node.id] = node.ring
        word.said.append((vote, node.ring))
        life = node.life
        self.world.later(self.random.choice((0.0, 0.01, 0.3)), lambda: self.hear(node, life))

    # How the store learns of the vote (like CorosyncGroup)

    def hear(self, node: Node, life: int) -> None:
        if node.replica is None or node.life != life or node.frozen:
            return
        word = self.words[node.id]
        while word.said and node.replica is not None:
            vote, ring = word.said.popleft()
            word.heard = ring if vote else None
            self.tell(node, vote)

    def tell(self, node: Node, vote: int) -> None:
        word = self.words[node.id]
        ballot = Ballot(node.votes, self.world.total, vote, bool(vote) and word.heard == word.ring)
        if ballot != node.ballot:
            if vote and not ballot.settled:
                node.settle_at = self.world.now + SETTLE_SECONDS
            elif not vote or ballot.settled:
                node.settle_at = None
            node.ballot = ballot
            self.world.drivers.feed(node, BallotChanged(ballot))

    def set_vote(self, node: Node, vote: int) -> None:
        raise AssertionError("votes come by ``say``")

    def tell_vote(self, node: Node) -> None:
        self.hear(node, node.life)

    def on_members_changed(self, node: Node, event: MembersChanged) -> None:
        if node.joined and node.replica is not None:
            word = self.words[node.id]
            if event.ring == word.ring and word.heard == event.ring:
                word.heard = None  # the group changed within the ring, so the store must wait again
            word.ring = event.ring
            if node.ballot.qdevice and word.heard == event.ring:
                self.tell(node, 1)

    def on_start(self, node: Node) -> None:
        self.words[node.id] = Word()
        if node.qdevice and self.answered_for.get(node.id) == node.ring:
            self.words[node.id].heard = node.ring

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
            self.qdevice.decide()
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
            self.corosync.reform([frozenset(ids)])
            return
        self.random.shuffle(ids)
        self.corosync.reform([frozenset(ids[: len(ids) // 2]), frozenset(ids[len(ids) // 2 :])])
