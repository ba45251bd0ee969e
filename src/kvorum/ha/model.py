"""Defines the terms of high availability: resources, their states, the nodes, and the manager's record.

A *resource* is a guest under HA, with an id such as ``vm:100``. The *manager*, also called CRM (cluster
resource manager), decides for the whole cluster. Each node has an *LRM* (local resource manager), which
starts, stops and moves that node's guests. All objects in this module are immutable.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from kvorum.core.guest_types import GuestType
from kvorum.guests.placement.model import Host, Tenant
from kvorum.replication.records.age_limit import is_too_old, span


def sid_of(vmid: int, type: GuestType) -> str:
    """Returns a guest's HA resource id, such as ``vm:100`` or ``ct:200``."""
    return f"{type.prefix}:{vmid}"


def sid_in(guests: Mapping[str, str], vmid: int, known: Container[str] = ()) -> str:
    """Returns the resource id of the guest that has ``vmid``. ``guests`` is the result of ``Store.guests``.

    An id without a configuration is a VM's, unless the resource ids in ``known`` have it as a container's.
    """
    if str(vmid) not in guests and (sid := sid_of(vmid, GuestType.CONTAINER)) in known:
        return sid
    return sid_of(vmid, GuestType.of_id(guests, vmid))


def names_other_type(guests: Mapping[str, str], sid: str) -> bool:
    """Returns whether a guest of the other type has a resource's number. HA leaves that guest alone."""
    return sid_in(guests, vmid_of(sid), (sid,)) != sid


def type_of(sid: str) -> GuestType:
    """Returns the type of guest that a resource id names."""
    return GuestType.CONTAINER if sid.partition(":")[0] == GuestType.CONTAINER.prefix else GuestType.VM


def label_of(sid: str) -> str:
    """Returns the name of a resource's guest in messages, such as ``CT 200``."""
    return type_of(sid).label(vmid_of(sid))


def vmid_of(sid: str) -> int:
    """Returns a resource's VM id."""
    return int(sid.partition(":")[2])


class Request(StrEnum):
    """The state that the administrator requests for a resource (``state`` in ha/resources.cfg)."""

    STARTED = "started"
    STOPPED = "stopped"
    """The guest is kept off. If its node fails, HA still moves the guest to another node."""
    DISABLED = "disabled"
    """The guest is kept off and stays where it is."""
    IGNORED = "ignored"
    """HA leaves the guest alone."""


class State(StrEnum):
    """The state of a resource in the manager's record."""

    REQUEST_START = "request_start"
    REQUEST_START_BALANCE = "request_start_balance"
    """The stopped guest moves to a less loaded or preferred node before it starts."""
    STARTED = "started"
    REQUEST_STOP = "request_stop"
    STOPPED = "stopped"
    MIGRATE = "migrate"
    RELOCATE = "relocate"
    """HA stops the guest, moves it, and starts it again."""
    FENCE = "fence"
    """The resource's node is lost. HA waits until the guest can no longer be running on that node."""
    RECOVERY = "recovery"
    """The resource waits for a node that is allowed to run it."""
    FREEZE = "freeze"
    """HA leaves the resource alone until the LRM of its node works again."""
    ERROR = "error"
    """HA leaves the resource alone until the administrator disables it."""


MOVING = frozenset({State.MIGRATE, State.RELOCATE, State.REQUEST_START_BALANCE})
"""The states in which a resource is moving to another node (``Status.target``)."""
MOVE_ATTEMPTS = 3
"""After this many failed moves in a row, a node in maintenance no longer waits for the guest to leave."""
IN_TRANSITION = frozenset({State.FENCE, State.RECOVERY, State.MIGRATE, State.RELOCATE})
"""HA can't be disarmed completely while a resource is in one of these states."""


class NodeState(StrEnum):
    """The state of a node in the manager's record."""

    UNKNOWN = "unknown"
    """The node is currently not in the quorate partition."""
    ONLINE = "online"
    MAINTENANCE = "maintenance"
    FENCE = "fence"
    """The node is lost, but its guests might still be running."""
    GONE = "gone"
    """The node was removed from the cluster."""


class Mode(StrEnum):
    """The state that a node's LRM reports."""

    ACTIVE = "active"
    RESTART = "restart"
    """The LRM is exiting and will start again. Meanwhile, HA leaves the node's resources alone."""
    SHUTDOWN = "shutdown"
    """The node shuts down, and its resources may be recovered on other nodes."""
    MAINTENANCE = "maintenance"
    DISARM = "disarm"


class Result(StrEnum):
    """The result of an order to an LRM."""

    OK = "ok"
    FAILED = "failed"
    WRONG_NODE = "wrong_node"
    """The reporting node neither has the guest's configuration nor runs the guest."""
    IGNORED = "ignored"
    """The LRM skipped an order to move a guest.

    For example, the order was meant for a stopped guest, but the guest is running.
    """
    DAMAGED = "damaged"
    """The start has failed for a missing or damaged local disk."""


@dataclass(frozen=True, slots=True)
class FailedDisk:
    """An LRM's report that a local disk has failed under a running guest, or that its storage is gone."""

    reason: str
    paused_at: float = 0.0
    """The time since which the guest has written nothing, in Unix seconds; 0 if it may still write."""


@dataclass(frozen=True, slots=True)
class Resource(Tenant):
    """A guest under HA, as ha/resources.cfg and the guest's own configuration describe it."""

    request: Request = Request.STARTED
    max_restart: int = 1
    """How many times a failed start is retried on the same node."""
    max_relocate: int = 1
    """How many other nodes HA tries if the guest fails to start."""
    lock: str = ""
    """The lock in the guest's configuration, such as ``backup``."""
    max_replica_age: int | None = None
    """How many seconds of writes a failover may lose. With ``None``, ``default_limits`` apply."""
    is_sync_limit: bool = False
    """Whether nobody has set ``max_replica_age``, and it is 0 because the guest has a synchronous job."""
    lags: Mapping[str, float] = field(default_factory=dict)
    """Maps each node whose replica does not have everything to the seconds of writes that it may lack."""
    default_limits: Mapping[str, float] = field(default_factory=dict)
    """The limit of each node in ``lags`` if nobody has set one. It forbids, and never permits a loss."""
    sleepers: frozenset[str] = frozenset()
    """The nodes that sleep or were off on purpose. Their replicas may be far older than the job promises."""
    is_intact: bool = False
    """Whether the guest's node leaves or has left in order, so that its disks are intact."""
    revision: int = field(default=1, compare=False)
    """The version of the guest's configuration in the store."""
    error: str = ""
    """Why the latest start, stop or move on the guest's node has failed, as that node reports it."""
    is_hopeless: bool = False
    """Whether that job would fail again with any node, until somebody changes the guest."""
    failed_disk: FailedDisk | None = None
    has_failed_disk: bool = False
    """Whether ``failed_disk`` is set, or ``Status.failed_disk``."""

    def with_failed_disk(self, report: FailedDisk | None, status: Status | None) -> Resource:
        """Returns the resource with what its node reports, and with what the manager has recorded."""
        if (
            status is None
            or status.state in (State.FENCE, State.RECOVERY)
            or not (report or status.failed_disk)
        ):
            return self
        return replace(self, failed_disk=report, has_failed_disk=True)

    @property
    def too_old(self) -> frozenset[str]:
        """The nodes whose replica HA must not use for a failover.

        A guest that shall stay off gains nothing from an older state, so it accepts no loss at all.
        Neither does a guest whose own disks are intact. A failed disk may work again, so a loss then needs
        an explicit limit. So does the replica of a node that has slept.
        """
        if self.is_intact or (self.has_failed_disk and self.max_replica_age is None) or not self.shall_run:
            return frozenset(self.lags)
        if self.max_replica_age is None:
            return frozenset(node for node in self.lags if node in self.sleepers or self._is_outdated(node))
        return frozenset(node for node, lag in self.lags.items() if is_too_old(lag, self.max_replica_age))

    def _is_outdated(self, node: str) -> bool:
        return is_too_old(self.lags[node], self.default_limits.get(node))

    def why_too_old(self, allowed: frozenset[str]) -> str:
        """Returns why a failover can't use the replicas on the allowed nodes; empty unless one is too old."""
        if not (nodes := self.too_old & allowed):
            return ""
        lag, node = min((self.lags[node], node) for node in nodes)
        accept = f"accept the loss with '{type_of(self.sid).go_back(vmid_of(self.sid))}'"
        if not self.shall_run:
            return (
                f"It shall stay off, and its replica on {node} may lack data, so HA leaves it on "
                f"{self.node} until somebody starts it."
            )
        if self.is_intact:
            return (
                f"Its replica on {node} lacks writes. After an orderly shutdown, it waits for "
                f"{self.node}, unless you {accept}."
            )
        if self.max_replica_age is None and self._is_outdated(node):
            return (
                f"Its replica on {node} is {span(lag)} behind, which is more than two of its job's intervals "
                f"and a day. It waits for {self.node}, unless you set max_replica_age, or {accept}."
            )
        if self.max_replica_age is None:
            doubt = "its disk may work again" if self.has_failed_disk else f"{node} has been off on purpose"
            return (
                f"Its replica on {node} is {span(max(lag, 1))} behind, and {doubt}. It "
                f"waits, unless you set max_replica_age, or {accept}."
            )
        if self.is_sync_limit:
            behind = f" ({span(lag)} behind)" if lag >= 1 else ""
            return (
                f"Its replica on {node} is not in sync{behind}, and a guest with a synchronous job accepts "
                f"no loss unless max_replica_age is set. It waits for {self.node}, unless you {accept}."
            )
        return (
            f"Its replica on {node} is {span(max(lag, 1))} behind, and max_replica_age allows "
            f"{span(self.max_replica_age or 0)}. It waits for {self.node}, unless you {accept}."
        )

    @property
    def shall_run(self) -> bool:
        """Whether HA is to keep the guest running."""
        return self.request is Request.STARTED

    @property
    def is_mounted(self) -> bool:
        """Whether ``pct mount`` has a stopped container's volumes. No watchdog ends that mount."""
        return self.lock == "mounted"


@dataclass(frozen=True, slots=True)
class Move:
    """An administrator's pending order to move a resource."""

    state: State
    """``MIGRATE`` or ``RELOCATE``."""
    target: str


@dataclass(frozen=True, slots=True)
class Stop:
    """An administrator's order to stop a resource within ``timeout`` seconds.

    A timeout of 0 forces the guest off at once.
    """

    timeout: int


@dataclass(frozen=True, slots=True)
class Status:
    """The manager's record of one resource."""

    state: State
    node: str
    """The node that is responsible for the guest."""
    uid: str = ""
    """The unique id of the current order to the LRM."""
    target: str = ""
    timeout: int | None = None
    order: Move | Stop | None = None
    seen: bool = False
    """Whether HA protects the guest. An unprotected guest may be running on a node whose watchdog is not
    armed.

    Protection begins when the node's LRM holds a lease and reports a result for the guest.
    """
    running: bool = False
    """Whether the LRM has reported that the guest runs."""
    failed_nodes: tuple[str, ...] = ()
    """The nodes on which the guest has failed to start since its last successful start."""
    maintenance_node: str = ""
    """The resource's original node, while that node is in maintenance. The resource returns to it later."""
    failed_moves: int = 0
    """The number of moves that have failed in a row."""
    retry_at: float = 0.0
    """The earliest time at which HA retries a failed move, in Unix seconds.

    This delay does not apply to a move that an administrator requests.
    """
    avoided_nodes: tuple[str, ...] = ()
    """The nodes on which the guest has failed to start, or on which its disk has failed.

    Once the guest has left such a node, HA chooses it last, so failback does not return the guest to it.
    A node leaves this list when it goes offline or into maintenance, or when the guest starts on it or
    migrates to it. Stopping the guest clears the list.
    """
    error: str = ""
    """Why the latest start, stop or move has failed. The next successful one clears it."""
    refused_revision: int = 0
    """The ``Resource.revision`` with which a move was refused for good, or 0.

    HA moves the guest again only after its configuration has changed, after a stop, or on an order.
    """
    damaged: bool = False
    """Whether a local disk of the guest is missing or damaged.

    In ``request_stop``, HA waits for the node to confirm that the guest stays off, and then fails it over.
    In ``error``, HA waits for a replica that it may use.
    """
    failed_disk: bool = False
    """Whether ``damaged`` stands for a ``FailedDisk``. In ``request_stop``, the node ends such a guest."""
    damaged_at: float = 0.0
    """When a damaged disk was first reported, in Unix seconds, or 0 if the guest may have run since.

    The guest's replicas fall no further behind after this time.
    """
    tried_replicas: tuple[str, ...] = ()
    """The nodes to which the guest has failed over because of a damaged disk, since it last ran."""
    recovered_from: str = ""
    """The node from which HA has just recovered the guest. HA's decisions don't depend on it.

    It stays until the guest runs and that node is back, or until the resource gets another order.
    The orders that follow a failed start keep it.
    """

    @property
    def locations(self) -> tuple[str, ...]:
        """The nodes on which the guest takes memory. Its destination comes last."""
        if self.state in (State.STOPPED, State.REQUEST_START):
            return ()
        if self.state is State.REQUEST_START_BALANCE:
            return (self.target,)
        return (self.node, self.target) if self.state in MOVING else (self.node,)

    @property
    def could_not_start(self) -> bool:
        """Whether HA has given up after failed starts. A user's start then makes it try again."""
        return self.state is State.ERROR and bool(self.failed_nodes) and not self.damaged

    @property
    def is_stranded(self) -> bool:
        """Whether the guest stays on its node in maintenance, so that nobody should wait for it to leave."""
        # If a move is possible, the HA manager begins it as soon as it sets ``maintenance_node``.
        unmoved = self.state is State.STARTED and self.maintenance_node == self.node
        return unmoved and (bool(self.refused_revision) or not 0 < self.failed_moves < MOVE_ATTEMPTS)


@dataclass(frozen=True, slots=True)
class Disarm:
    """The state of HA while it is disarmed in the whole cluster."""

    freeze: bool
    """Whether HA freezes its guests while it is disarmed.

    HA leaves a frozen guest as it is, but commands for the guest must still go through HA. If ``freeze`` is
    false, administrators may start, stop and move guests directly.
    """
    complete: bool = False
    """Whether every LRM has disarmed its watchdog."""


@dataclass(frozen=True, slots=True)
class ManagerStatus:
    """Everything that the HA manager remembers between its rounds of decisions (ha/manager_status)."""

    resources: Mapping[str, Status] = field(default_factory=dict)
    nodes: Mapping[str, NodeState] = field(default_factory=dict)
    maintenance: frozenset[str] = frozenset()
    """The nodes that an administrator has put into maintenance."""
    disarm: Disarm | None = None
    uneven_since: float = 0.0
    """The time at which the load became uneven, in Unix seconds, or 0 if it is even."""
    number: int = 0
    """The counter from which each new ``Status.uid`` is generated."""


@dataclass(frozen=True, slots=True)
class Node(Host):
    """The state of a node at the beginning of a round."""

    member: bool = True
    """Whether the node is in the quorate partition."""
    silent: bool = False
    """Whether the node counts as lost (see ``fencing.Judge.silent``).

    A lost node is outside the quorate partition. For ``Timing.silence`` seconds, its heartbeats have been
    missing or have said that its HA guests are stopped.
    """
    fenced: bool = False
    """Whether all guests that HA protected on this node have certainly stopped (see ``fencing``)."""
    off: bool = False
    """Whether all of the node's guests have certainly stopped.

    This is true if HA has marked the node as lost, and the node has since rebooted or been switched off by a
    fence agent.
    """
    mode: Mode = Mode.ACTIVE
    results: Mapping[str, Result] = field(default_factory=dict)
    """The results that the node's LRM reports, by the ``uid`` of each order."""
    needs_agent: bool = False
    """Whether the node is never ``fenced`` by waiting, because it requires its fence agent to succeed."""
    has_waiver: bool = False
    """Whether the node may run guests without an armed watchdog (see ``departure``)."""
    lacks_lrm: bool = False
    """Whether the node is in the quorate partition, but is no ``member`` because its LRM does not run."""
    is_leaving: bool = False
    """Whether the node is shutting down or rebooting."""
    has_grace: bool = False
    """Whether the node does not count as lost yet, although it may be ``silent`` (see ``pause.Grace``)."""


@dataclass(frozen=True, slots=True)
class Event:
    """A decision or observation of a round, for the log. The module ``sentences`` turns it into text."""

    kind: str
    facts: Mapping[str, object] = field(default_factory=dict)


def shown_state(resource: Resource | None, status: Status | None) -> str:
    """Returns a resource's state in one word, such as ``starting``.

    The word depends on the requested state (in ``resource``) and on the current state (in ``status``).
    """
    if resource is None:
        return "deleting"
    if resource.request is Request.IGNORED:
        return "ignored"
    if status is None:
        return "queued"
    if status.state is State.STARTED:
        if resource.request is not Request.STARTED:
            return "stopping"
        return "started" if status.running else "starting"
    if status.state is State.REQUEST_STOP and status.damaged:
        return str(State.RECOVERY)
    if status.state is State.STOPPED and resource.request is Request.DISABLED:
        return "disabled"
    return str(status.state)
