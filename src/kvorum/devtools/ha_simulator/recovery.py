"""Checks that HA has recovered the guests of a simulated cluster in time."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from kvorum.ha.model import State

if TYPE_CHECKING:
    from kvorum.devtools.ha_simulator.walk import World

RECOVERY_DEADLINE_SECONDS = 35.0
"""The deadline for recovery, in seconds after the last failure or repair.

By then, every guest that can run must be running. The longer wait for a slow watchdog is added.
"""


def check_recovery(world: World) -> None:
    """Raise ``Violation`` if HA has not recovered within ``RECOVERY_DEADLINE_SECONDS``.

    Every guest that can run must be running, as a last resort on a node in maintenance. Such a node must
    have no movable guests.
    """
    late = max(world.store.files.late_resets.values(), default=0.0)
    delay = world.timing.wait_for(late) - world.timing.fenced
    if world.now - world.changed_at < RECOVERY_DEADLINE_SECONDS + delay:
        return
    members = frozenset[str]()
    for name, host in world.hosts.items():
        view = world.store.views[name]
        works = host.power and not host.frozen and host.liveness is not None
        if view is not None and view.quorate and name not in world.store.broken and works:
            members = view.members
    exits = [host.exit for host in world.hosts.values() if host.exit is not None]
    is_going = any(exit.stops_at or exit.lingers_since is not None for exit in exits)
    is_going = is_going or any(host.is_stopped or host.starting for host in world.hosts.values())
    if world.store.files.status.disarm is not None or world.orders or is_going:
        return
    if not members or any(len(world.hosts[name].ballots) > 1 for name in members):
        return  # no quorum, or an absent node does not know the latest votes yet
    world.counts["checked"] += 1
    _check_protection(world, members)
    running = Counter(sid for host in world.hosts.values() for sid in host.running - host.pause.frozen)
    leaving = {name for name in members if (agent := world.hosts[name].agent) and agent.leaving}
    in_maintenance = members & world.store.files.status.maintenance
    targets = members - in_maintenance - leaving
    for sid in world.resources:
        status = world.store.files.status.resources.get(sid)
        if status and status.node in in_maintenance and status.state not in (State.RECOVERY, State.ERROR):
            if (
                _can_run(world, sid, targets)
                and not status.failed_moves
                and sid not in world.obstacles.pinned
            ):
                world.fail(f"{sid} stays on {status.node}, which is in maintenance: {status}")
        elif running[sid] == 0 and not _can_run(world, sid, members - leaving):
            continue
        is_unprotected = status and (not status.seen or status.node in world.store.files.waivers)
        if running[sid] == 0 and status and is_unprotected and status.node not in members:
            continue  # its node was lost with a disarmed watchdog, so the guest may still run there
        if running[sid] == 0 and world.shape.virtual and status and status.state is State.FENCE:
            continue  # its node requires a fence agent, which may fail again and again
        if running[sid] != 1 and not (status and _may_keep_guests(world, status.node, members)):
            problem = f"{sid} runs {running[sid]} times after {RECOVERY_DEADLINE_SECONDS:g} s"
            world.fail(f"{problem}: {status}")


def _can_run(world: World, sid: str, nodes: frozenset[str]) -> bool:
    usable = nodes - world.obstacles.nodes(sid, world.store.files.owners[sid].node)
    return bool(usable) if world.disks is None else world.disks.has_data_on(sid, usable)


def _check_protection(world: World, members: frozenset[str]) -> None:
    """Raise ``Violation`` if a member still has its waiver, although the other nodes are back."""
    for name in sorted(members & world.store.files.waivers.keys()):
        if world.hosts[name].exit is None:
            world.fail(f"{name} still has a waiver, so its guests are unprotected")


def _may_keep_guests(world: World, node: str, members: frozenset[str]) -> bool:
    """Returns whether a node outside the quorate membership is allowed to keep its guests.

    This is the case if the node has at least one guest and its heartbeats still reach a member. A guest that
    is paused at the end of a migration counts too: its node can't learn the outcome without quorum.
    """
    host = world.hosts[node]
    is_reachable = any(world.reaches(host, world.hosts[name]) for name in members)
    has_guests = bool(host.guests_with_process()) and not host.pause.is_whole
    return node not in members and is_reachable and has_guests and host.liveness is not None
