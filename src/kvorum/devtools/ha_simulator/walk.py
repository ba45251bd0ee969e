"""Simulates a cluster whose nodes, networks, clocks and daemons fail at random.

    world = World(random.Random(seed), Shape(nodes=3))
    world.run(600)

``run`` raises ``Violation`` as soon as a guest runs on two nodes, a guest that could run stays off, or a
node is reset needlessly. Other modules take part: ``faults`` injects the failures, ``corosync`` decides which
nodes are members, ``pause`` checks paused guests, and ``recovery`` checks that guests restart in time.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import NoReturn

from kvorum.devtools.ha_simulator.corosync import Corosync
from kvorum.devtools.ha_simulator.disks import Disks
from kvorum.devtools.ha_simulator.host import Exit, Host
from kvorum.devtools.ha_simulator.obstacles import Obstacles
from kvorum.devtools.ha_simulator.recovery import check_recovery
from kvorum.devtools.ha_simulator.store import Answer, Store
from kvorum.guests.placement.affinity import Constraints
from kvorum.ha.agent import Leaving
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.heartbeat import Beat
from kvorum.ha.fencing.timing import FAST, Timing
from kvorum.ha.manager.crm import Owner, StoredState, Transaction
from kvorum.ha.manager.orders import Order
from kvorum.ha.model import Request, Resource

AGENT_SECONDS = (0.2, 6.0)
"""The minimum and maximum seconds that a fence agent needs to switch a node off."""
AGENT_FAILS = 0.3
"""The probability that a fence agent fails."""
RESET_SECONDS = 12.0
"""It is a ``Violation`` to reset a node that has been healthy for more than this many seconds.

The delay of a slow watchdog is added.
"""


class Violation(AssertionError):
    """HA broke a guarantee. The attribute ``events`` lists the events that led up to the violation."""

    def __init__(self, world: World, message: str) -> None:
        super().__init__(f"{world.now:.1f} s: {message}")
        self.events = world.events


@dataclass(frozen=True, slots=True)
class Shape:
    """The kind of cluster that is simulated."""

    nodes: int = 3
    guests: int = 4
    device: bool = False
    """Whether there is a quorum device with a vote."""
    agents: bool = False
    """Whether the nodes have fence agents, which may fail."""
    fast: bool = False
    """Whether all nodes use the short timeouts. Has no effect with a quorum device."""
    replicas: bool = False
    """Whether the guests have local disks, which replication jobs copy to other nodes."""
    damage: bool = False
    """Whether local disks break while their nodes stay up. Needs ``replicas``."""
    watchdogs: bool = False
    """Whether each boot gives a node other watchdogs (``watchdog.MIXED``). Otherwise it has softdog."""
    virtual: bool = False
    """Whether the nodes are VMs that the hypervisor may pause, and require their agents. Needs ``agents``."""
    obstacles: bool = False
    """Whether some nodes lack what a guest needs, such as a bridge."""
    shutdowns: bool = False
    """Whether nodes and their HA daemons also end in an orderly way, alone or together."""
    ports: bool = False
    """Whether firewalls drop the heartbeats' datagrams now and then."""
    pauses: bool = False
    """Whether the nodes can pause their guests, and the switch reboots. Otherwise they are always reset."""
    calm: bool = False
    """Whether nothing else happens than these orderly ends. Every reset is then a ``Violation``."""


class World:
    """The cluster, and everything that happens in it."""

    def __init__(self, rng: random.Random, shape: Shape, timing: Timing | None = None) -> None:
        self.rng, self.shape, self.timing = rng, shape, timing or Timing()
        names = [f"n{number}" for number in range(1, shape.nodes + 1)]
        self.ballot = Ballot(1, dict.fromkeys(names, 1), int(shape.device))
        self.now = 0.0
        self.resources = {f"vm:{100 + n}": Resource(f"vm:{100 + n}") for n in range(shape.guests)}
        self.constraints = Constraints()
        self.orders: list[Order] = []
        self.moving: dict[str, str] = {}
        """The guests that are paused for a migration, each with its source node."""
        owners = {sid: Owner(names[n % len(names)], 1) for n, sid in enumerate(self.resources)}
        self.store = Store(
            StoredState(owners=owners, needs_agent=frozenset(names if shape.virtual else ())), names
        )
        self.hosts = {name: Host(name, self, rate=1 + rng.uniform(-0.002, 0.002)) for name in names}
        for host in self.hosts.values():
            host.wants_fast = shape.fast and not shape.device
            host.can_pause = shape.pauses
        self.partition = dict.fromkeys(names, 0)
        """Each node's partition number in Corosync's network.

        Nodes with the same number reach each other. A negative number isolates a node.
        """
        self.direct_partition = dict.fromkeys(names, 0)
        """Each node's partition number for direct heartbeats. Nodes with the same number reach each other."""
        self.missed_by: Callable[[Beat], Collection[str]] = lambda beat: ()
        """Returns the nodes for which a firewall drops a heartbeat's datagram."""
        self._missed: dict[str, Collection[str]] = {}
        self.counts = Counter[str]()
        self.events: list[dict[str, object]] = []
        self.outages: list[float] = []
        """The downtime of each guest that was recovered after a power loss, in seconds.

        A downtime is not recorded if another failure or a repair happened during it.
        """
        self.changed_at = 0.0
        """The time of the last failure or repair."""
        self.is_rescued = False
        """Whether an administrator has switched all nodes but one off, and has given that one quorum."""
        self.disks = Disks(self, list(owners.items())) if shape.replicas else None
        if self.disks is not None:
            self.store.on_commit = self.disks.committed
        self.obstacles = Obstacles(self, owners)
        self._off_since: dict[str, float] = {}
        self._owners: Mapping[str, Owner] = {}
        self._located: dict[str, Resource] = {}
        self._last_unhealthy_at = dict.fromkeys(names, 0.0)
        self.corosync = Corosync(self)
        self._queue: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()

    # Time

    def at(self, delay: float, action: Callable[[], None]) -> None:
        """Run an action after ``delay`` seconds."""
        heapq.heappush(self._queue, (self.now + delay, next(self._order), action))

    def run(self, seconds: float) -> None:
        """Let ``seconds`` pass."""
        if not self._queue:
            for host in self.hosts.values():
                host.boot()
                self.at(self.rng.random(), partial(self._tick, host))
            self.reconnect()
            if self.disks is not None:
                self.disks.replicate()
        end = self.now + seconds
        while self._queue and self._queue[0][0] <= end:
            self.now, _, action = heapq.heappop(self._queue)
            action()
        self.now = end
        if not self.is_rescued:
            check_recovery(self)

    def log_event(self, kind: str, **facts: object) -> None:
        """Record an event."""
        self.counts[kind] += 1
        self.events.append({"t": round(self.now, 3), "kind": kind, **facts})

    def fail(self, message: str) -> NoReturn:
        """Raise ``Violation``."""
        raise Violation(self, message)

    def _tick(self, host: Host) -> None:
        self.at(FAST.interval if host.fast else 1.0, partial(self._tick, host))
        self.check_watchdog(host)
        holds = host.liveness is not None and host.liveness.lease.holds(host.clock())
        # A short watchdog leaves no time to renew a lease that has just ended.
        holds = holds and not host.has_short_times
        if host.frozen or not (holds or self._is_healthy(host)):
            self.note_unhealthy(host)
        if host.power and not host.frozen:
            host.tick()

    # The network

    def reaches(self, source: Host, target: Host) -> bool:
        """Returns whether ``source``'s heartbeats reach ``target``, directly or through the store."""
        if target.name in self._missed.get(source.name, ()):
            if source.name in self.store.broken:
                return False
        elif self.direct_partition[source.name] == self.direct_partition[target.name]:
            return True
        side, view = self.partition[source.name], self.store.views[source.name]
        same = side >= 0 and side == self.partition[target.name]
        return same and view is not None and target.name in view.members

    def broadcast_beat(self, source: Host, beat: Beat) -> None:
        """Send a heartbeat to all other nodes. Some arrive late."""
        missed = self._missed[source.name] = self.missed_by(beat)
        for target in self.hosts.values():
            if target is source or not self.reaches(source, target):
                continue
            if target.name in missed:
                target.published[source.name] = beat
            elif self.rng.random() < 0.01:
                delay = self.rng.choice((0.3, 2.0, 8.0))
                self.at(delay, partial(self._deliver, target, beat))
                for host in (source, target):
                    if host.has_short_times:  # short times need heartbeats without delays
                        self.note_unhealthy(host)
            else:
                self._deliver(target, beat)

    def _deliver(self, target: Host, beat: Beat) -> None:
        if target.frozen:
            target.inbox.append(beat)
        elif target.power:
            target.receive_beat(beat, direct=True)

    def send(self, host: Host, change: Transaction, on_answer: Answer) -> None:
        """Send a node's change to the store. ``on_answer`` learns whether the change was committed.

        While Corosync is forming a new membership, delivery is random. The change may be lost, reach only the
        sender's partition, or reach all nodes.
        """
        draw, reached = self.rng.random(), list(self.hosts)
        if draw < 0.3:
            reached = []
        elif draw < 0.8:
            side = self.partition[host.name]
            reached = [name for name in reached if name == host.name or 0 <= side == self.partition[name]]
        self.store.send(host.name, host.incarnation.boot, change, on_answer, reached)

    def reconnect(self) -> None:
        """Let Corosync form new memberships after a failure or a repair."""
        self.changed_at = self.now
        self.corosync.regroup()

    # Guests

    def resources_with_nodes(self, owners: Mapping[str, Owner]) -> dict[str, Resource]:
        """Returns the resources by id, each with ``node`` set to the node that has its configuration."""
        if owners is not self._owners:
            self._owners = owners
            self._located = {
                sid: replace(resource, node=owners[sid].node) for sid, resource in self.resources.items()
            }
        resources = self._located
        if self.disks is not None:
            resources = {sid: self.disks.described(resource) for sid, resource in resources.items()}
        if self.obstacles.pairs:
            resources = {sid: replace(r, fit=self.obstacles.fit(sid, r.node)) for sid, r in resources.items()}
        return resources

    def ignore_guests(self) -> None:
        """Let HA ignore all guests, as a rescue does."""
        self.resources = {sid: replace(r, request=Request.IGNORED) for sid, r in self.resources.items()}
        self._owners = {}

    def start(self, host: Host, sid: str) -> None:
        """Start a guest on ``host``. Raises ``Violation`` if the guest is already running or migrating."""
        for other in self.hosts.values():
            self.check_watchdog(other)
            other.pause.check_start_elsewhere(sid, host.name)
        if sid in self.moving:
            raise Violation(self, f"{sid} starts on {host.name} while {self.moving[sid]} migrates it")
        if self.disks is not None:
            self.disks.check_start(host, sid)
        host.running.add(sid)
        since = self._off_since.pop(sid, None)
        self.log_event("service_started", service=sid, node=host.name)
        if since is not None and self.changed_at <= since:
            self.outages.append(self.now - since)

    def arrive(self, source: Host, target: str, sid: str) -> None:
        """Let a migrated guest run on its target, if the target is reachable and has a lease."""
        host = self.hosts[target]
        if self.ready(target) and self.reaches(source, host) and not host.pause.refuses_start(sid):
            self.start(host, sid)

    def ready(self, node: str) -> bool:
        """Returns whether a node may run guests now."""
        host = self.hosts[node]
        self.check_watchdog(host)
        works = host.power and not host.frozen and host.armed and not host.pause.is_whole
        return works and host.liveness is not None and host.liveness.lease.holds(host.clock())

    # Failures

    def note_unhealthy(self, host: Host) -> None:
        """Note that a node has a reason to be reset now."""
        self._last_unhealthy_at[host.name] = self.now

    def check_watchdog(self, host: Host) -> None:
        """Let the node's watchdog fire if it was not fed in time."""
        if host.power and host.armed and self.now > host.resets_at:
            self.reset(host, "its watchdog was not fed")

    def reset(self, host: Host, reason: str) -> None:
        """Reset a node, which then boots again."""
        if self.shape.calm:
            raise Violation(self, f"{host.name} is reset, although all nodes left in order: {reason}")
        if self.now - self._last_unhealthy_at[host.name] > RESET_SECONDS + max(
            0.0, host.real_timeout - self.timing.watchdog
        ):
            raise Violation(self, f"{host.name} is reset without need: {reason}")
        self.log_event("reset", node=host.name, reason=reason)
        self.reboot(host)

    def reboot(self, host: Host) -> None:
        """Switch a node off, and on again a little later."""
        self.power_off(host)
        self._off_since.clear()
        self.at(self.rng.uniform(5, 40), partial(self.power_on, host))

    def end_daemons(self, host: Host, exit: Exit) -> None:
        """End a node's HA daemons in an orderly way. A node that shuts down goes off a little later."""
        host.stop_daemons()
        host.is_stopped, self.changed_at, incarnation = True, self.now, host.incarnation

        def go_on() -> None:
            if not host.is_stopped or host.incarnation != incarnation:
                return
            if exit.reason is Leaving.RESTART:
                host.start_daemons()
                self.changed_at = self.now
            else:
                self.log_event(str(exit.reason), node=host.name)
                self.power_off(host)
                self._off_since.clear()
                self.at(exit.down_s, partial(self.power_on, host))

        self.at(exit.down_s if exit.reason is Leaving.RESTART else self.rng.choice((0.0, 2.0, 15.0)), go_on)

    def run_fence_agent(self, source: Host, name: str, version: int, on_end: Callable[[bool], None]) -> None:
        """Simulate a fence agent that runs on ``source``. The agent takes some time and may fail.

        ``name`` is the node to switch off, and ``version`` is the version of that node's fencing record. The
        agent is cancelled if the record changes or disappears, or if ``source`` loses quorum.
        """
        fails = self.rng.random() < AGENT_FAILS

        def end() -> None:
            host = self.hosts[name]
            if fails or self.cancels_agent(source, name, version) or not source.power or source.frozen:
                on_end(False)
                return
            self.check_watchdog(host)
            # A node that has not noticed yet that it is cut off can't know that it should cancel its agent.
            if host.power and self._is_healthy(host) and source.name not in self.store.broken:
                raise Violation(self, f"{name} is switched off without need")
            self.log_event("switched_off", node=name, by=source.name)
            self.power_off(host)
            on_end(True)

        self.at(self.rng.uniform(*AGENT_SECONDS), end)

    def cancels_agent(self, source: Host, name: str, version: int) -> bool:
        """Returns whether ``source`` has ended the fence agent that it runs for the node ``name``."""
        record, view = source.files().records.get(name), self.store.views[source.name]
        return record is None or record.version != version or view is None or not view.quorate

    def power_off(self, host: Host) -> None:
        """Switch a node off."""
        if host.power:
            self._off_since.update(dict.fromkeys(host.running, self.now))
            for sid in [sid for sid, source in self.moving.items() if source == host.name]:
                del self.moving[sid]
            host.cut_power()
            self.reconnect()

    def power_on(self, host: Host) -> None:
        """Switch a node on. After a rescue, the nodes that are off stay off."""
        if not (host.power or self.is_rescued):
            host.boot()
            self.note_unhealthy(host)
            self.reconnect()

    def _is_healthy(self, host: Host) -> bool:
        """Returns whether a majority can confirm the node's heartbeats now."""
        if host.liveness is None or host.name in self.store.files.records:
            return False
        confirming = [
            other.name
            for other in self.hosts.values()
            if other is host
            or (
                other.power
                and not other.frozen
                and other.liveness is not None
                and other.liveness.confirms(host.name)
                and self.reaches(host, other)
                and self.reaches(other, host)
            )
        ]
        view = self.store.views[host.name]
        device = view is not None and view.quorate and host.name not in self.store.broken
        return host.liveness.ballots.majority(confirming, device=device)

    def services(self) -> dict[str, dict[str, str]]:
        """Returns the state and the node of each resource."""
        resources = self.store.files.status.resources
        return {sid: {"state": str(status.state), "node": status.node} for sid, status in resources.items()}
