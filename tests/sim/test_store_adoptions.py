"""Tests that ``pvecm adopt`` holds when the missing nodes return, and that they set their files aside."""

from __future__ import annotations

import itertools
from collections import Counter

import pytest
import store_adoptions
from depth import SOAK
from store_adoptions import Adoptions

from kvorum.store.protocol import epochs
from kvorum.store.protocol.events import Adopt, Outcome
from kvorum.store.protocol.outbox import Outbox

SEEDS = 10_000 if SOAK else 90


def cluster(size: int) -> Adoptions:
    """Returns a running cluster in which each node and the QDevice have one vote."""
    world = next(w for seed in itertools.count() if (w := Adoptions(seed, size)).total_votes == size + 1)
    world.loss_chance = 0.0
    world.begin()
    return world


def write(world: Adoptions, node: int) -> str:
    """Writes a new file on a node, and returns its path."""
    request = world.clients.requests[world.clients.request(world.nodes[node], "own")]
    world.run_without_faults(0.5)
    assert request.outcome is Outcome.DONE, world.nodes[node].replica.status
    return request.path


def continue_alone(world: Adoptions, *ids: int) -> None:
    """Cuts the power of the other nodes, while these keep their quorum."""
    world.qdevice.reassign_vote = lambda: None
    world.qdevice.give_vote(frozenset(ids))
    world.run_without_faults(5)
    world.run_only(*ids)
    assert not world.waiting()


def adopt(world: Adoptions, *ids: int) -> str:
    """Runs only these nodes, adopts on the first of them, and returns the path of a file written then."""
    world.run_only(*ids)
    assert world.nodes[ids[0]] in world.waiting()
    world.adopt(world.nodes[ids[0]])
    world.run_without_faults(1)
    return write(world, ids[0])


def files(world: Adoptions, node: int) -> set[str]:
    return {file.path for file in world.nodes[node].replica.tree.files()}


def kept(world: Adoptions) -> dict[int, set[str]]:
    return {node.id: node.disk.set_aside for node in world.nodes.values() if node.disk.set_aside}


@pytest.mark.parametrize(("adopter", "missing"), [(1, 2), (2, 1)])
@pytest.mark.parametrize("restarts", [0, 1, 8])
def test_an_adoption_outranks_more_restarts_and_more_writes(
    adopter: int, missing: int, restarts: int
) -> None:
    world = cluster(2)
    common = write(world, 1)
    continue_alone(world, missing)
    for _ in range(restarts):
        world.faults.crash(world.nodes[missing], power=False)
        world.run_only(missing)
    lost = {write(world, missing) for _ in range(5)}
    highest = world.nodes[missing].replica.version
    new = adopt(world, adopter)
    assert world.nodes[adopter].replica.tree.read(new).version > highest, "a version was used twice"
    world.run_only(1, 2)
    assert files(world, 1) == files(world, 2) == {common, new}
    assert kept(world) == {missing: lost}


@pytest.mark.parametrize("without_quorum", [True, False])
def test_an_adoption_waits_for_quorum_only_on_request(without_quorum: bool) -> None:
    world = cluster(2)
    continue_alone(world, 2)
    lost, node = write(world, 2), world.nodes[1]
    world.run_only(1)
    world.qdevice.set_vote(node, 0)
    world.run_without_faults(1)
    world.drivers.feed(node, Adopt(without_quorum))
    world.run_without_faults(1)
    assert not node.replica.status.writable
    world.qdevice.set_vote(node, 1)
    world.run_without_faults(5)
    assert node.replica.status.writable is without_quorum
    world.run_only(1, 2)
    assert kept(world) == ({2: {lost}} if without_quorum else {})


def test_an_adoption_holds_although_the_missing_node_writes_again_before_they_meet() -> None:
    world = cluster(2)
    continue_alone(world, 2)
    new = adopt(world, 1)
    world.run_only(2)
    lost = write(world, 2)
    world.run_only(1, 2)
    assert files(world, 2) == {new} and kept(world) == {2: {lost}}


@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_if_both_sides_have_adopted_the_later_adoption_wins(first: int, second: int) -> None:
    world = cluster(2)
    world.run_only()
    lost = {adopt(world, first)}
    for _ in range(3):
        world.faults.crash(world.nodes[first], power=False)
        world.run_only(first)
        lost.add(write(world, first))
    new = adopt(world, second)
    world.run_only(1, 2)
    assert files(world, first) == {new} and kept(world) == {first: lost}


@pytest.mark.parametrize("date", [0.0, 1e12], ids=["1970", "far future"])
def test_a_second_adoption_outranks_the_first_whatever_the_clock_says(date: float) -> None:
    first = epochs.first_view_number(7, 1e12, 2)
    second = epochs.first_view_number(first + 1000, date, 1)
    assert 0 < epochs.epoch_of(first + 1000) < epochs.epoch_of(second)
    assert second < 2**63 and epochs.first_version(first) < epochs.first_version(second) < 2**53


def test_a_node_that_has_returned_once_is_outranked_again() -> None:
    world = cluster(2)
    new, lost = set(), set()
    for _ in range(2):
        continue_alone(world, 2)
        lost.add(write(world, 2))
        new.add(adopt(world, 1))
        world.run_only(1, 2)
    assert files(world, 2) == new and kept(world) == {2: lost}


@pytest.mark.parametrize(
    "returns",
    [[(1, 2, 3, 4)], [(1, 2, 3), (1, 2, 3, 4)], [(2, 3, 4)], [(1, 3), (3, 4)], [(3, 4), (2, 4), (2, 3, 4)]],
    ids=["together", "one by one", "without the adopter", "by word of mouth", "first by themselves"],
)
def test_several_missing_nodes_return(returns: list[tuple[int, ...]]) -> None:
    world = cluster(4)
    continue_alone(world, 3, 4)
    lost = write(world, 3)
    new = adopt(world, 1, 2)
    for ids in returns:
        world.run_only(*ids)
    assert files(world, 3) == files(world, 4) == {new}
    assert kept(world) == {3: {lost}, 4: {lost}}
    world.checks.heal_and_check()


@pytest.mark.parametrize("crashed", [(1,), (2,), (1, 2)])
def test_a_crash_at_each_step_of_an_adoption_leaves_it_undone_or_whole(crashed: tuple[int, ...]) -> None:
    for steps in itertools.count():
        world = cluster(4)
        continue_alone(world, 3, 4)
        write(world, 3)
        world.run_only(1, 2)
        world.adopt(world.nodes[1])
        drivers = world.drivers
        actions = itertools.product((world.corosync.order, drivers.deliver, drivers.sync), (1, 2))
        for action, node in itertools.islice(itertools.cycle(actions), steps):
            action(world.nodes[node])
        finished = all(node.replica.status.writable and not node.unsynced for node in world.alive())
        for node in crashed:
            world.faults.crash(world.nodes[node], power=True)
        for ids in ((2, 3), (3, 4), (1, 2))[steps % 3 :]:
            world.run_only(*ids)
            if world.nodes[ids[0]].replica.status.writable:
                write(world, ids[0])
        world.run_only(1, 2, 3, 4)
        world.checks.check_history(world.nodes[1].replica.tree)
        if finished:
            return


def test_an_adoption_that_nobody_waits_for_is_not_saved_for_later() -> None:
    world = cluster(2)
    world.adopt(world.nodes[1])
    world.run_without_faults(1)
    world.qdevice.reassign_vote = lambda: None
    world.qdevice.give_vote(frozenset())
    world.run_without_faults(2)
    world.run_only(1)
    assert world.waiting() == [world.nodes[1]]


def test_random_adoptions_lose_no_write_that_is_not_set_aside() -> None:
    counts: Counter[str] = Counter()
    for seed in range(SEEDS):
        try:
            counts += store_adoptions.run(seed).counts
        except Exception:
            print(f"seed {seed}")
            raise
    assert counts["adoptions"] > SEEDS / 2 and counts["writes set aside"], counts


def begin_no_epoch(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(epochs, "first_view_number", lambda newest, date, nodeid: newest + 1)


def set_nothing_aside(patch: pytest.MonkeyPatch) -> None:
    persist = Outbox.persist
    patch.setattr(Outbox, "persist", lambda *args, **named: persist(*args, **named | {"set_aside": False}))


@pytest.mark.parametrize("mutate", [begin_no_epoch, set_nothing_aside])
def test_the_walks_catch(mutate, monkeypatch: pytest.MonkeyPatch) -> None:
    mutate(monkeypatch)
    with pytest.raises(AssertionError, match=r"lost without an adoption|nobody set it aside"):
        for seed in range(SEEDS):
            store_adoptions.run(seed)
