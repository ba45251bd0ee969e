"""Tests that the patient timing sits out a dead switch and runs no guest twice, and Corosync's restarts."""

from __future__ import annotations

import os
import random
from dataclasses import replace

import pytest
from depth import SOAK
from ha_shapes import DEVICE, FAST, THREE

from kvorum.ha.agent import Leaving, Policy
from kvorum.ha.fencing.detour import Detour
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.simulate import faults, host
from kvorum.ha.simulate.walk import Shape, Violation, World

SEEDS = int(os.environ.get("KVORUM_SEEDS", "200" if SOAK else "3"))
WAIT_S = Timing().fenced + Timing().patient_extension
PAIR_AND_THREE = pytest.mark.parametrize("shape", [DEVICE, THREE], ids=["qdevice", "three"])


@pytest.fixture
def prompt_daemons(monkeypatch):
    monkeypatch.setattr(host, "START_SECONDS", (0.0,))


def choose(world: World, *, patient: bool) -> None:
    for each in world.hosts.values():
        each.wants_patience = patient


def armed_world(shape: Shape, *, patient: bool = True) -> World:
    world = World(random.Random(1), shape)
    choose(world, patient=patient)
    world.run(35)
    assert all(each.armed and each.running for each in world.hosts.values())
    return world


def connect(world: World, **sides: int) -> None:
    world.partition.update(sides)
    world.direct_partition.update(sides)
    world.reconnect()


def switch_off(world: World, seconds: float) -> None:
    connect(world, **{name: -number for number, name in enumerate(world.hosts, 1)})
    world.run(seconds)
    connect(world, **dict.fromkeys(world.hosts, 0))
    world.run(30)


def cut_off_and_forget(world: World) -> None:
    """Isolates n1. The other daemons restart, and so forget the times that n1 has announced."""
    connect(world, n1=-1)
    for other in list(world.hosts.values())[1:]:
        other.stop_daemons()
        other.start_daemons()
    world.run(WAIT_S + 20)
    assert "vm:100" not in world.hosts["n1"].running
    assert any("vm:100" in each.running for each in world.hosts.values())


@pytest.mark.parametrize("shape", [DEVICE, THREE, FAST], ids=["qdevice", "three", "short-watchdog"])
def test_five_minutes_without_a_network_restart_no_guest(shape):
    world = armed_world(shape, patient=False)
    for each in world.hosts.values():
        each.wants_fast, each.wants_patience = False, True
    world.run(5)
    starts = world.counts["service_started"]
    for _ in range(2):
        switch_off(world, 300)
    assert (world.counts["reset"], world.counts["service_started"]) == (0, starts)


@pytest.mark.parametrize(("patient", "seconds"), [(False, 15), (True, 315)])
def test_a_longer_outage_resets_all_nodes(patient, seconds):
    world = armed_world(THREE, patient=patient)
    switch_off(world, seconds)
    assert world.counts["reset"] == 3


@PAIR_AND_THREE
def test_a_failover_comes_that_much_later(shape):
    world = armed_world(shape)
    world.power_off(world.hosts["n1"])
    world.run(WAIT_S + 15)
    assert world.outages and all(WAIT_S - 2 < each < WAIT_S + 12 for each in world.outages)


def test_a_fence_agent_keeps_the_failover_short():
    world = armed_world(Shape(agents=True))
    world.power_off(world.hosts["n1"])
    world.run(60)
    assert world.counts["switched_off"] and "vm:100" in world.hosts["n2"].running | world.hosts["n3"].running


@PAIR_AND_THREE
@pytest.mark.parametrize("usual_s", [0, 200, WAIT_S - 30, WAIT_S + 5])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_takeover_waits_for_a_long_lease_after_the_timing_has_changed(shape, usual_s, restarts):
    """The node restarts, and is no longer patient."""
    world = armed_world(shape)
    choose(world, patient=False)
    if restarts:
        world.hosts["n1"].stop_daemons()
        world.hosts["n1"].start_daemons()
    world.run(usual_s)
    cut_off_and_forget(world)


def test_the_usual_wait_returns_when_the_long_leases_have_ended():
    world = armed_world(THREE)
    choose(world, patient=False)
    world.run(WAIT_S + 5)
    world.power_off(world.hosts["n1"])
    world.run(20)
    assert world.outages


def test_a_record_that_leaves_the_store_early_would_run_a_guest_twice(monkeypatch):
    monkeypatch.setattr(Detour, "wanted_s", Detour._needed_s)
    world = armed_world(THREE)
    choose(world, patient=False)
    world.run(60)
    with pytest.raises(Violation, match="and runs on n1"):
        cut_off_and_forget(world)


def test_a_restarted_node_writes_the_lost_record_of_its_long_lease_again():
    world = armed_world(THREE)
    choose(world, patient=False)
    first = world.hosts["n1"]
    first.stop_daemons()
    first._stored_extension_s = 0.0
    world.send(first, host.Transaction(late_resets={"n1": 0.0}), lambda committed: None)
    first.start_daemons()
    world.run(5)
    cut_off_and_forget(world)


@pytest.mark.usefixtures("prompt_daemons")
@pytest.mark.parametrize("allows_for_it", [True, False])
def test_the_wait_allows_for_a_clock_that_chrony_slows_down(allows_for_it, monkeypatch):
    if not allows_for_it:
        monkeypatch.setattr(Timing, "patient_extension", property(lambda self: self.patience))
    world = World(random.Random(1), THREE)
    world.hosts["n1"].rate = 11 / 12
    choose(world, patient=True)
    world.run(20)
    if allows_for_it:
        cut_off_and_forget(world)
        return
    with pytest.raises(Violation, match="and runs on n1"):
        cut_off_and_forget(world)


def test_the_last_node_is_protected_again_soon_after_the_other_has_shut_down():
    world = armed_world(replace(DEVICE, calm=True))
    world.hosts["n2"].begin_exit(host.Exit(Leaving.POWER_OFF, 0.0, 1000.0), Policy.FREEZE)
    world.run(60)
    assert world.counts["waiver"] and not world.hosts["n2"].power
    assert world.hosts["n1"].armed and not world.store.files.waivers


@pytest.mark.parametrize(
    "shape",
    [
        THREE,
        DEVICE,
        Shape(nodes=4, device=True, watchdogs=True),
        Shape(nodes=2, device=True, shutdowns=True),
        Shape(nodes=5, guests=6, ports=True),
        Shape(replicas=True, agents=True),
        Shape(nodes=2, device=True, calm=True),
    ],
)
def test_no_guest_runs_twice_while_the_timing_changes(shape):
    """A short patience makes more leases end in a walk. Every fourth walk has the real one."""
    for seed in range(SEEDS):
        timing = Timing() if seed % 4 == 3 else Timing(patience=40)
        try:
            faults.walk(seed, 300 + timing.patience, replace(shape, patient=True), timing)
        except Exception:
            print(f"seed {seed}, {shape}")
            raise


def restart_corosync(world: World, seconds: float) -> None:
    world.partition["n1"] = -1
    world.reconnect()
    world.run(seconds)
    world.partition["n1"] = 0
    world.reconnect()
    world.run(30)


@PAIR_AND_THREE
@pytest.mark.parametrize("seconds", [2, 30])
def test_a_restart_of_corosync_restarts_no_guest_while_all_nodes_are_on(shape, seconds):
    world = armed_world(shape, patient=False)
    starts = world.counts["service_started"]
    restart_corosync(world, seconds)
    assert (world.counts["reset"], world.counts["service_started"]) == (0, starts)


@pytest.mark.parametrize("patient", [False, True])
def test_a_slow_restart_of_corosync_resets_a_node_that_needs_the_qdevice_unless_it_is_patient(patient):
    world = armed_world(DEVICE, patient=patient)
    world.power_off(world.hosts["n2"])
    world.run(30)
    restart_corosync(world, 10)
    assert world.counts["reset"] == (not patient)
