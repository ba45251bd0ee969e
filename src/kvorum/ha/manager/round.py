"""Holds the data for one round of the HA manager.

In each round, the manager reads the ``Facts``, updates a copy of its ``ManagerStatus``, and makes decisions.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from kvorum.guests.placement.affinity import Constraints
from kvorum.guests.placement.board import Board, Scheduler
from kvorum.ha.manager.orders import Order
from kvorum.ha.manager.waits import Cause, Wait
from kvorum.ha.model import (
    MOVING,
    Event,
    ManagerStatus,
    Mode,
    Node,
    NodeState,
    Request,
    Resource,
    Result,
    State,
    Status,
)


@dataclass(frozen=True, slots=True)
class Facts:
    """The input of one round of the manager's decisions."""

    nodes: Mapping[str, Node]
    """The cluster's current nodes, by name. HA treats any other node as removed and switched off."""
    resources: Mapping[str, Resource]
    constraints: Constraints = field(default_factory=Constraints)
    scheduler: Scheduler = field(default_factory=Scheduler)
    orders: Sequence[Order] = ()
    now: float = 0.0
    """Unix seconds."""
    round_seconds: float = 10.0
    """The assumed length of a round in seconds. It converts ``Scheduler.hold`` from rounds to seconds."""


class Lock(StrEnum):
    """What happens to a guest's configuration lock when HA moves the guest away from a lost node."""

    NONE = "none"
    REMOVE = "remove"
    """The lock is removed, because the interrupted operation that held it has left nothing to repair."""
    SETTLE = "settle"
    """The lock stays. The new node completes or undoes the interrupted operation, then starts the guest."""
    KEEP = "keep"


LOCKS = {
    "": Lock.NONE,
    "backup": Lock.REMOVE,
    "migrate": Lock.REMOVE,
    "mounted": Lock.REMOVE,
    "snapshot": Lock.SETTLE,
    "snapshot-delete": Lock.SETTLE,
    "rollback": Lock.SETTLE,
    "suspending": Lock.SETTLE,
}
"""What happens to each kind of lock when HA moves a guest away from a lost node.

All other locks stay. A guest with the lock ``suspended`` resumes on its new node. A guest with a lock that
Kvorum does not know fails to start.
"""
UNFINISHED = frozenset({"create", "clone"})
"""The locks of a guest that is still being created. HA does not take over a guest with such a lock."""


@dataclass(frozen=True, slots=True)
class Takeover:
    """The decision to move a guest's configuration from a lost node, or from a node with a damaged disk.

    The move is written in the same transaction as the HA manager's state (``ManagerStatus``). The transaction
    fails if the guest's configuration has changed in the meantime. It also fails after a change to the record
    that marks the node as lost (its fencing record).
    """

    sid: str
    source: str
    target: str
    lock: Lock
    point: float | None = None
    """The time of the restore point from which the guest restarts, in Unix seconds.

    ``None`` if the guest keeps its own disks and needs no replica.
    """
    is_damaged: bool = False
    """Whether the source is not fenced, but has confirmed that the guest with the damaged disk stays off."""


@dataclass(frozen=True, slots=True)
class Decisions:
    """The decisions of a round. The caller writes them atomically, in one transaction."""

    status: ManagerStatus
    takeovers: tuple[Takeover, ...] = ()
    requests: Mapping[str, Request] = field(default_factory=dict)
    """The new requested states to write to ha/resources.cfg, by resource id."""
    fence: frozenset[str] = frozenset()
    """The nodes that need a fencing record."""
    events: tuple[Event, ...] = ()
    waiting: Mapping[str, Wait] = field(default_factory=dict)
    """What each resource is waiting for."""
    next_round_at: float | None = None
    """When the manager must decide again even if nothing has changed, in Unix seconds."""


class Round:
    """Holds the HA manager's changing state and decisions while one round is in progress."""

    def __init__(self, status: ManagerStatus, facts: Facts) -> None:
        self.facts = facts
        self.before = status
        self.nodes = dict(status.nodes)
        self.resources = facts.resources
        self.statuses = dict(status.resources)
        self.maintenance = set(status.maintenance)
        self.disarm = status.disarm
        self.uneven_since = status.uneven_since
        self.number = status.number
        self.takeovers: list[Takeover] = []
        self.requests: dict[str, Request] = {}
        self.events: list[Event] = []
        self.waiting: dict[str, Wait] = {}
        self.confirmed_off = set[str]()
        """The lost nodes that an administrator has confirmed to be off."""
        self.next_round_at: float | None = None
        self.changed = set[str]()
        """The resources whose record has changed in the current pass over the resources."""
        self.board = Board((), {}, facts.constraints, facts.scheduler)

    def build_board(self) -> None:
        """Build this round's ``Board``, which tracks which resources are on which online nodes."""
        online = (node for name, node in self.facts.nodes.items() if self.online(name))
        spare = [node for node in self.facts.nodes.values() if self._is_last_resort(node)]
        self.board = Board(online, self.resources, self.facts.constraints, self.facts.scheduler, spare)
        for sid, status in self.statuses.items():
            self.board.place(sid, status)

    def _is_last_resort(self, node: Node) -> bool:
        """Returns whether a node could run guests, although an administrator has put it into maintenance."""
        works = node.mode is Mode.MAINTENANCE and not node.is_leaving
        return works and node.name in self.maintenance and self.up_in_maintenance(node.name)

    def log_event(self, kind: str, **facts: object) -> None:
        """Record an event for the log."""
        self.events.append(Event(kind, facts))

    def online(self, node: str) -> bool:
        """Returns whether a node may get resources."""
        return self.nodes.get(node) is NodeState.ONLINE

    def lost(self, node: str) -> bool:
        """Returns whether a node has been silent for so long that its guests must be recovered."""
        return self.is_silent(node) and (not self.has_grace(node) or node in self.confirmed_off)

    def is_silent(self, node: str) -> bool:
        """Like ``lost``, but ignores a grace."""
        observed = self.facts.nodes.get(node)
        return observed is None or observed.silent

    def has_grace(self, node: str) -> bool:
        """Returns whether HA still waits for a node after an outage of the whole cluster."""
        observed = self.facts.nodes.get(node)
        return observed is not None and observed.has_grace

    def fenced(self, node: str) -> bool:
        """Returns whether all guests that HA protected on the node have certainly stopped."""
        observed = self.facts.nodes.get(node)
        return observed is None or observed.fenced or observed.off or node in self.confirmed_off

    def off(self, node: str) -> bool:
        """Returns whether all guests on the node have certainly stopped, even those not protected by HA."""
        observed = self.facts.nodes.get(node)
        return observed is None or observed.off or node in self.confirmed_off

    def is_protected(self, sid: str) -> bool:
        """Returns whether a watchdog ends the guest when its node loses the lease."""
        status = self.statuses[sid]
        observed = self.facts.nodes.get(status.node)
        is_waived = observed is not None and observed.has_waiver
        return status.seen and not is_waived and not self.is_mounted(sid)

    def is_mounted(self, sid: str) -> bool:
        """Returns ``Resource.is_mounted``. While HA is disarmed, a status can outlive its resource."""
        return sid in self.resources and self.resources[sid].is_mounted

    def is_rejoining(self, node: str) -> bool:
        """Returns whether a node has just rejoined the cluster, and may get resources in the next round."""
        observed = self.facts.nodes.get(node)
        if observed is None or not observed.member:
            return False
        return self.nodes.get(node) not in (NodeState.ONLINE, NodeState.MAINTENANCE)

    def awaits_lrm(self, sid: str) -> bool:
        """Returns whether a resource has waited for its node, which is back but does not run its LRM yet.

        The LRM starts only after the node's guests with ``onboot``, so this can last for minutes.
        """
        before = self.before.resources.get(sid)
        if before is None or before.state is not State.RECOVERY:
            return False
        observed = self.facts.nodes.get(before.node)
        return observed is not None and observed.lacks_lrm

    def up_in_maintenance(self, node: str) -> bool:
        """Returns whether a node is up, and hands its guests over to the other nodes."""
        observed = self.facts.nodes.get(node)
        member = observed is not None and observed.member
        return member and self.nodes.get(node) is NodeState.MAINTENANCE

    def result(self, status: Status) -> Result | None:
        """Returns the result of a resource's latest order, or ``None`` until the node reports one."""
        node = self.facts.nodes.get(status.node)
        return node.results.get(status.uid) if node else None

    def change(
        self,
        sid: str,
        state: State,
        *,
        node: str = "",
        target: str = "",
        timeout: int | None = None,
        failed_nodes: tuple[str, ...] | None = None,
        maintenance_node: str | None = None,
        damaged: bool = False,
    ) -> None:
        """Set a resource's state, and order its node's local resource manager (LRM) to apply that state.

        Each order gets a new ``uid``, so the LRM acts even if the state has not changed.
        """
        old = self.statuses[sid]
        self.number += 1
        moves = state in MOVING or old.state in MOVING
        is_failing = (failed_nodes or old.failed_nodes) and state in (State.STARTED, State.ERROR, *MOVING)
        new = Status(
            state,
            node or old.node,
            f"{self.number:x}",
            target,
            timeout,
            seen=old.seen and state is not State.FREEZE,  # a frozen guest's watchdog may be disarmed
            running=moves and old.running,
            failed_moves=old.failed_moves,
            retry_at=old.retry_at,
            failed_nodes=old.failed_nodes if failed_nodes is None else failed_nodes,
            maintenance_node=old.maintenance_node if maintenance_node is None else maintenance_node,
            avoided_nodes=() if state is State.STOPPED else old.avoided_nodes,
            error="" if state is State.STOPPED else old.error,
            refused_revision=0 if state is State.STOPPED else old.refused_revision,
            damaged=damaged,
            failed_disk=damaged and old.failed_disk,
            damaged_at=old.damaged_at if damaged or state is State.STARTED else 0.0,
            tried_replicas=() if state in (State.STOPPED, State.RECOVERY) else old.tried_replicas,
            recovered_from=old.recovered_from if is_failing else "",
        )
        self.put(sid, new)
        if state is not old.state:
            facts = {"node": node or old.node if target or node else "", "target": target, "timeout": timeout}
            details = {key: value for key, value in facts.items() if value not in ("", None)}
            self.log_event(
                "service_state", service=sid, **{"from": str(old.state), "to": str(state)}, **details
            )

    def wait(self, sid: str, cause: Cause, reason: str, until: float | None = None) -> None:
        """Record what a resource is waiting for."""
        self.waiting[sid] = Wait(cause, reason, None if until is None else math.ceil(until))

    def wait_until(self, at: float) -> None:
        """Request another round at this time."""
        self.next_round_at = at if self.next_round_at is None else min(self.next_round_at, at)

    def amend(self, sid: str, **values: object) -> Status:
        """Change fields of a resource's status without giving its LRM a new order. Return the new status."""
        new = replace(self.statuses[sid], **values)  # type: ignore[arg-type]
        self.put(sid, new)
        return new

    def put(self, sid: str, status: Status) -> None:
        """Replace a resource's record."""
        self.statuses[sid] = status
        self.board.place(sid, status)
        self.changed.add(sid)

    def decisions(self) -> Decisions:
        """Returns all decisions of the round."""
        status = ManagerStatus(
            self.statuses,
            self.nodes,
            frozenset(self.maintenance),
            self.disarm,
            self.uneven_since,
            self.number,
        )
        fence = frozenset(node for node, state in self.nodes.items() if state is NodeState.FENCE)
        return Decisions(
            status,
            tuple(self.takeovers),
            self.requests,
            fence,
            tuple(self.events),
            self.waiting,
            self.next_round_at,
        )
