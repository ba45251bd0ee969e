"""Defines the failures that a random simulation injects. Most of them end after a random time."""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from functools import partial

from kvorum.devtools.ha_simulator.host import Exit, Host
from kvorum.devtools.ha_simulator.store import View
from kvorum.devtools.ha_simulator.walk import Shape, World
from kvorum.ha.agent import Leaving, Policy
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.orders import ArmOrder, MaintenanceOrder, ResourceOrder
from kvorum.ha.model import Disarm, Move, State

PAUSES = (1.0, 4.0, 12.0, 45.0)
"""The possible pauses between two failures, in seconds.

The longest pause must exceed ``recovery.RECOVERY_DEADLINE_SECONDS``. Shorter pauses end before the recovery
is checked.
"""
SETTLE_SECONDS = 200.0
"""The rest at the end of a walk with shutdowns. They outlast the pauses, and so delay the checks."""


def walk(seed: int, seconds: float, shape: Shape, timing: Timing | None = None) -> World:
    """Simulate a cluster with repeated failures. Raises ``Violation``."""
    rng = random.Random(seed)  # noqa: S311 - a simulation needs no secrets
    world = World(rng, shape, timing)
    world.run(20)
    end = world.now + seconds
    faults = FAULTS + (WATCHDOG_FAULTS if shape.watchdogs else ()) + ((suspend,) * 3 if shape.virtual else ())
    faults += (missing_bridge,) * 4 if shape.obstacles else ()
    faults += (damaged_disk, dying_disk, damaged_for_a_moment) * 2 if shape.damage else ()
    faults += (closed_port, cut_off_and_forgotten) * 3 if shape.ports else ()
    faults = ORDERLY_ENDS if shape.calm else faults + (SHUTDOWN_FAULTS if shape.shutdowns else ())
    pauses = (*PAUSES, 60.0) if shape.watchdogs else PAUSES  # slow watchdogs delay the recovery
    if shape.pauses and not shape.calm:
        faults += OUTAGE_FAULTS
    while world.now < end:
        fault = rng.choice(faults)
        world.log_event("fault", what=fault.__name__.replace("_", " "))
        fault(world, rng.choice(list(world.hosts.values())))
        world.run(rng.choice(pauses))
    if shape.shutdowns or shape.calm:
        world.run(SETTLE_SECONDS)
    elif shape.pauses and rng.random() < 0.5:
        cut_off_for_good(world, rng.choice(list(world.hosts.values())))
    return world


def _later(world: World, action: Callable[[], None], min_s: float, max_s: float) -> None:
    world.at(world.rng.uniform(min_s, max_s), action)


def power_cut(world: World, host: Host) -> None:
    """The node loses power."""
    world.power_off(host)
    _later(world, lambda: world.power_on(host), 5, 60)


def blackout(world: World, host: Host) -> None:
    """All nodes lose power, and return one after the other."""
    for other in world.hosts.values():
        power_cut(world, other)


def freeze(world: World, host: Host) -> None:
    """The whole node freezes, except for its watchdog."""
    if not host.power or host.frozen:
        return
    boot, feeding = host.incarnation.boot, _about_to_feed(world, host)
    host.frozen = True
    world.note_unhealthy(host)  # a short freeze may fall between two ticks
    world.reconnect()

    def thaw() -> None:
        world.check_watchdog(host)
        if host.power and host.incarnation.boot == boot:
            host.thaw()
            world.reconnect()
            if feeding:
                host.feed()

    _later(world, thaw, 0.2, 15)


def pause_daemons(world: World, host: Host) -> None:
    """The HA daemons freeze, while guests, Corosync and the store continue."""
    liveness, agent, boot = host.liveness, host.agent, host.incarnation
    if liveness is None or host.frozen:
        return
    feeding = _about_to_feed(world, host)
    host.liveness, world.changed_at = None, world.now

    def resume() -> None:
        world.check_watchdog(host)
        if host.power and host.incarnation == boot and host.liveness is None:
            host.liveness, host.agent = liveness, agent
            world.changed_at = world.now
            if feeding:
                host.feed()

    _later(world, resume, 0.2, 15)


def _about_to_feed(world: World, host: Host) -> bool:
    """Decide at random whether the LRM freezes after checking its lease but before feeding the watchdog.

    The result can be true only if the watchdog is armed and the lease is valid.
    """
    holds = host.liveness is not None and host.liveness.lease.holds(host.clock())
    return host.armed and holds and world.rng.random() < 0.5


def restart_daemons(world: World, host: Host) -> None:
    """The HA daemons restart, usually within a second."""
    if not host.equipment.held:
        world.check_watchdog(host)  # closing the device can't feed a watchdog that has already fired
    if host.liveness is None or host.frozen:
        return
    host.stop_daemons()
    world.changed_at = world.now
    boot = host.incarnation

    def start() -> None:
        world.check_watchdog(host)
        if host.power and host.incarnation == boot and host.liveness is None:
            host.start_daemons()
            world.changed_at = world.now

    _later(world, start, 0.2, world.rng.choice((1, 1, 1, 12)))


def killed_before_reset(world: World, host: Host) -> None:
    """The node is cut off, and its LRM is killed just before the watchdog would reset the node."""
    _isolate(world, host)
    boot = host.incarnation.boot

    def kill_if_due() -> None:
        if not (host.power and host.armed and host.incarnation.boot == boot and world.partition[host.name]):
            return
        if host.resets_at - world.now > 0.5:
            world.at(0.25, kill_if_due)
        else:
            restart_daemons(world, host)

    kill_if_due()


def cut_off_and_forgotten(world: World, host: Host) -> None:
    """The node is cut off, and the other nodes' daemons restart, so that they forget its announced times."""
    _isolate(world, host)
    for other in world.hosts.values():
        if other is not host:
            _later(world, partial(restart_daemons, world, other), 0, 1)


def _isolate(world: World, host: Host) -> None:
    _connect(world, host.name, 2)
    _later(world, partial(_connect, world, host.name, 0), 20, 60)


def suspend(world: World, host: Host) -> None:
    """The hypervisor pauses a node that is a VM. The node's watchdog stops too."""
    if not host.power or host.frozen:
        return
    world.check_watchdog(host)
    boot, left = host.incarnation.boot, host.resets_at - world.now
    host.frozen, host.resets_at = host.power, math.inf
    world.reconnect()

    def resume() -> None:
        if host.power and host.incarnation.boot == boot:
            host.resets_at = world.now + left
            host.thaw()
            world.reconnect()

    _later(world, resume, 1, 40)


def partition(world: World, host: Host) -> None:
    """The network splits into two partitions."""
    _split(world, corosync=True, direct=True)


def corosync_partition(world: World, host: Host) -> None:
    """Corosync's network is partitioned. Heartbeats that bypass Corosync still reach all nodes."""
    _split(world, corosync=True, direct=False)


def heartbeat_partition(world: World, host: Host) -> None:
    """A partition blocks the heartbeats that nodes send directly to each other. Corosync still works."""
    _split(world, corosync=False, direct=True)


def closed_port(world: World, host: Host) -> None:
    """From now on, the heartbeats' port is closed on this node, on all nodes, or on none."""
    closed = world.rng.choice(([host.name], list(world.hosts), []))
    world.missed_by, world.changed_at = lambda beat: closed, world.now


def _split(world: World, *, corosync: bool, direct: bool) -> None:
    networks = [world.partition] if corosync else []
    networks += [world.direct_partition] if direct else []
    sides = {name: world.rng.randint(0, 1) for name in world.hosts}
    for network in networks:
        network.update(sides)
    world.reconnect()

    def heal() -> None:
        for network in networks:
            network.update(dict.fromkeys(network, 0))
        world.reconnect()

    _later(world, heal, 1, 60)


def corosync_down(world: World, host: Host) -> None:
    """Corosync stops on all nodes, but the network keeps working."""
    world.partition.update(dict.fromkeys(world.partition, -1))
    world.reconnect()

    def start() -> None:
        world.partition.update(dict.fromkeys(world.partition, 0))
        world.reconnect()

    _later(world, start, 5, 60)


def restart_store(world: World, host: Host) -> None:
    """The store restarts on one node."""
    world.partition[host.name] = -1
    world.reconnect()

    def start() -> None:
        world.partition[host.name] = 0
        world.reconnect()

    _later(world, start, 0.5, 4)


def guest_crash(world: World, host: Host) -> None:
    """A guest's QEMU ends."""
    if host.running:
        host.running.remove(min(host.running))
        world.changed_at = world.now


def damaged_disk(world: World, host: Host, max_s: float = 200.0) -> None:
    """A guest's disk breaks, and its QEMU ends. An administrator repairs the disk later."""
    if host.running and world.disks is not None:
        sid = world.rng.choice(sorted(host.running))
        host.running.remove(sid)
        _later(world, partial(world.disks.repair, world.disks.damage(sid)), 0, max_s)


def dying_disk(world: World, host: Host) -> None:
    """A disk fails under a guest that goes on running. It works again at once, or much later."""
    if host.running and world.disks is not None:
        volume = world.disks.damage(world.rng.choice(sorted(host.running)))
        _later(world, partial(world.disks.repair, volume), 0, world.rng.choice((3, 200)))


def damaged_for_a_moment(world: World, host: Host) -> None:
    """A disk works again, and the node's daemons restart, just when HA begins to fail the guest over."""
    damaged_disk(world, host, 3.0)
    _later(world, partial(restart_daemons, world, host), 1, 3)


def migration(world: World, host: Host) -> None:
    """An administrator moves a guest."""
    sid = world.rng.choice(list(world.resources))
    world.changed_at = world.now
    world.orders.append(ResourceOrder(sid, Move(State.MIGRATE, host.name)))


def changed_votes(world: World, host: Host) -> None:
    """An administrator changes a node's votes from one to two, or from two to one."""
    view = world.store.views[host.name]
    if view is None or not view.quorate or host.name in world.store.broken:
        return
    votes = {**world.ballot.votes, host.name: 3 - world.ballot.votes[host.name]}
    world.ballot = Ballot(world.ballot.version + 1, votes, world.ballot.device_votes)
    world.reconnect()


def disarm(world: World, host: Host) -> None:
    """An administrator disarms HA for a while."""
    world.changed_at = world.now
    world.orders.append(ArmOrder(Disarm(freeze=world.rng.random() < 0.5)))

    def arm() -> None:
        world.changed_at = world.now
        world.orders.append(ArmOrder(None))

    _later(world, arm, 5, 60)


def maintenance(world: World, host: Host) -> None:
    """An administrator puts the node into maintenance for a while, and may reboot it meanwhile."""

    def order(*, on: bool) -> None:
        world.changed_at = world.now
        world.orders.append(MaintenanceOrder(host.name, on))

    order(on=True)
    if world.rng.random() < 0.5:
        _later(world, host.begin_reboot, 1, 20)
    _later(world, lambda: order(on=False), 5, 120)


def shutdown(world: World, host: Host) -> None:
    """The node shuts down or reboots. Its guests may take minutes."""
    rng = world.rng
    stops_at = world.now + rng.choice((0.1, 0.1, 8.0, 120.0))
    exit = Exit(rng.choice((Leaving.REBOOT, Leaving.POWER_OFF)), stops_at, rng.uniform(5, 90))
    host.begin_exit(exit, rng.choice(list(Policy)))


def shutdown_of_several(world: World, host: Host) -> None:
    """A UPS shuts all other nodes down, at once or one by one. The node itself may follow."""
    spread = world.rng.choice((0.0, 3.0, 20.0))
    for other in world.hosts.values():
        if other is not host or world.rng.random() < 0.5:
            _later(world, partial(shutdown, world, other), 0, spread)


def stop_services(world: World, host: Host) -> None:
    """An administrator stops the HA daemons of some nodes, and starts them again later."""
    spread = world.rng.choice((0.0, 10.0))
    for other in world.hosts.values():
        if other is host or world.rng.random() < 0.6:
            exit = Exit(Leaving.RESTART, 0.0, world.rng.choice((0.5, 8.0, 60.0)))
            _later(world, partial(other.begin_exit, exit, Policy.CONDITIONAL), 0, spread)


def cut_off_while_others_leave(world: World, host: Host) -> None:
    """The other nodes' daemons restart in order, and the node is cut off while it writes its waiver."""
    for other in world.hosts.values():
        if other is not host:
            other.begin_exit(Exit(Leaving.RESTART, 0.0, world.rng.choice((0.5, 4.0))), Policy.CONDITIONAL)
    _later(world, partial(_isolate, world, host), 0, 6)


def missing_bridge(world: World, host: Host) -> None:
    """The node loses the bridge of a guest that is on another node, and gets it back later."""
    sid = world.rng.choice(list(world.resources))
    if world.store.files.owners[sid].node != host.name:
        world.obstacles.change(sid, host.name, present=True)
        _later(world, partial(world.obstacles.change, sid, host.name, present=False), 5, 120)


def changed_times(world: World, host: Host) -> None:
    """A node switches between the short and the default timeouts."""
    host.wants_fast = not (host.wants_fast or world.shape.device)


def _connect(world: World, name: str, side: int) -> None:
    world.partition[name] = world.direct_partition[name] = side
    world.reconnect()


def switch_reboots(world: World, host: Host) -> None:
    """No node reaches any other, or the QDevice. The switch's ports return one after the other."""
    off_s, spread = world.rng.uniform(5, 90), world.rng.choice((1, 15, 80))
    for number, name in enumerate(world.hosts, 1):
        _connect(world, name, -number)
        _later(world, partial(_connect, world, name, 0), off_s, off_s + spread)


def flapping_link(world: World, host: Host) -> None:
    """The node's link goes down and up again, several times. Corosync may come back later than heartbeats."""
    at = 0.0
    for _ in range(world.rng.randint(2, 6)):
        world.at(at, partial(_connect, world, host.name, -9))
        at += world.rng.uniform(1, 20)
        world.at(at, partial(world.direct_partition.__setitem__, host.name, 0))
        at += world.rng.choice((0.0, 5.0))
        world.at(at, partial(_connect, world, host.name, 0))
        at += world.rng.uniform(0.5, 6)


def stalls_before_the_pause(world: World, host: Host) -> None:
    """The node is cut off, and its LRM hangs or is killed at about the time of the pause."""
    _isolate(world, host)
    _later(world, partial(world.rng.choice((pause_daemons, restart_daemons)), world, host), 4, 12)


def cut_off_during_a_start(world: World, host: Host) -> None:
    """A guest crashes, and its node is cut off while HA starts it again."""
    guest_crash(world, host)
    _later(world, partial(_isolate, world, host), 0, 2)


def guests_return_to_a_paused_node(world: World, host: Host) -> None:
    """The node is cut off. Then only Corosync returns, and an administrator moves its guests back."""
    _isolate(world, host)
    for sid in sorted(host.running):
        order = ResourceOrder(sid, Move(State.RELOCATE, host.name))
        for _ in range(8):
            _later(world, partial(world.orders.append, order), 20, 64)


def changed_obstacle(world: World, host: Host) -> None:
    """A guest of the node gets or loses a device that a pause would not stop."""
    host.can_pause = world.rng.random() < 0.7


def resume_by_user(world: World, host: Host) -> None:
    """A user tries to resume the node's guests."""
    for sid in sorted(host.running):
        host.pause.resume_by_user(sid)


def cut_off_for_good(world: World, host: Host) -> None:
    """The node is cut off, and is rescued later. This is the last fault of a walk."""
    world.log_event("fault", what="cut off for good")
    world.run(SETTLE_SECONDS)  # until the earlier faults have ended
    _connect(world, host.name, -9)
    world.run(world.rng.choice((10, 40)))
    if host.pause.is_whole:
        rescue(world, host)


def rescue(world: World, host: Host) -> None:
    """An administrator switches all other nodes off, and lets the node go on with its copy of the store."""
    for other in world.hosts.values():
        if other is not host:
            world.power_off(other)
    world.is_rescued = True
    world.run(5)
    if world.shape.replicas:
        host.pause.outdated.clear()  # a local disk still matches the guest's memory
    world.ignore_guests()
    world.store.files = host.files()
    world.store.form(View(frozenset({host.name}), True, world.now), {host.name: host.incarnation.boot})
    world.run(4)
    if host.pause.frozen & host.running and world.store.files.status.disarm is None:
        world.fail(f"{host.name} is rescued, and its guests stay paused")
    world.counts["rescued"] += 1


FAULTS = (
    changed_times,
    power_cut,
    blackout,
    freeze,
    freeze,
    pause_daemons,
    restart_daemons,
    partition,
    partition,
    corosync_partition,
    heartbeat_partition,
    corosync_down,
    restart_store,
    guest_crash,
    changed_votes,
    migration,
    migration,
    disarm,
    maintenance,
)
ORDERLY_ENDS = (shutdown, shutdown_of_several, stop_services)
SHUTDOWN_FAULTS = (*ORDERLY_ENDS, cut_off_while_others_leave) * 3
OUTAGE_FAULTS = (
    switch_reboots,
    flapping_link,
    stalls_before_the_pause,
    cut_off_during_a_start,
    guests_return_to_a_paused_node,
    changed_obstacle,
    resume_by_user,
) * 2
WATCHDOG_FAULTS = (killed_before_reset, cut_off_and_forgotten) * 2
