"""Implements the states of a resource (a guest that HA manages), and the transitions between them.

Each state has a function, which looks at one resource and changes its state at most once. HA's cluster
resource manager calls these functions repeatedly, until no state changes any more.

In normal operation:

    request_start ─► started ─► request_stop ─► stopped ─► request_start
    started ─► migrate or relocate ─► started

If the resource's node is lost:

    any state above ─► fence ─► recovery ─► started or request_stop

If a start, a stop or a recovery fails, the resource stays in ``error`` until an administrator disables it:

    started, request_stop or recovery ─► error ─► stopped

If a local disk fails, or a start finds it missing or damaged, the guest fails over to a replica. In
``request_stop``, its node ends the guest, and confirms that it stays off:

    started ─► request_stop ─► started, on the node with the replica
    started ─► error ─► started, as soon as a replica can be used; after a failed disk, by request_stop

While the local resource manager (LRM) restarts on the resource's node:

    started, request_stop or stopped ─► freeze ─► started or request_stop
"""

from __future__ import annotations

import math
from collections.abc import Callable

from kvorum.guests.placement.board import Board, Prefer
from kvorum.ha.manager.round import LOCKS, UNFINISHED, Lock, Round, Takeover
from kvorum.ha.manager.waits import Cause
from kvorum.ha.model import (
    Mode,
    Move,
    NodeState,
    Request,
    Resource,
    Result,
    State,
    Status,
    Stop,
    type_of,
    vmid_of,
)

NO_REPLICA = "No other node that is online has a complete replica of its disks."
NO_FIT = "No other node that is online and allowed can start it."
RETRY_SECONDS, MAX_RETRY_SECONDS = 10, 600
"""The first and the longest delay before a failed move is retried. The delay doubles with each failure."""


def step(round: Round, sid: str) -> None:
    """Advance a resource by one step, according to its current state."""
    status = round.statuses[sid]
    # A node that does not have the guest can't tell whether a watchdog protects it.
    if not status.seen and round.result(status) not in (None, Result.WRONG_NODE):
        status = round.amend(sid, seen=True)
    _STEPS[status.state](round, sid, status)
    status = round.statuses[sid]
    if status.state in _FREEZABLE and _is_restarting(round, status.node):
        round.change(sid, State.FREEZE)


def _is_restarting(round: Round, name: str) -> bool:
    node = round.facts.nodes.get(name)
    return node is not None and node.mode is Mode.RESTART


def wanted(round: Round, sid: str) -> State:
    """Returns ``started`` if the administrator wants the resource to run, and otherwise ``request_stop``."""
    request = round.resources[sid].request
    return State.STARTED if request is Request.STARTED else State.REQUEST_STOP


def _request_start(round: Round, sid: str, status: Status) -> None:
    if round.facts.scheduler.rebalance_on_start and round.online(status.node):
        best = round.board.choose(sid, status, Prefer.BEST)
        if best is not None and best != status.node:
            round.log_event("rebalance_on_start", service=sid, target=best)
            round.change(sid, State.REQUEST_START_BALANCE, node=status.node, target=best)
            return
    round.change(sid, State.STARTED, node=status.node)


def _started(round: Round, sid: str, status: Status) -> None:
    if not round.online(status.node):
        if round.lost(status.node):
            round.change(sid, State.FENCE)
            return
        if round.nodes.get(status.node) is not NodeState.MAINTENANCE:
            grace = " After an outage, HA waits a minute for it." if round.has_grace(status.node) else ""
            round.wait(sid, Cause.AWAY, f"Node {status.node} is not in the cluster at present.{grace}")
            return
        if status.maintenance_node != status.node:
            status = round.amend(sid, maintenance_node=status.node, failed_moves=0, retry_at=0.0)
    resource = round.resources[sid]
    if resource.request is not Request.STARTED:
        round.change(sid, State.REQUEST_STOP)
    elif status.order is not None:
        _execute_order(round, sid, status)
    else:
        result = round.result(status)
        if result is Result.WRONG_NODE and resource.node != status.node:
            round.log_event("location_fixup", service=sid, node=resource.node)
            round.change(sid, State.STARTED, node=resource.node)
        elif _needs_replica(round, sid, status) and math.inf not in (resource.copies or {}).values():
            # With the time ``inf``, the guest's disks are on another node, where it may even be running.
            _disk_damaged(round, sid, status)
        elif result in (Result.FAILED, Result.DAMAGED, Result.WRONG_NODE):
            _start_failed(round, sid, status)
        else:
            if result is Result.OK:
                status = _note_running(round, sid, status)
            status = _update_avoided_nodes(round, sid, status)
            if resource.failed_disk is not None and resource.copies is not None and status.running:
                reason = _why_no_failover(round, sid, status)  # a migration would fail, and end "in sync"
                round.wait(sid, Cause.DAMAGED, f"A disk on {status.node} has failed. {reason}")
            elif not _is_restarting(round, status.node):  # the resource is about to be frozen
                _stay_or_move(round, sid, status, Prefer.CURRENT)


def _note_running(round: Round, sid: str, status: Status) -> Status:
    """Record that the guest runs, and forget its failed starts. Returns the new status."""
    if status.failed_nodes:
        round.log_event("relocate_succeeded", service=sid, node=status.node, nodes=status.failed_nodes)
    if status.damaged_at:
        status = round.amend(sid, damaged_at=0.0)
    if status.recovered_from and round.nodes.get(status.recovered_from) not in _AWAY:
        status = round.amend(sid, recovered_from="")
    if status.failed_nodes or not status.running:
        avoided = tuple(sorted({*status.avoided_nodes, *status.failed_nodes} - {status.node}))
        status = round.amend(sid, running=True, failed_nodes=(), tried_replicas=(), avoided_nodes=avoided)
    return round.amend(sid, error="") if status.error and not status.failed_moves else status


def _update_avoided_nodes(round: Round, sid: str, status: Status) -> Status:
    """Bring ``status.avoided_nodes`` up to date. Returns the new status.

    The node of a failed disk is added while the guest still runs there, because its report ends before an
    administrator's recovery has moved the guest. Each node that is offline or in maintenance is removed,
    because it may come back repaired.
    """
    nodes = status.avoided_nodes
    if round.resources[sid].failed_disk is not None and status.node not in nodes:
        nodes = (*nodes, status.node)
    avoided = tuple(filter(round.online, nodes))
    return status if avoided == status.avoided_nodes else round.amend(sid, avoided_nodes=avoided)


def _start_failed(round: Round, sid: str, status: Status) -> None:
    """Handle a failed start: try another node, or enter ``error`` once ``max_relocate`` is used up."""
    failed = (*status.failed_nodes, status.node)
    round.amend(sid, error=round.resources[sid].error)
    if len(failed) > round.resources[sid].max_relocate:
        round.log_event("recovery_policy_failed", service=sid, nodes=failed)
        round.change(sid, State.ERROR, failed_nodes=failed)
        return
    round.log_event("start_failed_relocate", service=sid, node=status.node)
    status = round.amend(sid, running=False, failed_nodes=failed)
    if not _stay_or_move(round, sid, status, Prefer.NEXT):
        round.log_event("start_all_nodes_tried", service=sid, nodes=failed)
        round.change(sid, State.STARTED)


def _needs_replica(round: Round, sid: str, status: Status) -> bool:
    """Returns whether a guest must leave its disks. A running one is ended only if a replica can be used."""
    resource, result = round.resources[sid], round.result(status)
    if result is Result.DAMAGED or resource.failed_disk is None:
        return result is Result.DAMAGED
    if result is Result.OK and resource.lock in _ENDED_LOCKS and not _is_restarting(round, status.node):
        return _replica_node(round, sid, status) is not None
    return result is Result.FAILED


def _disk_damaged(round: Round, sid: str, status: Status) -> None:
    """Handle a failed or damaged local disk. A migration would fail too, so only a replica helps.

    The result alone does not allow a failover, because an LRM that restarts tries the same order again.
    """
    resource, result = round.resources[sid], round.result(status)
    report = None if result is Result.DAMAGED else resource.failed_disk
    round.log_event("disk_failed" if report else "disk_damaged", service=sid, node=status.node)
    failed = tuple(dict.fromkeys((*status.failed_nodes, status.node)))
    since = report.paused_at if report and result is Result.OK else status.damaged_at or round.facts.now
    error = report.reason if report else resource.error
    status = round.amend(sid, error=error, failed_nodes=failed, damaged_at=since, failed_disk=bool(report))
    round.change(sid, State.REQUEST_STOP if _replica_node(round, sid, status) else State.ERROR, damaged=True)


def _replica_node(round: Round, sid: str, status: Status) -> str | None:
    """Returns the node to which a guest with a damaged disk can fail over. Each replica is tried once."""
    resource = round.resources[sid]
    if not (resource.copies and resource.max_relocate):
        return None
    return round.board.recover(sid, status, unusable={resource.node, status.node, *status.tried_replicas})


def _fail_over_when_off(round: Round, sid: str, status: Status) -> None:
    """Move a guest with a damaged disk to a replica, once its node has confirmed that the guest stays off."""
    resource, result = round.resources[sid], round.result(status)
    lock = LOCKS.get(resource.lock, Lock.KEEP)
    if round.lost(status.node):
        round.change(sid, State.FENCE)
    elif resource.request is not Request.STARTED or sid in round.requests:
        round.change(sid, State.REQUEST_STOP)
    elif result is None:
        return
    elif result is not Result.OK or resource.node != status.node or resource.lock not in _IDLE_LOCKS:
        round.amend(sid, damaged_at=0.0)  # the guest may run, or an operation may change its disks
        round.change(sid, State.STARTED, node=resource.node)
    elif (target := _replica_node(round, sid, status)) is None or resource.copies is None:
        round.amend(sid, damaged_at=status.damaged_at or round.facts.now)
        round.change(sid, State.ERROR, damaged=True)
    else:
        round.amend(sid, tried_replicas=(*status.tried_replicas, target))
        _take_over(round, Takeover(sid, status.node, target, lock, resource.copies[target], is_damaged=True))


def _stay_or_move(round: Round, sid: str, status: Status, prefer: Prefer) -> bool:
    """Move the resource if it belongs on another node. Return whether it moves."""
    node = round.board.choose(sid, status, prefer)
    if node is not None and node != status.node and prefer is Prefer.CURRENT:
        node, reason = _migration_target(round, sid, status, node)
        if reason:
            if status.maintenance_node == status.node and round.online(status.node):
                round.amend(sid, maintenance_node="")
            round.wait(
                sid,
                Cause.IMMOVABLE,
                f"It stays on {status.node}, because it can't migrate. {reason}".rstrip(),
            )
            return False
    if node is None or node == status.node:
        if status.maintenance_node == status.node and round.online(status.node):
            round.log_event("maintenance_stale_cleared", service=sid, node=status.node)
            round.amend(sid, maintenance_node="")
        elif node is None and round.nodes.get(status.node) is NodeState.MAINTENANCE:
            reason = f"Its node is in maintenance, and no other node may run it. {round.board.obstacle(sid)}"
            round.wait(sid, Cause.MAINTENANCE, reason.rstrip())
        return False
    if round.facts.now < status.retry_at:
        round.wait(sid, Cause.RETRY, "Its move failed, and HA will try again.", status.retry_at)
        round.wait_until(status.retry_at)
        return False
    maintenance_node = status.maintenance_node
    if node == maintenance_node:
        round.log_event("maintenance_return", service=sid, target=node)
    round.log_event("move_decided", service=sid, mode=str(State.MIGRATE), target=node, cause="scheduler")
    leaves_for_maintenance = maintenance_node == status.node
    round.change(
        sid,
        State.MIGRATE,
        node=status.node,
        target=node,
        maintenance_node=maintenance_node if leaves_for_maintenance else "",
    )
    return True


def _migration_target(round: Round, sid: str, status: Status, best: str) -> tuple[str, str]:
    """Returns the node to which a resource should migrate, if it belongs on ``best``.

    If the resource must stay, the second value says why.
    """
    board = round.board
    if status.refused_revision == round.resources[sid].revision:
        return status.node, "HA tries again when its configuration changes."
    if not status.running or not (reason := board.refusal(sid, best)):
        return best, ""
    willing = frozenset(node for node in board.nodes if not board.refusal(sid, node))
    other = board.choose(sid, status, Prefer.CURRENT, among=willing)
    return (status.node, reason) if other is None or other == status.node else (other, "")


def _execute_order(round: Round, sid: str, status: Status) -> None:
    """Carry out an administrator's order."""
    order = status.order
    if isinstance(order, Stop):
        round.requests[sid] = Request.STOPPED
        round.change(sid, State.REQUEST_STOP, timeout=order.timeout)
    elif isinstance(order, Move) and _can_move(round, status, order):
        round.log_event(
            "move_decided", service=sid, mode=str(order.state), target=order.target, cause="command"
        )
        round.change(sid, order.state, node=status.node, target=order.target)
    else:
        round.amend(sid, order=None)


def _can_move(round: Round, status: Status, order: Move) -> bool:
    return order.target != status.node and round.online(order.target)


def _moving(round: Round, sid: str, status: Status) -> None:
    result, owner = round.result(status), round.resources[sid].node
    if result is Result.OK or (result is Result.WRONG_NODE and owner == status.target):
        avoided = tuple(node for node in status.avoided_nodes if node != status.target)
        round.amend(sid, failed_moves=0, retry_at=0.0, error="", refused_revision=0, avoided_nodes=avoided)
        round.change(sid, wanted(round, sid), node=status.target)
    elif result is Result.WRONG_NODE:
        round.log_event("location_fixup", service=sid, node=owner)
        round.change(sid, wanted(round, sid), node=owner)
    elif result is not None:
        if result is Result.FAILED:
            round.log_event("migration_failed", service=sid, target=status.target)
            delay = min(RETRY_SECONDS * 2**status.failed_moves, MAX_RETRY_SECONDS)
            resource = round.resources[sid]
            round.amend(
                sid,
                failed_moves=status.failed_moves + 1,
                retry_at=round.facts.now + delay,
                error=resource.error,
                refused_revision=resource.revision if resource.is_hopeless and status.running else 0,
            )
        round.change(sid, wanted(round, sid), node=status.node)
    elif round.lost(status.node):
        round.change(sid, State.FENCE)


def _request_stop(round: Round, sid: str, status: Status) -> None:
    if status.damaged:
        _fail_over_when_off(round, sid, status)
        return
    match round.result(status):
        case Result.OK:
            round.change(sid, State.STOPPED)
        case Result.WRONG_NODE:
            round.change(sid, State.REQUEST_STOP, node=round.resources[sid].node)
        case Result.FAILED:
            round.log_event("stop_failed", service=sid)
            round.amend(sid, error=round.resources[sid].error)
            round.change(sid, State.ERROR)
        case _ if round.lost(status.node):
            round.change(sid, State.FENCE)
        case _ if status.order == Stop(0) and status.timeout != 0:  # ``qm stop`` during a shutdown
            round.change(sid, State.REQUEST_STOP, timeout=0)


def _stopped(round: Round, sid: str, status: Status) -> None:
    resource = round.resources[sid]
    if resource.node and resource.node != status.node:
        round.log_event("location_fixup", service=sid, node=resource.node)
        round.change(sid, State.STOPPED, node=resource.node)
    elif isinstance(order := status.order, Move) and _can_move(round, status, order):
        round.change(sid, order.state, node=status.node, target=order.target)
    elif order is not None:
        round.amend(sid, order=None)
    elif resource.request is Request.DISABLED:
        return
    elif resource.request is Request.STARTED:
        round.change(sid, State.REQUEST_START, node=status.node)
    elif round.lost(status.node) and round.nodes.get(status.node) is not NodeState.MAINTENANCE:
        round.change(sid, State.FENCE)


def _fence(round: Round, sid: str, status: Status) -> None:
    if (node := round.facts.nodes.get(status.node)) is not None and node.needs_agent:
        round.wait(
            sid,
            Cause.FENCE_AGENT,
            f"Node {status.node} is lost, and its fence agent has not switched it off yet. If the agent "
            "keeps failing, switch the node off yourself, and then run: "
            f"ha-manager fence-confirm {status.node}",
        )
        return
    round.wait(
        sid,
        Cause.FENCING,
        f"Node {status.node} is lost. The guest starts on another node as soon as it can "
        "no longer be running there.",
    )


def _recovery(round: Round, sid: str, status: Status) -> None:
    """Choose the node that takes a guest over, or record why the guest waits.

    A resource enters ``recovery`` only when its guest is certainly off or paused on ``status.node``. That
    node may have returned since. This function changes only the ``round``, and needs no lock.
    """
    resource = round.resources[sid]

    # 1. A guest that was still being created or cloned is incomplete, so no node may start it.
    if resource.lock in UNFINISHED:
        round.log_event("recovery_unfinished", service=sid, lock=resource.lock)
        round.amend(
            sid,
            error=f"node '{status.node}' was lost while the {type_of(sid).noun} had the lock "
            f"'{resource.lock}'",
        )
        round.change(sid, State.ERROR)
        return

    # 2. A move may have finished just before its source failed. The guest then belongs to the move's target,
    # and the source's fencing proves nothing. Even if the target is lost too, the guest may still be running
    # there, so a takeover could run it twice.
    if resource.node not in ("", status.node):
        round.log_event("location_fixup", service=sid, node=resource.node)
        round.change(sid, wanted(round, sid), node=resource.node)
        return

    # 3. A failover loses the writes that its replica lacks. So wait for a node that is back and may have
    # more of them, although it can't get guests yet. A guest on shared storage loses nothing, and goes on.
    if resource.copies is not None and any(map(round.is_rejoining, (status.node, *resource.copies))):
        round.wait(
            sid, Cause.RETURNING, "A node with its disks or a replica is returning, and may have newer data."
        )
        return
    # During a failover, the guest's node has only a replica, and is then among the copies.
    has_own_disks = resource.copies is not None and status.node not in resource.copies
    if has_own_disks and round.awaits_lrm(sid):
        # A failover would needlessly cost the guest its snapshots and its unused disks.
        round.wait(
            sid,
            Cause.RETURNING,
            f"Node {status.node} is back with its disks. The guest starts once pve-ha-lrm runs there.",
        )
        return

    # 4. Choose the node. The board uses a node in maintenance last, and so would prefer an older replica to
    # the guest's own disks there. The guest stays with its newest data instead, and migrates away later.
    if has_own_disks and round.up_in_maintenance(status.node):
        target: str | None = status.node
    else:
        target = round.board.recover(sid, status)

    if target is None:
        _wait_for_target(round, sid, status)
    else:
        _take_over(round, _takeover_to(target, sid, resource, status))


def _wait_for_target(round: Round, sid: str, status: Status) -> None:
    """Record why no node can take a guest over. The guest stays in ``recovery``, unless it is disabled."""
    resource = round.resources[sid]
    too_old = resource.why_too_old(round.board.wide.allowed(sid))
    if too_old and resource.is_intact and resource.request is Request.STARTED and round.lost(status.node):
        # A node that was shut down in order still has every write. Only the administrator may give these up.
        round.wait(
            sid,
            Cause.INTACT,
            f"Node {status.node} was shut down, and has newer data than the guest's replica. Start "
            f"{status.node} again. To start the guest from the replica and lose the newer data, run: "
            f"ha-manager fence-confirm {status.node}",
        )
    else:
        round.wait(sid, *_why_no_target(round.board.wide, resource))

    # A disabled guest needs no node, and may stay on a lost one.
    if resource.request is Request.DISABLED:
        round.change(sid, State.STOPPED)


def _takeover_to(target: str, sid: str, resource: Resource, status: Status) -> Takeover:
    """Returns the takeover of a fenced guest. ``target`` may be the guest's own node, if that is back."""
    # The guest's own node may only have paused the guest, and removes a stale lock itself.
    lock = LOCKS.get(resource.lock, Lock.KEEP)
    if target == status.node and lock is Lock.REMOVE:
        lock = Lock.KEEP

    # Only a guest that leaves its local disks behind needs a replica.
    point = None
    if resource.copies is not None and target != status.node:
        point = resource.copies.get(target)
    return Takeover(sid, status.node, target, lock, point)


def _take_over(round: Round, takeover: Takeover) -> None:
    sid, target = takeover.sid, takeover.target
    round.log_event("recovery_target", service=sid, **{"from": takeover.source, "to": target})
    if target != takeover.source and not round.online(target):
        round.log_event("last_resort", service=sid, node=target)
    if takeover.lock is Lock.REMOVE:
        round.log_event("lock_removed", service=sid, lock=round.resources[sid].lock)
    round.takeovers.append(takeover)
    round.change(sid, wanted(round, sid), node=target)
    round.amend(sid, recovered_from=takeover.source)


def _why_no_target(board: Board, resource: Resource) -> tuple[Cause, str]:
    """Returns why none of the board's nodes can take over a resource."""
    sid = resource.sid
    disk_nodes, obstacle = board.with_disks(sid), board.obstacle(sid)
    if too_old := resource.why_too_old(board.allowed(sid)):
        return Cause.TOO_OLD, too_old
    if disk_nodes is not None and not disk_nodes & board.nodes.keys():
        return Cause.REPLICA, " ".join(filter(None, (NO_REPLICA, obstacle, _other_copies(sid))))
    if obstacle and not board.ranks(sid):
        return Cause.FIT, f"{NO_FIT} {obstacle}"
    return Cause.RULES, "None of the nodes that its rules allow is online."


def _other_copies(sid: str) -> str:
    return f"'{type_of(sid).timeline(vmid_of(sid))}' lists other replicas, and can go back to one."


def _freeze(round: Round, sid: str, status: Status) -> None:
    node = round.facts.nodes.get(status.node)
    if node is not None and node.member and node.mode in (Mode.ACTIVE, Mode.MAINTENANCE):
        round.change(sid, wanted(round, sid))
    else:
        round.wait(
            sid,
            Cause.AGENT,
            f"The LRM of node {status.node} does not work at present. See there: systemctl status pve-ha-lrm",
        )


def _error(round: Round, sid: str, status: Status) -> None:
    resource = round.resources[sid]
    if resource.request is Request.DISABLED:
        round.change(sid, State.STOPPED, failed_nodes=())
    elif status.could_not_start:
        round.wait(sid, Cause.ERROR, "Fix the cause of the failure, then start it again.")
    elif not status.damaged:
        round.wait(sid, Cause.ERROR, "Disable it, fix the cause of the failure, then start it again.")
    elif resource.node not in ("", status.node):  # somebody has recovered the guest from a copy
        round.log_event("location_fixup", service=sid, node=resource.node)
        round.amend(sid, damaged_at=0.0)
        round.change(sid, wanted(round, sid), node=resource.node)
    elif resource.request is Request.STARTED and _replica_node(round, sid, status):
        if not status.failed_disk:
            round.change(sid, State.STARTED)  # somebody may have repaired the disk
        elif not _is_restarting(round, status.node):  # ``freeze`` would forget the failure
            round.change(sid, State.REQUEST_STOP, damaged=True)  # a start here would end "in sync"
    else:
        reason = _why_no_failover(round, sid, status)
        fault = "has failed" if status.failed_disk else "is missing or damaged"
        round.wait(
            sid,
            Cause.DAMAGED,
            f"A disk on {status.node} {fault}. {reason} Disable the resource before you repair the disk.",
        )


def _why_no_failover(round: Round, sid: str, status: Status) -> str:
    resource = round.resources[sid]
    if resource.lock not in _ENDED_LOCKS:
        return f"HA does not fail it over while it is locked ({resource.lock})."
    if not resource.max_relocate:
        return f"HA does not fail it over, because max_relocate is 0. {_other_copies(sid)}"
    if status.tried_replicas:
        return (
            f"It did not start from its replica on {', '.join(status.tried_replicas)}. {_other_copies(sid)}"
        )
    return _why_no_target(round.board.wide.without(status.node), round.resources[sid])[1]


_AWAY = (NodeState.UNKNOWN, NodeState.FENCE)
_IDLE_LOCKS = ("", "suspended")
"""The locks of a guest on which no operation is running."""
_ENDED_LOCKS = (*_IDLE_LOCKS, "backup")
"""The locks with which a guest is ended for a failover. A backup then ends too."""
_FREEZABLE = frozenset({State.STARTED, State.STOPPED, State.REQUEST_STOP})
_STEPS: dict[State, Callable[[Round, str, Status], None]] = {
    State.REQUEST_START: _request_start,
    State.REQUEST_START_BALANCE: _moving,
    State.STARTED: _started,
    State.REQUEST_STOP: _request_stop,
    State.STOPPED: _stopped,
    State.MIGRATE: _moving,
    State.RELOCATE: _moving,
    State.FENCE: _fence,
    State.RECOVERY: _recovery,
    State.FREEZE: _freeze,
    State.ERROR: _error,
}
