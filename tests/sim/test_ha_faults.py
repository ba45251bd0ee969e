"""Tests HA's guarantees in hand-picked sequences of faults that random walks rarely reach.

Some tests run their sequence again with one safeguard disabled, to show that this safeguard is needed.
"""

from __future__ import annotations

import random
from dataclasses import replace
from typing import Any

import pytest
from ha_shapes import AGENTS, DEVICE, FAST, FIVE, THREE

from kvorum.devtools.ha_simulator import host
from kvorum.devtools.ha_simulator.walk import Shape, Violation, World
from kvorum.ha.fencing.ballots import Ballot, Ballots
from kvorum.ha.fencing.fencer import Judge
from kvorum.ha.fencing.liveness import Liveness
from kvorum.ha.manager import crm
from kvorum.ha.manager.orders import MaintenanceOrder

Patch = pytest.MonkeyPatch


def healthy_world(shape: Shape) -> World:
    """Returns a healthy cluster."""
    world = World(random.Random(1), shape)
    world.run(30)
    return world


@pytest.mark.parametrize(("shape", "limit_s"), [(THREE, 15.0), (FIVE, 15.0), (DEVICE, 21.0), (FAST, 8.0)])
@pytest.mark.parametrize("name", ["n1", "n2"])
def test_guests_of_a_dead_node_start_elsewhere_in_time(shape: Shape, limit_s: float, name: str) -> None:
    world = healthy_world(shape)
    dead = world.hosts[name]
    guests = set(dead.running)
    world.power_off(dead)
    world.run(limit_s)
    assert guests
    assert guests <= {sid for other in world.hosts.values() if other is not dead for sid in other.running}
    assert not world.counts["reset"], "a node that was never away was reset"


def test_a_node_keeps_its_lease_while_a_returning_node_has_no_agent_yet(
    monkeypatch: Patch,
) -> None:
    monkeypatch.setattr(host, "START_SECONDS", (60.0,))
    world = World(random.Random(1), DEVICE)
    world.run(70)
    world.power_off(world.hosts["n1"])
    world.run(40)
    world.power_on(world.hosts["n1"])
    world.run(70)
    assert not world.counts["reset"]


def test_a_fence_agent_saves_the_wait_for_the_watchdog(monkeypatch: Patch) -> None:
    monkeypatch.setattr("kvorum.devtools.ha_simulator.walk.AGENT_FAILS", 0)
    world = healthy_world(AGENTS)
    dead = world.hosts["n2"]
    guests = set(dead.running)
    world.power_off(dead)
    world.run(12)
    assert guests and guests <= world.hosts["n1"].running | world.hosts["n3"].running
    world.run(60)
    assert dead.power, "the fenced node was not switched on again"


@pytest.mark.parametrize("shape", [THREE, FIVE, DEVICE])
def test_corosync_down_everywhere_fences_nobody(shape: Shape) -> None:
    world = healthy_world(shape)
    running = {name: set(other.running) for name, other in world.hosts.items()}
    world.partition.update(dict.fromkeys(world.partition, -1))
    world.reconnect()
    world.run(600)
    assert not world.counts["reset"]
    assert {name: other.running for name, other in world.hosts.items()} == running


def test_a_node_without_ha_guests_is_never_reset() -> None:
    world = healthy_world(Shape(nodes=3, guests=2))
    assert not world.hosts["n3"].running
    world.partition["n3"] = world.direct_partition["n3"] = 1
    world.reconnect()
    world.run(60)
    assert not world.counts["reset"]


def test_a_node_without_quorum_keeps_its_watchdog_while_it_has_a_guest_to_start() -> None:
    world = healthy_world(THREE)
    world.partition["n3"] = world.direct_partition["n3"] = 1
    world.reconnect()
    world.run(3)
    world.hosts["n3"].running.clear()
    world.run(10)
    assert world.counts["reset"] == 1


def test_a_node_in_maintenance_reboots_without_a_reset_and_gets_its_guests_back() -> None:
    world = healthy_world(THREE)
    node = world.hosts["n1"]
    guests = set(node.running)
    world.orders.append(MaintenanceOrder("n1", on=True))
    world.run(10)
    node.begin_reboot()
    world.run(100)
    assert (node.running, world.counts["reboot"], world.counts["reset"]) == (set(), 1, 0)
    world.orders.append(MaintenanceOrder("n1", on=False))
    world.run(10)
    assert node.running == guests


def test_guests_start_on_the_only_node_left_although_it_is_in_maintenance() -> None:
    world = healthy_world(DEVICE)
    world.orders.append(MaintenanceOrder("n1", on=True))
    world.run(10)
    world.power_off(world.hosts["n2"])
    world.run(60)
    assert world.counts["checked"] and world.hosts["n1"].running == world.resources.keys()


def pause_between_lease_check_and_watchdog_feed(seed: int) -> None:
    """Cut n3 off, and pause its LRM just before its lease ends.

    The LRM resumes and feeds the watchdog just before the watchdog would reset the node.
    """
    world = World(random.Random(seed), THREE)
    world.run(30)
    node = world.hosts["n3"]
    world.partition["n3"] = world.direct_partition["n3"] = 1
    world.reconnect()
    assert node.liveness is not None
    while node.liveness.lease.until - node.clock() > 0.9:
        world.run(0.05)
    node.frozen = True
    world.run(node.resets_at - world.now - 0.05)
    node.thaw()
    node.feed()
    world.run(10)


def test_feeding_the_watchdog_late_does_not_keep_a_guest_running(monkeypatch: Patch) -> None:
    for seed in range(12):
        pause_between_lease_check_and_watchdog_feed(seed)

    def feed_without_rechecking(self: host.Host) -> None:
        self.armed, self.resets_at = True, self.world.now + self.world.timing.watchdog

    monkeypatch.setattr(host.Host, "feed", feed_without_rechecking)
    with pytest.raises(Violation, match="and runs on n3"):
        for seed in range(12):
            pause_between_lease_check_and_watchdog_feed(seed)


def change_votes_while_one_node_is_away() -> None:
    """Give n1 a majority of the votes while n3 is outside Corosync's membership.

    Then partition the network so that n2 can reach only n3, which still knows the old votes.
    """
    world = healthy_world(THREE)
    world.partition["n3"] = 1
    world.reconnect()
    world.run(5)
    world.ballot = Ballot(2, {"n1": 3, "n2": 1, "n3": 1})
    world.reconnect()
    world.run(5)
    world.partition.update(n2=2)
    world.direct_partition.update(n2=1, n3=1)
    world.reconnect()
    world.run(30)


def test_a_majority_by_new_votes_alone_takes_nothing_over(monkeypatch: Patch) -> None:
    change_votes_while_one_node_is_away()

    def forget_the_old_votes(self: Ballots, ballot: Ballot) -> None:
        self.active = (max(self.newest, ballot, key=lambda candidate: candidate.version),)

    monkeypatch.setattr(Ballots, "add", forget_the_old_votes)
    with pytest.raises(Violation, match="and runs on n3"):
        change_votes_while_one_node_is_away()


def device_given_to_a_node_whose_lrm_was_paused(seed: int) -> None:
    """Pause n1's LRM, so that n2 renews its lease with the QDevice's vote.

    Then cut n2 off, give the vote to n1, and resume n1's LRM.
    """
    world = World(random.Random(seed), DEVICE)
    world.run(30)
    paused, isolated = world.hosts["n1"], world.hosts["n2"]
    liveness, paused.liveness = paused.liveness, None
    paused.running.clear()
    paused.armed, world.changed_at = False, world.now
    world.run(19)
    assert isolated.liveness is not None and isolated.liveness.lease.holds(isolated.clock()), (
        "the device's vote is lost"
    )
    assert not world.counts["reset"]
    world.partition["n2"] = world.direct_partition["n2"] = 1
    world.corosync._device_side, world.corosync._device_since = frozenset({"n1"}), world.now
    world.reconnect()
    paused.liveness = liveness
    world.run(30)


def test_a_node_waits_until_nobody_else_relies_on_the_device(monkeypatch: Patch) -> None:
    for seed in range(8):
        device_given_to_a_node_whose_lrm_was_paused(seed)
    fenced = Judge.fenced

    def mutated(self: Judge, *facts: Any, vote_since: float | None = None, **more: Any) -> bool:
        return fenced(self, *facts, vote_since=None if vote_since is None else 0.0, **more)

    monkeypatch.setattr(Judge, "fenced", mutated)
    with pytest.raises(Violation, match="and runs on n2"):
        for seed in range(8):
            device_given_to_a_node_whose_lrm_was_paused(seed)


def takeover_delayed_by_a_partition(seed: int) -> None:
    """Power n3 off, and drop n1 from Corosync just before n1 writes the takeover of n3's guest.

    The write reaches the store only after n3 has returned.
    """
    world = World(random.Random(seed), THREE)
    world.run(30)
    world.power_off(world.hosts["n3"])
    world.run(11.5)
    world.partition["n1"] = 1
    world.reconnect()
    world.run(3)
    world.power_on(world.hosts["n3"])
    world.run(30)
    world.partition["n1"] = 0
    world.reconnect()
    world.run(30)


def test_a_takeover_that_arrives_late_is_refused(monkeypatch: Patch) -> None:
    for seed in range(12):
        takeover_delayed_by_a_partition(seed)

    def unconditional(*facts: Any) -> crm.Transaction:
        return replace(crm.write(*facts), status_version=None, record_versions={}, owner_versions={})

    monkeypatch.setattr(host, "write", unconditional)
    with pytest.raises(Violation, match="and runs on"):
        for seed in range(12):
            takeover_delayed_by_a_partition(seed)


def lease_returned_before_the_store(seed: int) -> None:
    """Cut n3 off before it gets its first lease, so that another node takes over its guest.

    Then let n3's heartbeats through again, while its store stays cut off.
    """
    world = World(random.Random(seed), THREE)
    world.run(30)
    node = world.hosts["n3"]
    node.stop_daemons()
    node.running.clear()
    node.armed, world.changed_at = False, world.now
    world.run(6)
    node.start_daemons()
    node.tick()
    world.partition["n3"] = world.direct_partition["n3"] = 1
    world.reconnect()
    world.run(30)
    world.hosts["n1"].start_daemons()  # n1 forgets that n3 has been idle for a long time
    world.run(2)
    world.direct_partition["n3"] = 0
    world.run(10)


def test_a_node_that_regains_its_lease_starts_nothing_from_stale_records(monkeypatch: Patch) -> None:
    for seed in range(6):
        lease_returned_before_the_store(seed)
    monkeypatch.setattr(Liveness, "_note_new_lease", lambda self, held, now: None)
    with pytest.raises(Violation, match="starts on n3 and runs on"):
        for seed in range(6):
            lease_returned_before_the_store(seed)
