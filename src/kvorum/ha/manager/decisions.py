"""Makes HA's decisions for the whole cluster, one round at a time.

    decisions = decide(status, facts)
    await store.transact(...)        # writes all decisions, unless the stored status has changed
    status = decisions.status

``status`` is everything that the HA manager remembers between rounds. A round computes a new status from the
old status, the configuration and the nodes' reports. The new status is written only if it differs.

It does no harm if two managers decide at the same time. The faster manager changes the stored status, so the
slower manager's transaction fails. The slower manager then decides again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from kvorum.guests.placement.board import Board
from kvorum.ha.manager import balance, transitions
from kvorum.ha.manager.orders import (
    ArmOrder,
    MaintenanceOrder,
    OffOrder,
    Order,
    RecoveredOrder,
    ResourceOrder,
)
from kvorum.ha.manager.round import Decisions, Facts, Round
from kvorum.ha.manager.waits import Cause
from kvorum.ha.model import (
    IN_TRANSITION,
    MOVING,
    ManagerStatus,
    Mode,
    Move,
    NodeState,
    Request,
    Result,
    State,
    Status,
    Stop,
)

MAX_PASSES = 50
"""The maximum number of passes over the resources in one round. A round ends when a pass changes nothing."""


def decide(status: ManagerStatus, facts: Facts) -> Decisions:
    """Returns all decisions of one round."""
    round = Round(status, facts)
    _update_nodes(round)
    if round.disarm is None:
        _sync_resources(round)
    round.build_board()
    for order in facts.orders:
        _handle_order(round, order)
    if round.disarm is None:
        balance.rebalance(round)
        sids = sorted(round.statuses)
    else:
        sids = _disarmed(round)
    for _ in range(MAX_PASSES):
        round.changed.clear()
        for sid in sids:
            transitions.step(round, sid)
        _fence(round)
        if not round.changed:
            return round.decisions()
        sids = _affected(round, sids)
    raise AssertionError(f"a round does not come to rest: {[event.kind for event in round.events[-10:]]}")


def survey(status: ManagerStatus, facts: Facts) -> tuple[Board, Mapping[str, Status]]:
    """Returns each online node's resources as a ``Board``, and the status of each resource.

    This repeats the first steps that ``decide`` takes while HA is armed. It moves, starts and stops nothing.
    """
    round = Round(status, facts)
    _update_nodes(round)
    _sync_resources(round)
    round.build_board()
    return round.board, round.statuses


def _affected(round: Round, sids: Collection[str]) -> list[str]:
    """Returns the resources that ``decide`` must check again after a pass over the resources ``sids``.

    These are the resources that the pass has changed, plus all that share an affinity rule with them. While
    HA is disarmed, the result is limited to ``sids``.
    """
    rules, affected = round.facts.constraints, set(round.changed)
    for sid in round.changed:
        affected |= rules.together.get(sid, set()) | rules.apart.get(sid, set())
    return sorted(affected.intersection(round.statuses if round.disarm is None else sids))


def _update_nodes(round: Round) -> None:
    """Update the states of the nodes."""
    for name in sorted({*round.nodes, *round.facts.nodes}):
        before = round.nodes.get(name, NodeState.UNKNOWN)
        after = _node_state(round, name, before)
        if after is not before or name not in round.nodes:
            round.nodes[name] = after
        if after is not before:
            round.log_event("node_state", node=name, **{"from": str(before), "to": str(after)})
            if before is NodeState.FENCE:
                _cancel_fencing(round, name)
    occupied = {status.node for status in round.statuses.values()}
    for name in [
        name for name, state in round.nodes.items() if state is NodeState.GONE and name not in occupied
    ]:
        del round.nodes[name]


def _node_state(round: Round, name: str, before: NodeState) -> NodeState:
    node = round.facts.nodes.get(name)
    if before is NodeState.FENCE and (round.fenced(name) or round.lost(name)):
        return before
    if node is None:
        return NodeState.GONE
    maintenance = node.mode is Mode.MAINTENANCE
    if node.member:
        if name in round.maintenance and node.mode in (Mode.MAINTENANCE, Mode.RESTART, Mode.DISARM):
            # Maintenance continues while the LRM restarts or is disarmed, and after a reboot.
            return NodeState.MAINTENANCE
        # A node that shuts down freezes the guests that can't move. The others must not return to it yet.
        stays = before is NodeState.MAINTENANCE and node.mode is Mode.RESTART
        return NodeState.MAINTENANCE if maintenance or stays else NodeState.ONLINE
    return before if before is NodeState.MAINTENANCE and maintenance else NodeState.UNKNOWN


def _cancel_fencing(round: Round, node: str) -> None:
    """Cancel the fencing of a node's resources, because the node came back before they were taken over."""
    for sid, status in round.statuses.items():
        if status.node == node and status.state is State.FENCE and sid in round.resources:
            round.change(sid, transitions.wanted(round, sid))


def _sync_resources(round: Round) -> None:
    """Add new resources to the manager's record, and drop those that HA no longer manages."""
    for sid in [sid for sid in round.statuses if sid not in round.resources]:
        _drop(round, sid, "no_config")
    for sid, resource in round.resources.items():
        status = round.statuses.get(sid)
        if resource.request is Request.IGNORED:
            if status is not None:
                _drop(round, sid, "ignored")
        elif not resource.node:  # the guest has no configuration
            if status is not None and round.result(status) is Result.WRONG_NODE:  # and it does not run
                _drop(round, sid, "no_config")
        elif status is None:
            start = resource.request is Request.STARTED
            round.number += 1
            initial_state = State.REQUEST_START if start else State.REQUEST_STOP
            round.statuses[sid] = Status(initial_state, resource.node, f"{round.number:x}")
            round.log_event("service_added", service=sid, node=resource.node)


def _drop(round: Round, sid: str, reason: str) -> None:
    del round.statuses[sid]
    round.log_event("service_removed", service=sid, reason=reason)


def _handle_order(round: Round, order: Order) -> None:
    """Accept or refuse an order.

    If an order for a resource is accepted, ``transitions.step`` carries it out later.
    """
    match order:
        case ResourceOrder(sid, action):
            if sid not in round.statuses:
                _refuse(round, f"{sid} is not managed by HA.")
            elif isinstance(action, Stop):
                _handle_stop_order(round, sid, action)
            else:
                _handle_move_order(round, sid, action)
        case RecoveredOrder(sid):
            _end_error(round, sid)
        case MaintenanceOrder(node, True):
            if round.disarm is not None:
                _refuse(round, "HA is disarmed. Arm it first.")
            elif not round.online(node):
                _refuse(round, f"Node {node} is not online.")
            else:
                round.maintenance.add(node)
        case MaintenanceOrder(node, False):
            round.maintenance.discard(node)
        case OffOrder(node):
            _handle_off_order(round, node)
        case ArmOrder(None):
            if round.disarm is None:
                _refuse(round, "HA is already armed.")
            else:
                _arm(round)
        case ArmOrder(disarm):
            if round.disarm is not None:
                _refuse(round, "HA is already disarmed. Arm it before you disarm it in another way.")
            else:
                round.disarm = disarm
                round.log_event("crm_command", mode="disarm-ha")


def _end_error(round: Round, sid: str) -> None:
    status = round.statuses.get(sid)
    if round.disarm is None and status is not None and status.state is State.ERROR:
        round.change(sid, State.STOPPED, failed_nodes=())


def _handle_off_order(round: Round, node: str) -> None:
    """Accept an administrator's confirmation that a lost node is off.

    HA then recovers the node's guests on other nodes. This includes guests in the state ``freeze``, which HA
    otherwise leaves alone.
    """
    if not round.is_silent(node):
        _refuse(round, f"Node {node} is not lost.")
        return
    round.confirmed_off.add(node)
    round.log_event("fence_confirmed", node=node)
    if round.disarm is not None:
        return
    for sid, status in list(round.statuses.items()):
        if status.node == node and status.state is State.FREEZE:
            round.change(sid, State.FENCE)


def _handle_stop_order(round: Round, sid: str, stop: Stop) -> None:
    """Accept an order to stop a resource, and set the resource's requested state to ``stopped`` at once.

    The order alone could get lost, because a pending order is discarded whenever the resource enters another
    state.
    """
    round.amend(sid, order=stop)
    if round.disarm is None and round.resources[sid].request is Request.STARTED:
        round.requests[sid] = Request.STOPPED
    round.log_event("stop_request", service=sid, timeout=stop.timeout)


def _handle_move_order(round: Round, sid: str, move: Move) -> None:
    status, target = round.statuses[sid], move.target
    if not round.online(target):
        _refuse(round, f"{sid} can't move to {target}: the node is not online.")
        return
    if target == status.node:
        _refuse(round, f"{sid} is already on {target}.")
        return
    blocker = next(
        (other for other in _kept_apart(round, sid) if _effective_node(round, other) == target), None
    )
    if blocker is not None:
        _refuse(round, f"{sid} can't move to {target}: {blocker} is there, and a rule keeps them apart.")
        round.log_event("affinity_block", service=sid, target=target, blocker=blocker)
        return
    for member in sorted({sid, *round.facts.constraints.together.get(sid, ())}):
        if member in round.statuses and round.statuses[member].node != target:
            round.amend(member, order=move)
            round.log_event("crm_command", mode=str(move.state), service=member, target=target)


def _kept_apart(round: Round, sid: str) -> list[str]:
    return [other for other in sorted(round.facts.constraints.apart.get(sid, ())) if other in round.statuses]


def _effective_node(round: Round, sid: str) -> str:
    """Returns the node that a resource runs on or is moving to.

    Returns an empty string if the resource is stopped or has not been started yet.
    """
    status = round.statuses[sid]
    if status.state in (State.STOPPED, State.REQUEST_START):
        return ""
    return status.target or status.node


def _refuse(round: Round, reason: str) -> None:
    round.log_event("crm_command_refused", reason=reason)


def _disarmed(round: Round) -> list[str]:
    """Handle a round while HA is disarmed, and return the resources that HA must still work on.

    HA first finishes any fencing, recovery or move that is in progress. After that, it leaves all resources
    alone, and the result is empty.
    """
    assert round.disarm is not None
    busy = [sid for sid in sorted(round.statuses) if round.statuses[sid].state in IN_TRANSITION]
    if busy:
        round.log_event("disarm_deferred", services=busy)
        return [sid for sid in busy if sid in round.resources]
    for sid, status in round.statuses.items():
        if round.disarm.freeze and status.state not in (State.FREEZE, State.ERROR):
            round.change(sid, State.FREEZE)
        elif status.order is not None or status.seen:
            round.amend(sid, order=None, seen=False)  # no watchdog protects the guest any more
    active_nodes = [
        node
        for name, node in round.facts.nodes.items()
        if node.member and round.nodes.get(name) in (NodeState.ONLINE, NodeState.MAINTENANCE)
    ]
    if not round.disarm.complete and all(node.mode is Mode.DISARM for node in active_nodes):
        round.disarm = type(round.disarm)(round.disarm.freeze, complete=True)
        round.log_event("disarm_complete")
    return []


def _arm(round: Round) -> None:
    """Arm HA again, and record the new nodes of guests that were moved by hand while HA was disarmed."""
    assert round.disarm is not None
    if not round.disarm.freeze:
        for sid, status in round.statuses.items():
            if status.state in IN_TRANSITION | MOVING:
                continue  # HA was still handling this resource, so nobody moved it by hand
            resource = round.resources.get(sid)
            node = resource.node if resource is not None else ""
            if node not in ("", status.node):
                round.log_event("disarm_location_update", service=sid, node=node)
            # The new uid discards the LRM's earlier results.
            round.change(sid, status.state, node=node, damaged=status.damaged and node == status.node)
            round.amend(sid, damaged_at=0.0)  # somebody may have run the guest meanwhile
    round.disarm = None
    round.log_event("rearm")
    _sync_resources(round)


def _fence(round: Round) -> None:
    """Begin to fence each node that has a resource in the state ``fence``.

    Once a node is fenced, its resources enter the state ``recovery``. A resource that had no watchdog
    protection stays in ``fence`` until the node is known to be off.
    """
    waiting: dict[str, list[str]] = {}
    for sid, status in round.statuses.items():
        if status.state is State.FENCE:
            waiting.setdefault(status.node, []).append(sid)
    for node in sorted(waiting.keys() | {n for n, state in round.nodes.items() if state is NodeState.FENCE}):
        before = round.nodes.get(node, NodeState.UNKNOWN)
        if before is not NodeState.FENCE:
            round.nodes[node] = NodeState.FENCE
            round.log_event("node_state", node=node, **{"from": str(before), "to": str(NodeState.FENCE)})
            round.log_event("fence_begin", node=node)
        if not round.fenced(node):
            continue
        lost = waiting.get(node, ())
        unprotected = [] if round.off(node) else [sid for sid in lost if not round.is_protected(sid)]
        if not unprotected:
            round.nodes[node] = NodeState.UNKNOWN
            round.log_event("fence_ack", node=node)
            round.log_event(
                "node_state", node=node, **{"from": str(NodeState.FENCE), "to": str(NodeState.UNKNOWN)}
            )
        for sid in lost:
            if sid in unprotected:
                state = "mounted" if round.is_mounted(sid) else "running"
                round.wait(
                    sid,
                    Cause.UNPROTECTED,
                    f"HA did not protect it when node {node} was lost, so it may still be {state} there. "
                    f"Start {node} again, or confirm that it is off: ha-manager fence-confirm {node}",
                )
            else:
                round.change(sid, State.RECOVERY)
