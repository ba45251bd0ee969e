"""Tests that nodes without a majority pause their guests, and that the simulation finds each broken rule."""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest
from depth import SOAK
from ha_shapes import DEVICE, FAST, PAUSES, PAUSES_AND_DEVICE, PAUSES_AND_REPLICAS, THREE

from kvorum.devtools.ha_simulator import faults, host
from kvorum.devtools.ha_simulator.pause import Pause
from kvorum.devtools.ha_simulator.walk import Shape, Violation, World
from kvorum.ha.agent import Leaving, Policy
from kvorum.ha.fencing import pause
from kvorum.ha.fencing.detour import Detour
from kvorum.ha.fencing.pause import Fate
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.orders import OffOrder
from kvorum.ha.model import State

Patch = pytest.MonkeyPatch
SEEDS = int(os.environ.get("KVORUM_SEEDS", "300" if SOAK else "4"))
LOCAL, SHARED = PAUSES_AND_REPLICAS, PAUSES
HOMES = pytest.mark.parametrize(
    "shape", [LOCAL, PAUSES_AND_DEVICE, SHARED], ids=["three", "qdevice", "shared"]
)


@pytest.fixture
def prompt(monkeypatch: Patch) -> None:
    """No start stalls by chance, and every replica is usable."""
    monkeypatch.setattr(host, "UNUSABLE_EVERY", 1 << 30)
    monkeypatch.setattr(host, "STALLS", 0.0)


def armed_world(shape: Shape, seed: int = 1) -> World:
    world = World(random.Random(seed), shape)
    world.run(100)
    assert all(each.armed and each.running for each in world.hosts.values())
    world.counts.clear()
    return world


def connect(world: World, **sides: int) -> None:
    world.partition.update(sides)
    world.direct_partition.update(sides)
    world.reconnect()


def switch_off(world: World, seconds: float) -> None:
    connect(world, **{name: -number for number, name in enumerate(world.hosts, 1)})
    world.run(seconds)


def executes_on(world: World, sid: str) -> list[str]:
    return [name for name, each in world.hosts.items() if sid in each.running - each.pause.frozen]


def seconds_until(world: World, condition: Callable[[], object]) -> float:
    began = world.now
    while not condition():
        assert world.now - began < 200
        world.run(0.1)
    return world.now - began


@pytest.mark.usefixtures("prompt")
class TestOutages:
    @HOMES
    @pytest.mark.parametrize("late", ["n1", "n2"])
    @pytest.mark.parametrize(("off_s", "late_s"), [(20, 1), (300, 15), (90, 55)])
    def test_every_guest_goes_on_within_seconds_of_its_nodes_return(self, shape, late, off_s, late_s):
        world = armed_world(shape)
        switch_off(world, off_s)
        connect(world, **{name: 0 for name in world.hosts if name != late})
        world.run(late_s)
        connect(world, **{late: 0})
        assert seconds_until(world, lambda: all(executes_on(world, sid) for sid in world.resources)) < 10
        assert (world.counts["reset"], world.counts["service_started"]) == (0, 0)

    def test_the_short_times_pause_too(self):
        world = armed_world(replace(FAST, pauses=True))
        switch_off(world, 60)
        assert (world.counts["paused"], world.counts["reset"]) == (3, 0)

    def test_nodes_that_cannot_pause_are_reset(self):
        world = armed_world(THREE)
        switch_off(world, 15)
        assert world.counts["reset"] == 3

    @pytest.mark.parametrize("shape", [LOCAL, PAUSES_AND_DEVICE], ids=["three", "qdevice"])
    def test_a_single_node_gets_no_grace_and_its_survivors_do_not_pause(self, shape):
        def failover_s(world: World) -> float:
            connect(world, n2=-2)
            return seconds_until(world, lambda: set(executes_on(world, "vm:101")) - {"n2"})

        world = armed_world(shape)
        assert failover_s(world) == pytest.approx(
            failover_s(armed_world(replace(shape, pauses=False))), abs=1
        )
        assert [each["node"] for each in world.events if each["kind"] == "paused"] == ["n2"]

    @pytest.mark.parametrize(("shape", "resets"), [(LOCAL, 0), (SHARED, 1)], ids=["local", "shared"])
    def test_a_taken_guest_is_killed_and_only_its_shared_storage_resets_the_node(self, shape, resets):
        world = taken_over(shape)
        connect(world, n2=0)
        world.run(60)
        assert (world.counts["reset"], world.counts["resumed"]) == (resets, 0)
        assert not world.store.files.marks and not world.hosts["n2"].pause.is_active

    @pytest.mark.parametrize(("confirms", "after_s"), [(False, pause.GRACE_S), (True, 10)])
    def test_a_node_that_stays_away_loses_its_guests_after_the_grace_or_a_confirmation(
        self, confirms, after_s
    ):
        world = armed_world(LOCAL)
        switch_off(world, 30)
        connect(world, n1=0, n3=0)
        if confirms:
            world.at(10, partial(world.orders.append, OffOrder("n2")))
        assert after_s <= seconds_until(world, lambda: executes_on(world, "vm:101")) < after_s + 10

    def test_a_paused_node_that_only_sends_heartbeats_loses_its_guests(self):
        world = armed_world(LOCAL)
        connect(world, n2=-2)
        seconds_until(world, lambda: world.counts["paused"])
        world.direct_partition["n2"] = 0
        assert seconds_until(world, lambda: executes_on(world, "vm:101")) < 25

    def test_a_paused_node_shuts_down_without_a_reset(self):
        world = armed_world(LOCAL)
        switch_off(world, 30)
        world.hosts["n1"].begin_exit(host.Exit(Leaving.POWER_OFF, 0.0, 1000.0), Policy.CONDITIONAL)
        seconds_until(world, lambda: not world.hosts["n1"].power)
        assert not world.counts["reset"]

    @pytest.mark.parametrize(("shape", "resets"), [(LOCAL, 0), (SHARED, 1)], ids=["local", "shared"])
    def test_a_rescue_resumes_only_guests_with_local_disks(self, shape, resets):
        world = taken_over(shape)
        faults.rescue(world, world.hosts["n2"])
        assert (world.counts["reset"], world.counts["resumed"]) == (resets, 1 - resets)

    @pytest.mark.parametrize("shape", [DEVICE, THREE], ids=["qdevice", "three"])
    @pytest.mark.parametrize("seconds", [2, 30])
    def test_a_restart_of_corosync_disturbs_no_guest_while_all_nodes_are_on(self, shape, seconds):
        world = armed_world(shape)
        restart_corosync(world, seconds)
        assert (world.counts["reset"], world.counts["service_started"]) == (0, 0)

    def test_a_slow_restart_of_corosync_only_pauses_a_node_that_needs_the_qdevice(self):
        world = armed_world(PAUSES_AND_DEVICE)
        world.power_off(world.hosts["n2"])
        world.run(30)
        restart_corosync(world, 10)
        assert (world.counts["paused"], world.counts["reset"], world.counts["resumed"]) == (1, 0, 4)

    @pytest.mark.parametrize("keeps_record", [True, False])
    def test_the_takeover_waits_for_a_long_lease_of_the_previous_release(self, keeps_record, monkeypatch):
        """The node's clock is as slow as chrony can make it, and the other nodes forget its heartbeats."""
        world = armed_world(THREE)
        first = world.hosts["n1"]
        first.stop_daemons()
        first._lease = (first.clock() + 305, first._lease[1])
        if not keeps_record:
            monkeypatch.setattr(Detour, "wanted_s", Detour._needed_s)
        first.start_daemons()
        world.run(3)
        first.booted, first.rate = world.now - (world.now - first.booted) * first.rate * 12 / 11, 11 / 12
        connect(world, n1=-1)
        for other in ("n2", "n3"):
            world.hosts[other].stop_daemons()
            world.hosts[other].start_daemons()
        if keeps_record:
            world.run(380)
            assert executes_on(world, "vm:100") in (["n2"], ["n3"])
        else:
            with pytest.raises(Violation, match="and runs on n1"):
                world.run(380)


def restart_corosync(world: World, seconds: float) -> None:
    world.partition["n1"] = -1
    world.reconnect()
    world.run(seconds)
    world.partition["n1"] = 0
    world.reconnect()
    world.run(30)


@pytest.mark.parametrize(
    "shape",
    [
        SHARED,
        LOCAL,
        PAUSES_AND_DEVICE,
        Shape(pauses=True, nodes=4, device=True, watchdogs=True),
        Shape(pauses=True, fast=True),
        Shape(pauses=True, replicas=True, shutdowns=True),
        Shape(pauses=True, nodes=5, guests=6, ports=True),
        Shape(pauses=True, replicas=True, agents=True),
    ],
)
def test_no_guest_runs_twice_and_no_write_comes_late_whatever_fails(shape: Shape) -> None:
    pauses = 0
    for seed in range(SEEDS):
        try:
            pauses += faults.walk(seed, 400, shape).counts["paused"]
        except Exception:
            print(f"seed {seed}, {shape}")
            raise
    assert pauses > SEEDS, "hardly any node has paused: the simulation shows nothing"


def test_a_rescue_ends_the_pause_while_another_node_is_between_its_reset_and_its_boot() -> None:
    assert faults.walk(6143, 600, SHARED).counts["rescued"]


@pytest.mark.parametrize(
    ("seed", "shape"),
    [
        pytest.param(26005, Shape(pauses=True, ports=True, nodes=5, guests=6), id="armed with an old place"),
        pytest.param(26705, Shape(agents=True, virtual=True), id="a suspended manager's fence agent"),
        pytest.param(32120, Shape(pauses=True, replicas=True), id="a short lease ends in a quiet time"),
        pytest.param(46876, Shape(pauses=True, replicas=True), id="a replica becomes young enough"),
        pytest.param(
            94161, Shape(agents=True, virtual=True), id="a lease ends in a freeze between two ticks"
        ),
    ],
)
def test_rare_walks(seed: int, shape: Shape) -> None:
    faults.walk(seed, 600, shape)


# Each broken rule has a sequence of faults that shows it. With the rule, the sequence does no harm.


def taken_over(shape: Shape) -> World:
    """Returns a cluster whose node n2 is cut off, and has lost the container vm:101."""
    world = armed_world(shape)
    connect(world, n2=-2)
    world.run(30)
    assert executes_on(world, "vm:101") in (["n1"], ["n3"])
    return world


def returns(shape: Shape) -> None:
    world = taken_over(shape)
    world.hosts["n2"].pause.resume_by_user("vm:101")
    world.direct_partition["n2"] = 0
    world.run(10)
    connect(world, n2=0)
    world.run(30)


def returns_after_the_configuration(shape: Shape, *, is_starting: bool = False) -> None:
    """The guest moves back to n2 before the LRM of n2 has a lease again."""
    world = armed_world(shape)
    second = world.hosts["n2"]
    if is_starting:
        second.running.clear()
        second.stall("vm:101", 60)
    connect(world, n2=-2)
    world.run(30)
    receive = host.Host.receive_beat
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            host.Host, "receive_beat", lambda self, *a, **k: self is second or receive(self, *a, **k)
        )
        connect(world, n2=0)
        world.run(8)
        if not is_starting:
            (owner,) = executes_on(world, "vm:101")
            world.hosts[owner].running.remove("vm:101")
            world.send(world.hosts[owner], host.Transaction(move={"vm:101": "n2"}), lambda committed: None)
            world.run(2)
    world.run(40)


def returns_during_a_start(shape: Shape) -> None:
    returns_after_the_configuration(shape, is_starting=True)


def returns_in_recovery(shape: Shape) -> None:
    """No other node can start the guest until just after n2 has returned, and has been cut off again."""
    world = armed_world(shape)
    for node in ("n1", "n3"):
        world.obstacles.change("vm:101", node, present=True)
    connect(world, n2=-2)
    world.run(30)
    world.hosts["n1"]._deciding = True  # the manager is slow
    connect(world, n2=0)
    world.send(world.hosts["n1"], host.Transaction(release=frozenset({"n2"})), lambda committed: None)
    world.run(8)
    connect(world, n2=-2)
    world.obstacles.change("vm:101", "n3", present=False)
    world.run(3)
    world.hosts["n1"]._deciding = False
    world.run(30)


def is_cut_off_again_after_an_acknowledgement(shape: Shape) -> None:
    world = armed_world(shape)
    connect(world, n2=-2)
    seconds_until(world, lambda: world.counts["paused"])
    connect(world, n2=0)
    seconds_until(world, lambda: not world.hosts["n2"].pause.is_whole)
    connect(world, n2=-2)
    world.run(60)


def stalls_until_the_last_moment(shape: Shape) -> None:
    """The LRM of n2 gets a last echo, feeds at the lease's very end, and then stalls for almost 5 s."""
    for seed in range(12):
        world = armed_world(shape, seed)
        second = world.hosts["n2"]
        connect(world, n2=-2)
        liveness = second.liveness
        assert liveness is not None
        world.run(liveness.lease.until - second.clock() - 0.05)
        second.feed()
        second.liveness = None
        world.run(4.95)
        second.liveness = liveness
        second._guard_again(liveness)
        world.run(30)


def is_cut_off_with_a_vm(shape: Shape) -> None:
    world = armed_world(shape)
    connect(world, n3=-3)
    world.run(30)


def is_rescued(shape: Shape) -> None:
    world = taken_over(shape)
    faults.rescue(world, world.hosts["n2"])


def with_fate(patch: Patch, change: Callable[[State | None, dict[str, bool]], State | None]) -> None:
    fate = pause.fate

    def mutated(state: State | None, **facts: bool) -> Fate:
        return fate(change(state, facts), **facts)

    patch.setattr(pause, "fate", mutated)


def feed_without_proof(patch: Patch) -> None:
    patch.setattr(Pause, "freeze", lambda self: None)


def take_over_before_the_watchdogs_time(patch: Patch) -> None:
    patch.setattr(Timing, "fenced", property(lambda self: self.lease + 1))


def thaw_without_asking_the_store(patch: Patch) -> None:
    patch.setattr(Pause, "may_decide", lambda self, liveness, **_: liveness.lease.holds(self._host.clock()))


def thaw_without_a_lease(patch: Patch) -> None:
    patch.setattr(Pause, "may_decide", lambda self, liveness, **_: liveness._is_current(0))


def thaw_in_another_thread(patch: Patch) -> None:
    resume = Pause.resume
    patch.setattr(Pause, "resume", lambda self, sid: self._world.at(30, partial(resume, self, sid)))


def thaw_in_recovery(patch: Patch) -> None:
    with_fate(patch, lambda state, facts: State.STARTED)


def mark_no_takeover(patch: Patch) -> None:
    patch.setattr(Pause, "is_marked", lambda self, sid: False)


def delete_the_mark_while_a_start_runs(patch: Patch) -> None:
    is_done = Pause.is_done
    patch.setattr(Pause, "is_done", lambda self, sid, starting: is_done(self, sid, ()))


def start_without_a_look_from_inside_the_cgroup(patch: Patch) -> None:
    patch.setattr(Pause, "refuses_start", lambda self, sid: False)


def let_users_thaw(patch: Patch) -> None:
    patch.setattr(Pause, "resume_by_user", Pause.thaw)


def mute_nothing(patch: Patch) -> None:
    patch.setattr(Pause, "mute", lambda self: None)


def mute_only_containers(patch: Patch) -> None:
    patch.setattr(Pause, "mute", lambda self: self.muted_at.update({"vm:101": 0.0, "vm:103": 0.0}))


def mute_too_late(patch: Patch) -> None:
    patch.setattr(pause, "is_muted_in_time", lambda lease, timing, now: True)


def unmute_after_a_takeover(patch: Patch) -> None:
    with_fate(patch, lambda state, facts: facts.update(is_shared=False) or state)


def trust_a_rescued_store(patch: Patch) -> None:
    with_fate(patch, lambda state, facts: facts.update(is_rescued=False) or state)


BROKEN_RULES = [
    (feed_without_proof, returns, LOCAL, "and runs on n2"),
    (take_over_before_the_watchdogs_time, returns, SHARED, "and runs on n2|late write"),
    (thaw_without_asking_the_store, returns, LOCAL, "outdated memory"),
    (thaw_without_a_lease, returns, LOCAL, "and runs on n2"),
    (thaw_in_another_thread, is_cut_off_again_after_an_acknowledgement, LOCAL, "outdated memory"),
    (thaw_in_recovery, returns_in_recovery, SHARED, "and runs on n2"),
    (mark_no_takeover, returns_after_the_configuration, LOCAL, "outdated memory"),
    (delete_the_mark_while_a_start_runs, returns_during_a_start, LOCAL, "starts on n2 and runs on"),
    (start_without_a_look_from_inside_the_cgroup, returns_during_a_start, LOCAL, "starts on n2 and runs on"),
    (let_users_thaw, returns, LOCAL, "outdated memory"),
    (mute_nothing, returns, LOCAL, "still answers on n2"),
    (mute_only_containers, is_cut_off_with_a_vm, SHARED, "late write"),
    (mute_too_late, stalls_until_the_last_moment, SHARED, "late write"),
    (unmute_after_a_takeover, returns, SHARED, "late write"),
    (trust_a_rescued_store, is_rescued, SHARED, "late write"),
]


@pytest.mark.usefixtures("prompt")
@pytest.mark.parametrize(("mutate", "sequence", "shape", "harm"), BROKEN_RULES)
def test_the_simulation_catches(mutate, sequence, shape: Shape, harm: str, monkeypatch: Patch) -> None:
    sequence(shape)
    mutate(monkeypatch)
    with pytest.raises(Violation, match=harm):
        sequence(shape)
