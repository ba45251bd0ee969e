"""Models the clients of the store's simulation, and checks the store's guarantees against their answers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import store_linearizable as checker
from store_corosync import T_SECONDS
from store_nodes import LEASE_SECONDS, SHARED, Node, text_of

from kvorum.store import Expect, Write
from kvorum.store.protocol import Answer, Cancel, Claim, Outcome, Record, Request, RequestOverdue
from kvorum.store.protocol.view_change import Phase
from kvorum.store.tree import Tree

if TYPE_CHECKING:
    from store_world import World


OVERDUE_SECONDS = 0.05
STABLE_SECONDS = 10.0
LEASES = ("a",)
CLAIMS_FROM = 1_000_000
"""Requests for leases are numbered from this value, to tell them apart from other requests."""


@dataclass
class Right:
    """A lease as its owner sees it. ``until`` is in simulated time, not by the owner's clock."""

    name: str
    owner: str
    until: float


@dataclass
class Asked:
    node: int
    kind: str
    path: str
    value: bytes
    expected: str | None
    expected_version: int
    asked_at: float
    answered_at: float | None = None
    outcome: Outcome | None = None
    seen: str | None = None
    never_was: bool = False
    """Whether a swap was refused although the file had the expected content.

    This happens if the write that the swap expected was rolled back and then applied again, in another
    version. The linearizability checker can't tell the two writes apart, so the swap is left out of its
    history.
    """


class Clients:
    """Sends random requests and claims for leases. Records and checks each answer."""

    def __init__(self, world: World) -> None:
        self.world, self.nodes, self.random = world, world.nodes, world.random
        self.asked: dict[int, Asked] = {}
        self.claims: dict[int, tuple[Node, Right]] = {}
        self.rights: list[Right] = []

    def request(self, node: Node, kind: str | None = None) -> int:
        assert node.replica is not None
        number = len(self.asked) + 1
        kind = kind or self.random.choice(("own", "own", "own", "write", "write", "read", "swap"))
        path = f"own/{number}" if kind == "own" else self.random.choice(SHARED)
        value = f"{number}".encode() * self.random.choice((1, 1, 1, 100))
        file = node.replica.tree.read(path) if kind == "swap" else None
        version = file.version if file else 0
        self.asked[number] = Asked(node.id, kind, path, value, text_of(file), version, self.world.now)
        writes = (Write(path, value),) if kind != "read" else ()
        expect = ()
        if kind == "swap":
            expect = (Expect.of(file) if file else Expect(path, None),)
        life = node.life
        self.world.drivers.feed(node, Request(number, writes, expect, "test", self.world.now))

        def cancel() -> None:
            if node.life == life and node.replica is not None:
                self.world.drivers.feed(node, Cancel(number))

        self.world.later(self.random.uniform(3, 20), cancel)
        self.world.later(OVERDUE_SECONDS, lambda: self.watch_oldest(node, life, number, OVERDUE_SECONDS))
        return number

    def watch_oldest(self, node: Node, life: int, number: int, seconds: float) -> None:
        """Reports a waiting request as overdue, at doubling intervals, as the driver does."""
        if node.life == life and node.replica is not None and self.asked[number].outcome is None:
            if not node.frozen:
                self.world.drivers.feed(node, RequestOverdue())
            self.world.later(2 * seconds, lambda: self.watch_oldest(node, life, number, 2 * seconds))

    def answered(self, node: Node, answer: Answer) -> None:
        if answer.id >= CLAIMS_FROM:
            self.claim_answered(answer)
            return
        asked = self.asked[answer.id]
        assert asked.outcome is None, "answered twice"
        asked.outcome, asked.answered_at = answer.outcome, self.world.now
        self.world.counts[answer.outcome.value] += 1
        if answer.outcome is Outcome.CONFLICT:
            assert node.replica is not None
            there = node.replica.tree.read(asked.path)
            alike = there is not None and text_of(there) == asked.expected
            asked.never_was = alike and there.version != asked.expected_version
        if answer.outcome is not Outcome.DONE:
            return
        if asked.kind == "read":
            asked.seen = node.shared[answer.version][asked.path]
        if asked.path.startswith("own"):
            holding = sum(
                node.votes
                for node in self.nodes.values()
                if (file := node.disk.stored.tree.read(asked.path)) and file.data == asked.value
            )
            assert 2 * (holding + self.world.device) > self.world.total, (
                f"{asked.path} was acknowledged with {holding} of {self.world.total} votes"
            )

    def claim(self, node: Node) -> None:
        """Acquire, renew or release a lease. The holder may keep the lease after its store has crashed."""
        number = CLAIMS_FROM + len(self.claims)
        name, owner = self.random.choice(LEASES), f"n{node.id}"
        mine = [right for right in self.rights if (right.name, right.owner) == (name, owner)]
        ending = bool(mine) and self.random.random() < 0.2
        seconds = 0.0 if ending else self.random.choice(LEASE_SECONDS)
        for right in mine if ending else ():
            right.until = min(right.until, self.world.now)
        self.claims[number] = node, Right(name, owner, self.world.now + seconds / node.rate)
        self.world.drivers.feed(node, Claim(number, name, owner, seconds))

    def claim_answered(self, answer: Answer) -> None:
        _, right = self.claims[answer.id]
        self.world.counts[f"lease {answer.outcome.value}"] += 1
        if answer.outcome is Outcome.DONE:
            for other in self.rights:
                both = other.name == right.name and other.owner != right.owner
                assert not (both and min(other.until, right.until) > self.world.now), (
                    f"{other.owner} and {right.owner} both hold {right.name} at {self.world.now}: "
                    f"{other}, {right}"
                )
            self.rights.append(right)


class Checks:
    """Checks that the cluster recovers, and that it neither loses nor repeats a write."""

    def __init__(self, world: World) -> None:
        self.world, self.nodes = world, world.nodes

    def check_once(self, node: Node, record: Record) -> None:
        if record.origins is not None and record.changes:
            node.carried_out.clear()  # the node has adopted another history
        for change in record.changes if record.origin is not None else ():
            if change.file is not None:
                key = (change.path, change.file.data)
                assert key not in node.carried_out, f"{change.path} was written twice by one request"
                node.carried_out.add(key)

    def check_stable_partition(self) -> None:
        """Keep the current partition for 10 s, then check that the side with most of the votes can write.

        A side needs more than half of all votes for this.
        """
        self.world.faults.mend()
        self.world.calm(STABLE_SECONDS + T_SECONDS)
        for side in self.world.corosync.sides:
            there = [self.nodes[n] for n in side if self.nodes[n].replica is not None]
            if 2 * sum(node.votes for node in there) > self.world.total:
                self.world.counts["stable sides"] += 1
                self.check_writes_succeed(there)

    def check_writes_succeed(self, nodes: list[Node]) -> None:
        late = [self.world.clients.request(node, "own") for node in nodes]
        self.world.calm(1.0)
        for number, node in zip(late, nodes, strict=True):
            assert node.replica is not None
            assert self.world.clients.asked[number].outcome is Outcome.DONE, (
                f"n{node.id} does not write after {STABLE_SECONDS:g} s of rest: {node.replica.status}, "
                f"{node.replica.phase}"
            )

    def heal_and_check(self) -> None:
        self.world.faults.mend()
        for node in self.nodes.values():
            if node.replica is None:
                self.world.drivers.start(node)
        everyone = frozenset(self.nodes)
        self.world.corosync.reform([everyone])
        self.world.qdevice.give_vote(everyone if self.world.device else frozenset())
        self.world.calm(STABLE_SECONDS)
        self.check_writes_succeed(list(self.nodes.values()))
        self.world.calm(21)  # all callers have timed out by then
        replicas = [node.replica for node in self.nodes.values() if node.replica]
        assert all(replica.phase is Phase.ACTIVE for replica in replicas)
        assert len({(r.version, r.view.number, r.root) for r in replicas}) == 1, "healed replicas differ"
        assert all(asked.outcome is not None for asked in self.world.clients.asked.values()), (
            "a request got no answer"
        )
        for node in self.nodes.values():
            assert {f.path: f for f in node.disk.stored.tree.files()} == {
                f.path: f for f in replicas[0].tree.files()
            }, "a disk differs from memory"
        self.check_history(replicas[0].tree)

    def check_history(self, tree: Tree) -> None:
        for asked in self.world.clients.asked.values():
            file = tree.read(asked.path)
            if asked.kind != "own":
                continue
            if asked.outcome is Outcome.DONE:
                assert file is not None, f"{asked.path} was acknowledged and is lost"
            elif asked.outcome in (Outcome.NO_QUORUM, Outcome.CONFLICT):
                assert file is None, f"{asked.path} was refused and happened all the same"
        for path in SHARED:
            history = [
                op for a in self.world.clients.asked.values() if a.path == path and (op := to_operation(a))
            ]
            try:
                assert checker.linearizable(history, text_of(tree.read(path))), f"{path} is not linearizable"
                self.world.counts["histories decided"] += 1
            except checker.Undecided:
                self.world.counts["histories too long"] += 1


def to_operation(asked: Asked) -> object | None:
    """Convert a request for the linearizability checker.

    Returns ``None`` if the request had no effect and observed nothing.
    """
    kind = "swap" if asked.kind == "swap" else "read" if asked.kind == "read" else "write"
    value = asked.seen if kind == "read" else asked.value.decode()
    end = asked.answered_at
    match asked.outcome:
        case Outcome.NO_QUORUM:
            return None
        case Outcome.CONFLICT:
            if asked.never_was:
                return None
            kind = "failed swap"
        case Outcome.UNKNOWN:
            if kind == "read":
                return None
            end = None
    return checker.Operation(kind, asked.asked_at, end, value, asked.expected)
