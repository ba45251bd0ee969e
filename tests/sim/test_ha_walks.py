"""Tests HA's guarantees in random walks in which nodes, networks, clocks and daemons fail.

A failing seed is printed; ``kvorum ha simulate --faults random --seed N`` replays it. KVORUM_SEEDS sets the
number of walks: 120 by default, 2,000 in ``make soak``.
"""

from __future__ import annotations

import os
import random
import subprocess
import sys
from pathlib import Path

import pytest
from depth import SOAK
from ha_shapes import (
    AGENTS,
    AGENTS_AND_DEVICE,
    CALM,
    CALM_DEVICE,
    CALM_FIVE,
    CALM_PAIR,
    DAMAGE,
    DEVICE,
    FAST,
    FIVE,
    FOUR_AND_DEVICE,
    MANY_REPLICAS,
    OBSTACLES,
    REPLICAS,
    REPLICAS_AND_OBSTACLES,
    SHUTDOWNS,
    SHUTDOWNS_AND_DEVICE,
    THREE,
    VIRTUAL,
    WATCHDOGS,
    WATCHDOGS_AND_DEVICE,
)

from kvorum.devtools.ha_simulator.faults import walk
from kvorum.devtools.ha_simulator.host import Exit
from kvorum.devtools.ha_simulator.walk import Shape, World
from kvorum.ha.agent import Leaving, Policy

SEEDS = int(os.environ.get("KVORUM_SEEDS", "2000" if SOAK else "120"))
SECONDS = 600 if SOAK else 160


@pytest.mark.parametrize(
    ("shape", "share"),
    [
        (THREE, 0.4),
        (FIVE, 0.1),
        (DEVICE, 0.2),
        (AGENTS, 0.2),
        (AGENTS_AND_DEVICE, 0.1),
        (REPLICAS, 0.2),
        (MANY_REPLICAS, 0.1),
        (DAMAGE, 0.1),
        (FAST, 0.3),
        (FOUR_AND_DEVICE, 0.1),
        (WATCHDOGS, 0.2),
        (WATCHDOGS_AND_DEVICE, 0.1),
        (VIRTUAL, 0.1),
        (OBSTACLES, 0.1),
        (SHUTDOWNS, 0.1),
        (SHUTDOWNS_AND_DEVICE, 0.1),
        (REPLICAS_AND_OBSTACLES, 0.05),
    ],
)
def test_no_guest_runs_twice_and_none_stays_off_whatever_fails(shape: Shape, share: float) -> None:
    resets = checks = 0
    for seed in range(int(SEEDS * share)):
        try:
            world = walk(seed, SECONDS, shape)
        except Exception:
            print(f"seed {seed}, {SECONDS} s, {shape}")
            raise
        resets += world.counts["reset"] + world.counts["switched_off"]
        checks += world.counts["checked"]
    assert resets > SEEDS * share / 4, "hardly any node was reset: the simulation shows nothing"
    assert checks > SEEDS * share / 4, "the walks hardly ever checked that all guests run"


@pytest.mark.parametrize(
    ("seed", "shape"), [(41054, Shape(replicas=True, shutdowns=True)), (43594, SHUTDOWNS_AND_DEVICE)]
)
def test_a_node_that_is_cut_off_keeps_its_waiver_although_its_own_manager_freezes_its_guests(
    seed: int, shape: Shape
) -> None:
    assert walk(seed, 60, shape).counts["waiver"]


@pytest.mark.parametrize("seed", range(10))
def test_a_node_does_not_arm_on_the_vote_of_a_node_whose_last_heartbeat_it_has_missed(seed: int) -> None:
    world = World(random.Random(seed), CALM_DEVICE)
    leaving, late = world.hosts.values()
    world.run(20)
    late.begin_exit(Exit(Leaving.RESTART, 0.0, 1000.0), Policy.CONDITIONAL)
    world.run(30)
    leaving.begin_exit(Exit(Leaving.POWER_OFF, 0.0, 1000.0), Policy.CONDITIONAL)
    while leaving.liveness is not None:
        world.run(0.5)
    late.start_daemons()
    while leaving.power:
        assert not late.armed
        world.run(0.5)
    world.run(30)
    assert late.armed


@pytest.mark.parametrize("shape", [CALM, CALM_PAIR, CALM_DEVICE, CALM_FIVE])
def test_no_node_is_reset_when_nodes_and_daemons_end_in_order(shape: Shape) -> None:
    waivers = 0
    for seed in range(seeds := SEEDS // 20):
        try:
            waivers += walk(seed, SECONDS, shape).counts["waiver"]
        except Exception:
            print(f"seed {seed}, {SECONDS} s, {shape}")
            raise
    assert waivers > seeds / 2, "hardly any node had to disarm its watchdog: the simulation shows nothing"


def test_a_seed_repeats_its_walk_in_another_process() -> None:
    command = (
        Path(sys.executable).with_name("kvorum"),
        "ha",
        "simulate",
        "--faults",
        "random",
        "--seed",
        "19234",
    )
    options = ("--nodes", "5", "--replicas", "--hours", "0.1")
    walks = [
        subprocess.run(
            (*command, *options), env={"PYTHONHASHSEED": hash_seed}, capture_output=True, check=True
        ).stdout
        for hash_seed in "12"
    ]
    assert walks[0] == walks[1]
    assert walks[0].count(b"service_started") > 5


def test_the_walks_end_running_guests_whose_disks_have_failed() -> None:
    assert any(walk(seed, SECONDS, DAMAGE).counts["given_up"] for seed in range(20))
