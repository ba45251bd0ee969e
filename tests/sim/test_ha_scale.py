"""Tests that a lost node resets no other one, in large clusters and with lost heartbeat datagrams."""

from __future__ import annotations

import os
import random
from functools import partial

import pytest

from kvorum.devtools.ha_simulator import faults, host
from kvorum.devtools.ha_simulator.walk import Shape, Violation, World
from kvorum.ha.agent import Leaving, Policy
from kvorum.ha.daemons import wire
from kvorum.ha.fencing.detour import Detour
from kvorum.store.corosync.configuration import TOKEN_COEFFICIENT_MS, TOKEN_MS

UNFRAGMENTED_BYTES = 1500 - 28 - 28
"""An Ethernet frame's payload without the headers of IPv4 and UDP, and without the nonce and the tag."""
NETWORKS = {
    "open": lambda beat, nodes: (),
    "closed": lambda beat, nodes: nodes,
    "no fragments": lambda beat, nodes: nodes if len(wire.encode(beat)) > UNFRAGMENTED_BYTES else (),
    "closed into n2": lambda beat, nodes: ["n2"],
    "closed out of n2": lambda beat, nodes: nodes if beat.node == "n2" else (),
}


def pause_s(nodes: int) -> float:
    return 2.2 * (TOKEN_MS + (nodes - 2) * TOKEN_COEFFICIENT_MS) / 1000


@pytest.fixture(autouse=True)
def prompt_daemons(monkeypatch):
    monkeypatch.setattr(host, "START_SECONDS", (0.0,))


def use_network(world: World, network: str) -> None:
    world.missed_by = partial(NETWORKS[network], nodes=world.hosts)


def armed_world(nodes: int, network: str, pause: float = pause_s(32), **shape) -> World:
    world = World(random.Random(1), Shape(nodes=nodes, guests=nodes, **shape))
    world.run(3)
    world.corosync.pause_s = pause
    use_network(world, network)
    world.run(10)
    assert all(each.armed and each.running for each in world.hosts.values())
    return world


@pytest.mark.parametrize(
    ("nodes", "network", "pause", "limit_s"),
    [
        (32, "open", pause_s(32), 16),
        (32, "closed", pause_s(32), 30),
        (32, "no fragments", pause_s(32), 30),
        (16, "closed", pause_s(16), 26),
        (3, "closed", pause_s(3), 22),
        (5, "closed into n2", pause_s(32), 30),
        (5, "closed out of n2", pause_s(32), 30),
        (5, "closed", 2.2 * (3 + 30 * 0.65), 70),  # Debian's token for 32 nodes
    ],
)
def test_a_lost_node_resets_no_other(nodes, network, pause, limit_s):
    world = armed_world(nodes, network, pause)
    assert any(world.store.files.late_resets.values()) == (network != "open")
    world.power_off(world.hosts["n1"])
    world.run(limit_s)
    print(f"{nodes} nodes, {network}: failover after {world.outages} s")
    assert not world.counts["reset"] and len(world.outages) == 1


@pytest.mark.parametrize("network", ["closed", "closed into n2", "closed out of n2"])
def test_the_usual_lease_would_not_outlast_the_pause(network, monkeypatch):
    monkeypatch.setattr(Detour, "wanted_s", lambda self, now: 0.0)
    world = armed_world(5, network)
    world.power_off(world.hosts["n1"])
    world.run(15)
    assert "n2" in {event["node"] for event in world.events if event["kind"] == "reset"}


def test_short_times_outlast_the_pause_too():
    world = armed_world(5, "closed", fast=True)
    world.power_off(world.hosts["n1"])
    world.run(30)
    assert not world.counts["reset"] and world.outages


def test_the_usual_times_return_when_the_port_is_open():
    world = armed_world(3, "closed")
    use_network(world, "open")
    world.run(65)
    assert not any(world.store.files.late_resets.values())


def test_a_long_lease_from_nodes_that_have_left_arms_no_watchdog():
    world = armed_world(3, "closed", calm=True)
    for name in ("n2", "n3"):
        world.hosts[name].begin_exit(host.Exit(Leaving.RESTART, 0.0, 500.0), Policy.CONDITIONAL)
    world.run(80)
    assert world.hosts["n3"].is_stopped and world.hosts["n1"].running


def cut_off_and_forget(world: World) -> None:
    """Isolates n3. The other daemons restart, and so forget the times that n3 has announced."""
    world.corosync.pause_s = pause_s(3)
    world.partition["n3"] = world.direct_partition["n3"] = 1
    world.reconnect()
    for name in ("n1", "n2"):
        world.hosts[name].stop_daemons()
        world.hosts[name].start_daemons()
    world.run(35)


@pytest.mark.parametrize("open_s", [0, 30, 35, 45, 60])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_takeover_waits_for_a_long_lease(open_s, restarts):
    world = armed_world(3, "closed")
    use_network(world, "open")
    world.run(open_s)
    if restarts:
        world.hosts["n3"].stop_daemons()
        world.hosts["n3"].start_daemons()
        world.run(2)
    cut_off_and_forget(world)
    assert "vm:102" in world.hosts["n1"].running | world.hosts["n2"].running


def test_an_extension_that_leaves_the_store_early_would_run_a_guest_twice(monkeypatch):
    monkeypatch.setattr(Detour, "wanted_s", Detour._needed_s)
    world = armed_world(3, "closed")
    use_network(world, "open")
    world.run(35)
    with pytest.raises(Violation, match="and runs on n3"):
        cut_off_and_forget(world)


@pytest.mark.parametrize("seed", range(300 if os.environ.get("KVORUM_SOAK") else 12))
def test_random_faults_with_closed_ports(seed):
    faults.walk(seed, 400, Shape(nodes=3 + seed % 3, ports=True, watchdogs=seed % 2 == 1))
