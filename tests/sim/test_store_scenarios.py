"""Tests the simulated store in fixed scenarios, such as a slow or a frozen member."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from store_clients import ClientRequest, to_operation
from store_world import World

from kvorum.store import Write
from kvorum.store.protocol.events import Answer, BallotChanged, Clock, Moved, Outcome, Request
from kvorum.store.protocol.replica import Replica


def three_nodes() -> World:
    world = World(1, size=3, qdevice=False)
    world.begin()
    return world


def slow_member() -> tuple[Outcome | None, Outcome | None]:
    """Returns a write's outcome after 4.4 s and after 7 s, while n3's disk hangs for 20 s."""
    world = three_nodes()
    slow = world.nodes[3]
    slow.stuck_until = world.now + 20
    number = world.clients.request(world.nodes[1], "own")
    world.run_without_faults(4.4)
    early = world.clients.requests[number].outcome
    world.run_without_faults(2.6)
    return early, world.clients.requests[number].outcome


def test_a_slow_member_does_not_stop_the_rest_and_comes_back() -> None:
    assert slow_member() == (None, Outcome.DONE)


def test_without_the_clock_a_slow_member_stops_the_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    step = Replica.step
    monkeypatch.setattr(Replica, "step", lambda self, e: [] if isinstance(e, Clock) else step(self, e))
    assert Outcome.DONE not in slow_member()


def test_the_slow_member_reports_why_and_catches_up_with_its_disk() -> None:
    world = three_nodes()
    slow = world.nodes[3]
    slow.stuck_until = world.now + 20
    world.clients.request(world.nodes[1], "own")
    world.run_without_faults(7)
    assert not slow.replica.status.writable
    assert "has not completed a write" in slow.replica.status.reason
    number = world.clients.request(world.nodes[2], "own")
    world.run_without_faults(0.5)
    assert world.clients.requests[number].outcome is Outcome.DONE, "the others still wait for the slow member"
    world.run_without_faults(15)
    assert slow.replica.status.writable
    assert slow.replica.root == world.nodes[1].replica.root


def test_a_member_paused_for_over_two_seconds_leaves_and_is_back_within_one() -> None:
    world = three_nodes()
    frozen = world.nodes[2]
    frozen.frozen = True
    world.run_without_faults(2.5)
    world.faults.thaw(frozen, frozen.incarnation)
    assert world.counts["withdrawn"] == 1 and not frozen.joined
    world.run_without_faults(1.5)
    assert frozen.joined and all(node.replica.status.writable for node in world.nodes.values())
    assert len({node.ring for node in world.nodes.values()}) == 1, "no new ring was needed"


def test_a_member_paused_for_less_than_two_seconds_stays() -> None:
    world = three_nodes()
    world.nodes[2].frozen = True
    world.run_without_faults(1.5)
    world.faults.thaw(world.nodes[2], world.nodes[2].incarnation)
    world.run_without_faults(1)
    assert world.counts["withdrawn"] == 0 and world.nodes[1].replica.status.writable


@pytest.mark.parametrize("moved", [(2,), (1, 2, 3)])
def test_a_member_with_a_new_address_rejoins_and_writes_wait_for_it(moved: tuple[int, ...]) -> None:
    world = three_nodes()
    numbers = [world.clients.request(world.nodes[1], "own"), world.clients.request(world.nodes[2], "own")]
    for node in moved:
        world.drivers.feed(world.nodes[node], Moved("its address is another one"))
    numbers.append(world.clients.request(world.nodes[2], "own"))
    world.run_without_faults(2)
    assert world.counts["withdrawn"] == len(moved)
    assert [world.clients.requests[number].outcome for number in numbers] == [Outcome.DONE] * 3
    assert all(node.replica.status.writable and node.joined for node in world.nodes.values())
    assert len({node.replica.root for node in world.nodes.values()}) == 1


def test_the_checker_ignores_a_swap_that_expected_a_rolled_back_write() -> None:
    """Check that a refused swap is ignored if the file has the expected content in another version.

    This happens when a write is rolled back and applied again, as in the walk with seed 76928.
    """
    world = three_nodes()
    node = world.nodes[1]

    def add_request(number: int, kind: str, expected: str | None, version: int) -> None:
        world.clients.requests[number] = ClientRequest(
            1, kind, "shared/0", b"x", expected, version, world.now
        )

    add_request(1, "write", None, 0)
    world.drivers.feed(node, Request(1, (Write("shared/0", b"x"),), (), "test", world.now))
    world.run_without_faults(1)
    version = node.replica.tree.read("shared/0").version
    for number, expected, expected_version in (
        (2, "x", version - 1),
        (3, "x", version),
        (4, "y", version - 1),
    ):
        add_request(number, "swap", expected, expected_version)
        world.clients.on_answer(node, Answer(number, Outcome.CONFLICT))
    assert to_operation(world.clients.requests[2]) is None
    assert [to_operation(world.clients.requests[number]).kind for number in (3, 4)] == ["failed swap"] * 2


@pytest.mark.parametrize("first_to_reload", [1, 2])
@pytest.mark.parametrize("delay_s", [0, 0.01, 5])
def test_the_wait_for_a_missing_node_ends_when_that_node_is_removed(
    first_to_reload: int, delay_s: float
) -> None:
    """n3 has left a cluster with a QDevice, but the others apply the new corosync.conf late."""
    world = next(w for seed in range(99) if (w := World(seed, size=3, qdevice=True)).total_votes == 4)
    world.begin()
    others = [world.nodes[first_to_reload], world.nodes[3 - first_to_reload]]
    world.qdevice.give_vote(frozenset())  # so the others lose quorum when n3 goes
    world.run_without_faults(20)
    world.faults.crash(world.nodes[3], power=False)
    world.run_without_faults(1)
    world.qdevice.give_vote(frozenset({1, 2}))
    world.run_without_faults(20)
    for node in others:
        assert "waiting for n3" in node.replica.status.reason

    world.total_votes = 3
    for node in others:
        node.ballot = replace(node.ballot, expected=3)
        world.drivers.feed(node, BallotChanged(node.ballot))
        world.run_without_faults(delay_s)
    world.run_without_faults(2)
    assert all(node.replica.status.writable for node in others)
