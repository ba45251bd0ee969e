"""Tests the simulated store in fixed scenarios, such as a slow or a frozen member."""

from __future__ import annotations

import pytest
from store_clients import Asked, to_operation
from store_world import World

from kvorum.store import Write
from kvorum.store.protocol import Answer, Clock, Moved, Outcome, Replica, Request


def three() -> World:
    it = World(1, size=3, qdevice=False)
    it.begin()
    return it


def slow_member() -> tuple[Outcome | None, Outcome | None]:
    """Returns a write's outcome after 4.4 s and after 7 s, while n3's disk hangs for 20 s."""
    it = three()
    slow = it.nodes[3]
    slow.stuck_until = it.now + 20
    number = it.clients.request(it.nodes[1], "own")
    it.calm(4.4)
    early = it.clients.asked[number].outcome
    it.calm(2.6)
    return early, it.clients.asked[number].outcome


def test_a_slow_member_does_not_stop_the_rest_and_comes_back() -> None:
    assert slow_member() == (None, Outcome.DONE)


def test_without_the_clock_a_slow_member_stops_the_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    step = Replica.step
    monkeypatch.setattr(Replica, "step", lambda self, e: [] if isinstance(e, Clock) else step(self, e))
    assert Outcome.DONE not in slow_member()


def test_the_slow_member_reports_why_and_catches_up_with_its_disk() -> None:
    it = three()
    slow = it.nodes[3]
    slow.stuck_until = it.now + 20
    it.clients.request(it.nodes[1], "own")
    it.calm(7)
    assert not slow.replica.status.writable
    assert "has not completed a write" in slow.replica.status.reason
    number = it.clients.request(it.nodes[2], "own")
    it.calm(0.5)
    assert it.clients.asked[number].outcome is Outcome.DONE, "the others wait for the slow one still"
    it.calm(15)
    assert slow.replica.status.writable
    assert slow.replica.root == it.nodes[1].replica.root


def test_a_member_paused_for_over_two_seconds_leaves_and_is_back_within_one() -> None:
    it = three()
    frozen = it.nodes[2]
    frozen.frozen = True
    it.calm(2.5)
    it.faults.thaw(frozen, frozen.life)
    assert it.counts["withdrawn"] == 1 and not frozen.joined
    it.calm(1.5)
    assert frozen.joined and all(node.replica.status.writable for node in it.nodes.values())
    assert len({node.ring for node in it.nodes.values()}) == 1, "no new ring was needed"


def test_a_member_paused_for_less_than_two_seconds_stays() -> None:
    it = three()
    it.nodes[2].frozen = True
    it.calm(1.5)
    it.faults.thaw(it.nodes[2], it.nodes[2].life)
    it.calm(1)
    assert it.counts["withdrawn"] == 0 and it.nodes[1].replica.status.writable


@pytest.mark.parametrize("moved", [(2,), (1, 2, 3)])
def test_a_member_with_a_new_address_rejoins_and_writes_wait_for_it(moved: tuple[int, ...]) -> None:
    it = three()
    numbers = [it.clients.request(it.nodes[1], "own"), it.clients.request(it.nodes[2], "own")]
    for node in moved:
        it.drivers.feed(it.nodes[node], Moved("its address is another one"))
    numbers.append(it.clients.request(it.nodes[2], "own"))
    it.calm(2)
    assert it.counts["withdrawn"] == len(moved)
    assert [it.clients.asked[number].outcome for number in numbers] == [Outcome.DONE] * 3
    assert all(node.replica.status.writable and node.joined for node in it.nodes.values())
    assert len({node.replica.root for node in it.nodes.values()}) == 1


def test_the_checker_ignores_a_swap_that_expected_a_rolled_back_write() -> None:
    """Check that a refused swap is ignored if the file has the expected content in another version.

    This happens when a write is rolled back and applied again, as in the walk with seed 76928.
    """
    it = three()
    node = it.nodes[1]

    def asked(number: int, kind: str, expected: str | None, version: int) -> None:
        it.clients.asked[number] = Asked(1, kind, "shared/0", b"x", expected, version, it.now)

    asked(1, "write", None, 0)
    it.drivers.feed(node, Request(1, (Write("shared/0", b"x"),), (), "test", it.now))
    it.calm(1)
    version = node.replica.tree.read("shared/0").version
    for number, expected, its_version in ((2, "x", version - 1), (3, "x", version), (4, "y", version - 1)):
        asked(number, "swap", expected, its_version)
        it.clients.answered(node, Answer(number, Outcome.CONFLICT))
    assert to_operation(it.clients.asked[2]) is None
    assert [to_operation(it.clients.asked[number]).kind for number in (3, 4)] == ["failed swap"] * 2
