"""Tests that a change of votes is atomic, with a power cut or a partition after each of its steps.

Each simulated node has a disk and a Corosync. The disk holds the store's copy of corosync.conf, the local
file, and the record of an unconfirmed version (``Trial``). Corosync counts votes by its running
configuration, and expels nodes that run an older version.

The product's code makes the decisions (``judge``, ``decide``), and the seed sets the order of the nodes'
steps. CI runs a sample of the walks. With KVORUM_SOAK, all walks run.
"""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import combinations

import pytest
from depth import SOAK

from kvorum.cluster.config.rollback import (
    ROLLBACK_AFTER_S,
    CorosyncState,
    Trial,
    Verdict,
    decide,
    prepare_rollback,
)
from kvorum.store.corosync import Configuration, ConfiguredNode, judge
from kvorum.store.corosync.configuration import new_cluster

CHANGES = [
    ((1, 1), (2, 1)),
    ((2, 1), (1, 1)),
    ((2, 1), (3, 1)),
    ((1, 1, 1), (2, 1, 1)),
    ((2, 1, 1), (1, 1, 1)),
    ((2, 1, 1), (2, 2, 1)),
    ((1, 1, 1, 1), (2, 1, 1, 1)),
    ((1, 1, 1, 1, 1), (1, 1, 1, 1, 0)),
]
WALKS = 60
"""The number of walks for each change in CI."""
SEEDS = range(20)
MAX_STEPS = 400


def configuration(votes: tuple[int, ...], version: int) -> Configuration:
    nodes = [ConfiguredNode(f"n{i}", i, v, {0: f"10.0.0.{i}"}) for i, v in enumerate(votes, 1)]
    config = new_cluster("home", nodes[0])
    for node in nodes[1:]:
        config = config.with_node(node)
    return config.with_version(version)


@dataclass
class Node:
    """A simulated node. Only ``store``, ``file`` and ``trial`` survive a power cut."""

    number: int
    store: Configuration
    file: Configuration
    trial: Trial | None = None
    running: Configuration | None = None
    since: float = 0.0
    up: bool = True


@dataclass
class World:
    nodes: dict[int, Node]
    sides: list[frozenset[int]]
    rng: random.Random
    now: float = 0.0
    log: list[str] = field(default_factory=list)

    # Corosync

    def members(self, side: frozenset[int]) -> list[Node]:
        return [self.nodes[n] for n in sorted(side) if self.nodes[n].up and self.nodes[n].running]

    def side_of(self, node: Node) -> frozenset[int]:
        return next(side for side in self.sides if node.number in side)

    def quorate(self, side: frozenset[int]) -> bool:
        """Returns whether a side of the partition has quorum.

        Each member casts the votes that its own configuration gives it. Together they need more than half of
        the highest total that any member expects.
        """
        members = self.members(side)
        expected = max((m.running.total_votes for m in members if m.running), default=1)
        votes = sum(
            node.votes for m in members if m.running for node in m.running.nodes if node.nodeid == m.number
        )
        return 2 * votes > expected

    def form_memberships(self) -> None:
        """Form a membership on each side of the partition.

        Nodes that run an older configuration are expelled. If the side has quorum, its stores are synced.
        """
        for side in self.sides:
            members = self.members(side)
            newest = max((m.running.config_version for m in members if m.running), default=0)
            for member in members:
                if member.running and member.running.config_version < newest:
                    member.running = None
            if self.quorate(side):
                newest_store = max((m.store for m in self.members(side)), key=lambda c: c.config_version)
                for member in self.members(side):
                    member.store = newest_store

    # Faults

    def cut_power(self, numbers: tuple[int, ...]) -> None:
        for number in numbers:
            self.nodes[number].up, self.nodes[number].running = False, None
        self.form_memberships()

    def split(self, numbers: tuple[int, ...]) -> None:
        side = frozenset(numbers)
        self.sides = [side, frozenset(self.nodes) - side]
        self.form_memberships()

    def heal(self) -> None:
        self.sides = [frozenset(self.nodes)]
        for node in self.nodes.values():
            if not node.up:
                node.up, node.running, node.since = True, node.file, self.now
        self.form_memberships()

    # The steps of each node's pvedaemon

    def step(self) -> bool:
        """Lets a random node take one step. Returns whether any node had a step to take."""
        ready = [node for node in self.nodes.values() if node.up]
        self.rng.shuffle(ready)
        return any(self._step(node) for node in ready)

    def _step(self, node: Node) -> bool:
        side = self.side_of(node)
        if node.running is None:
            return self._catch_up(node, side)
        if node.trial is not None and node.trial.taken_back and self.quorate(side):
            if node.store.config_version < node.file.config_version:
                for member in self.members(side):
                    member.store = node.file
            node.trial = None
            return True
        if node.store.config_version > node.file.config_version:
            trial = Trial(node.store.config_version, node.file.text)
            if node.trial != trial:
                node.trial, node.since = trial, self.now  # the trial is on disk before the file
            else:
                assert not judge(node.file, node.store.text).errors
                node.file = node.store
            return True
        if node.file.config_version > node.running.config_version and self._all_have_file(node, side):
            node.running = node.file  # the reload reaches one node after another
            return True
        return self._decide_trial(node, side)

    def _all_have_file(self, node: Node, side: frozenset[int]) -> bool:
        members = self.members(side)
        return (
            all(m.file.config_version >= node.file.config_version for m in members)
            or self.now - node.since > 5
        )

    def _catch_up(self, node: Node, side: frozenset[int]) -> bool:
        configs = [m.running for m in self.members(side) if m.running]
        newest = max(configs, key=lambda c: c.config_version, default=None)
        if newest is None or newest.config_version < node.file.config_version:
            return False
        node.file = node.running = newest
        node.trial, node.since = None, self.now
        self.form_memberships()
        return True

    def _decide_trial(self, node: Node, side: frozenset[int]) -> bool:
        if node.trial is None or node.running is None:
            return False
        present = frozenset(m.number for m in self.members(side))
        state = CorosyncState(node.running.config_version, self.quorate(side), present)
        match decide(node.trial, state, self.now - node.since):
            case Verdict.KEEP:
                node.trial = None
                return True
            case Verdict.ROLL_BACK:
                text, node.trial = prepare_rollback(node.trial)
                node.file = node.running = Configuration.read(text)
                return True
            case Verdict.WAIT:
                return False

    def run(self, seconds: float) -> None:
        """Lets time pass. The clock advances by a second whenever no node has a step to take."""
        until = self.now + seconds
        for _ in range(MAX_STEPS):
            if self.step():
                self.check_one_quorum()
            elif self.now >= until:
                return
            else:
                self.now += 1.0
        raise AssertionError(f"the nodes never stop taking steps: {self}")

    # Invariants

    def check_one_quorum(self) -> None:
        quorate = [side for side in self.sides if self.quorate(side)]
        assert len(quorate) <= 1, f"two sides have quorum: {quorate} {self}"

    def votes(self) -> set[tuple[int, ...]]:
        return {tuple(v.votes for v in n.running.nodes) for n in self.nodes.values() if n.running}


def world(old: Configuration, seed: int) -> World:
    nodes = {node.nodeid: Node(node.nodeid, old, old, running=old) for node in old.nodes}
    return World(nodes, [frozenset(nodes)], random.Random(seed))


def faults(count: int) -> Iterator[tuple[str, tuple[int, ...]]]:
    for size in range(1, count):
        for numbers in combinations(range(1, count + 1), size):
            yield "power", numbers
            if 1 in numbers:
                yield "split", numbers


def write(w: World, new: Configuration, reached: int) -> None:
    """Write ``new`` to the stores of the first ``reached`` nodes.

    A real write is acknowledged only once all members have it.
    """
    for node in list(w.nodes.values())[:reached]:
        node.store = new


def walks(count: int, seed: int) -> list[tuple[int, str, tuple[int, ...], int, int]]:
    """Returns all walks for ``count`` nodes with KVORUM_SOAK, and otherwise a sample.

    A walk is a tuple with five items: a seed, the kind of fault, the nodes that it hits, the number of nodes
    that have received the write, and the number of steps before the fault.
    """
    all_walks = [
        (order, kind, numbers, reached, steps)
        for order in SEEDS
        for kind, numbers in faults(count)
        for reached in range(1, count + 1)
        for steps in (range(6 * count) if reached == count else (0,))
    ]
    return all_walks if SOAK else random.Random(seed).sample(all_walks, WALKS)


@pytest.mark.parametrize(("before", "after"), CHANGES)
def test_a_change_of_votes_is_atomic_when_cut_at_any_step(
    before: tuple[int, ...], after: tuple[int, ...]
) -> None:
    seed = int(os.environ.get("KVORUM_VOTES_SEED") or (random.randrange(1 << 30) if SOAK else 1))
    print(f"KVORUM_VOTES_SEED={seed}")
    old, new = configuration(before, 5), configuration(after, 6)
    assert not judge(old, new.text, {node.nodeid for node in old.nodes}).errors
    for walk in walks(len(before), seed):
        order, kind, numbers, reached, steps = walk
        w = world(old, order)
        write(w, new, reached)
        for _ in range(steps):
            w.step()
            w.check_one_quorum()
        (w.cut_power if kind == "power" else w.split)(numbers)
        w.check_one_quorum()
        w.run(ROLLBACK_AFTER_S + 10)
        w.heal()
        w.check_one_quorum()
        w.run(ROLLBACK_AFTER_S + 10)
        assert len(w.votes()) == 1 and w.votes() <= {before, after}, (walk, w)
        assert all(n.running and n.running.text == n.file.text for n in w.nodes.values()), (walk, w)
        assert {n.store.text for n in w.nodes.values()} == {w.nodes[1].file.text}, (walk, w)
        assert w.quorate(w.sides[0]), (walk, w)
        check_retry(w, after)


def check_retry(w: World, after: tuple[int, ...]) -> None:
    """Checks that a second attempt succeeds, whatever the outcome of the first."""
    now = w.nodes[1].file
    new = configuration(after, now.config_version + 1)
    write(w, new, len(w.nodes))
    w.run(ROLLBACK_AFTER_S + 10)
    assert w.votes() == {after} and w.quorate(w.sides[0])


def test_adding_two_votes_at_once_would_give_two_sides_quorum() -> None:
    """Show why ``judge`` must refuse this change. A partition halfway through gives both sides quorum."""
    old, new = configuration((1, 1, 1), 5), configuration((1, 1, 3), 6)
    assert any("too large" in error for error in judge(old, new.text, {1, 2, 3}).errors)
    w = world(old, 1)
    w.nodes[3].file = w.nodes[3].running = w.nodes[3].store = new
    w.split((1, 2))
    with pytest.raises(AssertionError, match="two sides have quorum"):
        w.check_one_quorum()
