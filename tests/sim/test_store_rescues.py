"""Tests that a rescue holds in every shape of cluster, and that ``pvecm expected`` loses nothing silently."""

from __future__ import annotations

import itertools
from collections import Counter

import pytest
import store_rescues
from depth import SOAK
from msgspec.structs import replace
from store_rescues import Rescues
from test_store_adoptions import begin_no_epoch, files, kept, set_nothing_aside, write

from kvorum.store.protocol import views

SEEDS = 6_000 if SOAK else 60


def cluster(*votes: int, qdevice: bool = False) -> Rescues:
    world = Rescues(1, votes, qdevice=qdevice)
    world.loss_chance = 0.0
    world.begin()
    return world


def reboot_alone(world: Rescues, node: int) -> None:
    world.run_only()
    world.run_only(node)


def rescued(world: Rescues, node: int) -> str:
    """Rescues a node that is read-only, and returns the path of a file written then."""
    assert not world.nodes[node].replica.status.writable
    world.rescue(node)
    world.run_without_faults(1)
    return write(world, node)


def forced(world: Rescues, node: int) -> str:
    """Boots a node alone, lowers its expected votes, and returns the path of a file written then."""
    reboot_alone(world, node)
    world.expect_present_votes(node)
    world.run_without_faults(1)
    assert world.nodes[node].replica.status.forced
    return write(world, node)


@pytest.mark.parametrize("has_network", [True, False])
@pytest.mark.parametrize("reboots", [0, 2, 8])
def test_a_rescue_holds_against_the_node_with_two_votes(reboots: int, has_network: bool) -> None:
    world = cluster(2, 1)
    common = write(world, 2)
    world.run_only(1)
    for _ in range(reboots):
        reboot_alone(world, 1)
    lost = {write(world, 1)}
    world.run_only(2)
    new = {rescued(world, 2)}
    if not has_network:
        world.boot_apart(1)
        lost.add(write(world, 1))
        new.add(write(world, 2))
    world.run_only(1, 2)
    assert files(world, 1) == files(world, 2) == {common, *new}
    assert kept(world) == {1: lost}


def test_a_rescue_holds_if_the_network_fails_at_any_step_of_the_return() -> None:
    for steps in itertools.count():
        world = cluster(2, 1)
        world.run_only(2)
        new = rescued(world, 2)
        world.boot_apart(1)
        world.corosync.set_sides([frozenset({1, 2})])
        world.corosync.form_ring(frozenset({1, 2}))
        drivers = world.drivers
        actions = itertools.product((world.corosync.order, drivers.deliver, drivers.sync), (1, 2))
        for action, node in itertools.islice(itertools.cycle(actions), steps):
            action(world.nodes[node])
        has_returned = new in files(world, 1) and world.nodes[1].replica.status.writable
        world.corosync.set_sides([frozenset({1}), frozenset({2})])
        world.run_without_faults(2)
        for _ in range(3):
            reboot_alone(world, 1)
        world.run_only(1, 2)
        assert new in files(world, 1), steps
        if has_returned:
            return


def test_a_rescue_holds_without_the_qdevice_although_the_other_node_gets_its_vote() -> None:
    world = cluster(1, 1, qdevice=True)
    world.qdevice.give_vote(frozenset({1, 2}))
    world.run_without_faults(5)
    world.run_only(1)
    world.run_only(2, device=False)
    new = rescued(world, 2)
    world.run_only(1)
    lost = write(world, 1)
    world.run_only(1, 2)
    assert files(world, 1) == {new} and kept(world) == {1: {lost}}


def test_the_rescue_of_one_of_three_nodes_holds_against_the_majority() -> None:
    world = cluster(1, 1, 1)
    world.run_only(3)
    new = rescued(world, 3)
    world.run_only(1, 2)
    lost = write(world, 1)
    world.run_only(2, 3)
    world.run_only(1, 2)
    assert files(world, 1) == {new} and kept(world) == {1: {lost}, 2: {lost}}


def test_a_node_without_quorum_knows_when_it_last_had_all_changes() -> None:
    world = cluster(2, 1)
    world.run_without_faults(30)
    parted_at = world.now
    world.run_only(2)
    current_at = world.nodes[2].replica.status.current_at
    assert parted_at <= current_at <= parted_at + 1
    for _ in range(2):
        forced(world, 2)
        assert world.nodes[2].replica.status.current_at == current_at


@pytest.mark.parametrize("times", [1, 4])
def test_expected_votes_do_not_outrank_newer_work_and_their_writes_are_set_aside(times: int) -> None:
    world = cluster(2, 1)
    world.run_only(1)
    newer = write(world, 1)
    lost = {forced(world, 2) for _ in range(times)} | {write(world, 2) for _ in range(5)}
    world.run_only(1, 2)
    assert files(world, 2) == {newer} and kept(world) == {2: lost}


@pytest.mark.parametrize("votes", [(1, 1), (2, 1), (1, 1, 1)])
def test_writes_after_expected_votes_stay_if_nobody_else_has_gone_on(votes: tuple[int, ...]) -> None:
    world = cluster(*votes)
    world.run_only()
    new = forced(world, 2)
    world.run_only(*world.nodes)
    assert files(world, 1) == {new} and not world.nodes[2].replica.status.forced
    assert not any(node.disk.set_aside_count for node in world.nodes.values())


def test_a_node_whose_forced_writes_have_stayed_sets_nothing_aside_later() -> None:
    world = cluster(2, 1)
    world.run_only()
    paths = {forced(world, 2)}
    world.run_only(1, 2)
    world.run_only(1)
    paths.add(write(world, 1))
    world.run_only(1, 2)
    assert files(world, 2) == paths and not any(node.disk.set_aside_count for node in world.nodes.values())


def test_a_rescue_after_expected_votes_keeps_what_was_written_since() -> None:
    world = cluster(2, 1)
    world.run_only(1)
    lost, new = write(world, 1), forced(world, 2)
    world.rescue(2)
    world.run_without_faults(1)
    assert not world.nodes[2].replica.status.forced
    world.run_only(1, 2)
    assert files(world, 1) == {new} and kept(world) == {1: {lost}}


def test_no_view_is_forced_while_a_member_does_not_know_the_configured_votes() -> None:
    """That member has not read corosync.conf."""
    world = cluster(1, 1, 1, 1)
    ballot_of = world.ballot_of

    def without_configured_votes(node, *args, **named):
        ballot = ballot_of(node, *args, **named)
        return replace(ballot, configured=0) if node.id == 2 else ballot

    world.ballot_of = without_configured_votes
    world.run_only(1, 2)
    version = world.nodes[1].replica.version
    world.expect_present_votes(1)
    world.run_without_faults(1)
    assert world.nodes[1].replica.status.writable and world.nodes[1].replica.version == version + 1


def test_random_rescues_lose_no_write_that_is_not_set_aside() -> None:
    counts: Counter[str] = Counter()
    for seed in range(SEEDS):
        try:
            counts += store_rescues.run(seed).counts
        except Exception:
            print(f"seed {seed}")
            raise
    assert counts["writes set aside"] and counts["forced writes set aside"], counts


def force_no_view(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(views, "_is_forced", lambda leader_state, votes: False)


@pytest.mark.parametrize("mutate", [begin_no_epoch, set_nothing_aside, force_no_view])
def test_the_walks_catch(mutate, monkeypatch: pytest.MonkeyPatch) -> None:
    mutate(monkeypatch)
    with pytest.raises(AssertionError, match=r"lost without a rescue|nobody set it aside"):
        for seed in range(SEEDS):
            store_rescues.run(seed)
