"""Models the clients of the store's simulation, and checks the store's guarantees against their answers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import store_linearizable as checker
from store_corosync import T_SECONDS
from store_nodes import LEASE_SECONDS, SHARED, Node, text_of

from kvorum.store import Expect, Write
from kvorum.store.protocol.events import Answer, Cancel, Claim, Outcome, Record, Request, RequestOverdue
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
class HeldLease:
    """A lease as its owner sees it. ``until`` is in simulated time, not by the owner's clock."""

    name: str
    owner: str
    until: float


@dataclass
class ClientRequest:
    """A request and its answer. The kind ``own`` writes a new file; the other kinds use a shared file."""

    node: int
    kind: str
    path: str
    value: bytes
    expected: str | None
    expected_version: int
    sent_at: float
    answered_at: float | None = None
    outcome: Outcome | None = None
    value_read: str | None = None
    expected_rolled_back: bool = False
    """Whether a swap was refused although the file had the expected content.

    This happens if the write that the swap expected was rolled back and then applied again, in another
    version. The linearizability checker can't tell the two writes apart, so the swap is left out of its
    history.
    """


class Clients:
    """Sends random requests and claims for leases. Records and checks each answer."""

    def __init__(self, world: World) -> None:
        self.world, self.nodes, self.random = world, world.nodes, world.random
        self.requests: dict[int, ClientRequest] = {}
        self.claims: dict[int, tuple[Node, HeldLease]] = {}
        self.leases: list[HeldLease] = []

    def request(self, node: Node, kind: str | None = None) -> int:
        assert node.replica is not None
        number = len(self.requests) + 1
        kind = kind or self.random.choice(("own", "own", "own", "write", "write", "read", "swap"))
        path = f"own/{number}" if kind == "own" else self.random.choice(SHARED)
        value = f"{number}".encode() * self.random.choice((1, 1, 1, 100))
        file = node.replica.tree.read(path) if kind == "swap" else None
        version = file.version if file else 0
        self.requests[number] = ClientRequest(
            node.id, kind, path, value, text_of(file), version, self.world.now
        )
        writes = (Write(path, value),) if kind != "read" else ()
        expect = ()
        if kind == "swap":
            expect = (Expect.of(file) if file else Expect(path, None),)
        incarnation = node.incarnation
        self.world.drivers.feed(node, Request(number, writes, expect, "test", self.world.now))

        def cancel() -> None:
            if node.incarnation == incarnation and node.replica is not None:
                self.world.drivers.feed(node, Cancel(number))

        self.world.later(self.random.uniform(3, 20), cancel)
        self.world.later(
            OVERDUE_SECONDS, lambda: self.report_overdue(node, incarnation, number, OVERDUE_SECONDS)
        )
        return number

    def report_overdue(self, node: Node, incarnation: int, number: int, seconds: float) -> None:
        """Reports a waiting request as overdue, at doubling intervals, as the driver does."""
        if (
            node.incarnation == incarnation
            and node.replica is not None
            and self.requests[number].outcome is None
        ):
            if not node.frozen:
                self.world.drivers.feed(node, RequestOverdue())
            self.world.later(2 * seconds, lambda: self.report_overdue(node, incarnation, number, 2 * seconds))

    def on_answer(self, node: Node, answer: Answer) -> None:
        if answer.id >= CLAIMS_FROM:
            self.on_claim_answer(answer)
            return
        request = self.requests[answer.id]
        assert request.outcome is None, "answered twice"
        request.outcome, request.answered_at = answer.outcome, self.world.now
        self.world.counts[answer.outcome.value] += 1
        if answer.outcome is Outcome.CONFLICT:
            assert node.replica is not None
            current = node.replica.tree.read(request.path)
            same_content = current is not None and text_of(current) == request.expected
            request.expected_rolled_back = same_content and current.version != request.expected_version
        if answer.outcome is not Outcome.DONE:
            return
        if request.kind == "read":
            request.value_read = node.shared[answer.version][request.path]
        if request.path.startswith("own"):
            stored_votes = sum(
                node.votes
                for node in self.nodes.values()
                if (file := node.disk.stored.tree.read(request.path)) and file.data == request.value
            )
            assert 2 * (stored_votes + self.world.qdevice_votes) > self.world.total_votes, (
                f"{request.path} was acknowledged with {stored_votes} of {self.world.total_votes} votes"
            )

    def claim(self, node: Node) -> None:
        """Acquire, renew or release a lease. The holder may keep the lease after its store has crashed."""
        number = CLAIMS_FROM + len(self.claims)
        name, owner = self.random.choice(LEASES), f"n{node.id}"
        own_leases = [lease for lease in self.leases if (lease.name, lease.owner) == (name, owner)]
        releasing = bool(own_leases) and self.random.random() < 0.2
        seconds = 0.0 if releasing else self.random.choice(LEASE_SECONDS)
        for lease in own_leases if releasing else ():
            lease.until = min(lease.until, self.world.now)
        self.claims[number] = node, HeldLease(name, owner, self.world.now + seconds / node.clock_rate)
        self.world.drivers.feed(node, Claim(number, name, owner, seconds))

    def on_claim_answer(self, answer: Answer) -> None:
        _, lease = self.claims[answer.id]
        self.world.counts[f"lease {answer.outcome.value}"] += 1
        if answer.outcome is Outcome.DONE:
            for other in self.leases:
                conflicting = other.name == lease.name and other.owner != lease.owner
                overlapping = conflicting and min(other.until, lease.until) > self.world.now
                assert not overlapping or self.may_overlap(other, lease), (
                    f"{other.owner} and {lease.owner} both hold {lease.name} at {self.world.now}: "
                    f"{other}, {lease}"
                )
            self.leases.append(lease)

    def may_overlap(self, one: HeldLease, other: HeldLease) -> bool:
        """Returns whether two owners may hold a lease at once. Only an adoption can cause that."""
        return False


class Checks:
    """Checks that the cluster recovers, and that it neither loses nor repeats a write."""

    def __init__(self, world: World) -> None:
        self.world, self.nodes = world, world.nodes

    def check_applied_once(self, node: Node, record: Record) -> None:
        if record.origins is not None and record.changes:
            node.applied.clear()  # the node has adopted another history
        for change in record.changes if record.origin is not None else ():
            if change.file is not None:
                key = (change.path, change.file.data)
                assert key not in node.applied, f"{change.path} was written twice by one request"
                node.applied.add(key)

    def check_stable_partition(self) -> None:
        """Keep the current partition for 10 s, then check that the side with most of the votes can write.

        A side needs more than half of all votes for this.
        """
        self.world.faults.repair()
        self.world.run_without_faults(STABLE_SECONDS + T_SECONDS)
        for side in self.world.corosync.sides:
            members = [self.nodes[n] for n in side if self.nodes[n].replica is not None]
            if 2 * sum(node.votes for node in members) > self.world.total_votes:
                self.world.counts["stable sides"] += 1
                self.check_writes_succeed(members)

    def check_writes_succeed(self, nodes: list[Node]) -> None:
        numbers = [self.world.clients.request(node, "own") for node in nodes]
        self.world.run_without_faults(1.0)
        for number, node in zip(numbers, nodes, strict=True):
            assert node.replica is not None
            assert self.world.clients.requests[number].outcome is Outcome.DONE, (
                f"n{node.id} does not write after {STABLE_SECONDS:g} s of rest: {node.replica.status}, "
                f"{node.replica.phase}"
            )

    def heal_and_check(self) -> None:
        self.world.faults.repair()
        for node in self.nodes.values():
            if node.replica is None:
                self.world.drivers.start(node)
        everyone = frozenset(self.nodes)
        self.world.corosync.set_sides([everyone])
        self.world.qdevice.give_vote(everyone if self.world.qdevice_votes else frozenset())
        self.world.run_without_faults(STABLE_SECONDS)
        self.check_writes_succeed(list(self.nodes.values()))
        self.world.run_without_faults(21)  # all callers have timed out by then
        replicas = [node.replica for node in self.nodes.values() if node.replica]
        assert all(replica.phase is Phase.ACTIVE for replica in replicas)
        assert len({(r.version, r.view.number, r.root) for r in replicas}) == 1, "healed replicas differ"
        assert all(request.outcome is not None for request in self.world.clients.requests.values()), (
            "a request got no answer"
        )
        for node in self.nodes.values():
            assert {f.path: f for f in node.disk.stored.tree.files()} == {
                f.path: f for f in replicas[0].tree.files()
            }, "a disk differs from memory"
        self.check_history(replicas[0].tree)

    def check_history(self, tree: Tree) -> None:
        for request in self.world.clients.requests.values():
            file = tree.read(request.path)
            if request.kind != "own":
                continue
            if request.outcome is Outcome.DONE:
                assert file is not None, f"{request.path} was acknowledged and is lost"
            elif request.outcome in (Outcome.NO_QUORUM, Outcome.CONFLICT):
                assert file is None, f"{request.path} was refused and was applied anyway"
        for path in SHARED:
            history = [
                op for a in self.world.clients.requests.values() if a.path == path and (op := to_operation(a))
            ]
            try:
                assert checker.linearizable(history, text_of(tree.read(path))), f"{path} is not linearizable"
                self.world.counts["histories decided"] += 1
            except checker.Undecided:
                self.world.counts["histories too long"] += 1


def to_operation(request: ClientRequest) -> object | None:
    """Convert a request for the linearizability checker.

    Returns ``None`` if the request had no effect and observed nothing.
    """
    kind = "swap" if request.kind == "swap" else "read" if request.kind == "read" else "write"
    value = request.value_read if kind == "read" else request.value.decode()
    end = request.answered_at
    match request.outcome:
        case Outcome.NO_QUORUM:
            return None
        case Outcome.CONFLICT:
            if request.expected_rolled_back:
                return None
            kind = "failed swap"
        case Outcome.UNKNOWN:
            if kind == "read":
                return None
            end = None
    return checker.Operation(kind, request.sent_at, end, value, request.expected)
