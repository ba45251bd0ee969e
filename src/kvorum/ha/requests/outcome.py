"""Decides when HA has carried out a user's request, such as ``qm migrate`` of a guest under HA."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Failure, KvorumError
from kvorum.ha.agent import Action, Job
from kvorum.ha.model import MOVING, Move, Request, State, Status
from kvorum.ha.status.reports import FailedJob

_RUNNING_STATES = frozenset({State.STARTED, State.MIGRATE, State.FREEZE})


@dataclass(frozen=True, slots=True)
class Progress:
    """What the node that has received a request knows about the resource."""

    sid: str
    node: str
    """This node."""
    requested: Request
    """``IGNORED`` if commands for the guest no longer go through HA, for whatever reason."""
    status: Status | None
    is_queued: bool = False
    """Whether the request's order is still in ha/crm_commands."""
    runs_here: bool = False
    is_working: bool = False
    """Whether this node's agent is running a job for the resource."""
    ended: Sequence[tuple[Job, FailedJob | None]] = ()
    """The agent's jobs that have ended since the request, each with its failure."""
    reported: FailedJob | None = None
    """The latest failure that the resource's current node reports."""
    is_node_online: bool = True
    """Whether the resource's node is online. Otherwise ``status`` only says what was true before."""
    has_left_node: bool = False
    """Whether the guest has got another node than ``status`` says, as by a recovery. HA learns that later."""


def is_done(action: Action, target: str, progress: Progress) -> bool:
    """Returns whether HA has carried out a request. Raises ``KvorumError`` if HA has failed or dropped it.

    A request is done only when the HA manager has recorded its result. An earlier order would be discarded.
    """
    if progress.requested is Request.IGNORED:
        raise KvorumError(f"HA no longer manages {progress.sid}; repeat the command")
    status = progress.status
    if status is None or progress.is_queued or progress.is_working:
        return False
    if action is Action.START:
        return _has_started(progress, status)
    if action is Action.STOP:
        return _has_stopped(progress, status)
    return _has_moved(progress, status, target)


def _has_started(progress: Progress, status: Status) -> bool:
    if status.state is State.ERROR:
        raise gave_up(progress, "start")
    if progress.requested is not Request.STARTED:
        raise KvorumError(f"{progress.sid} was not started, because somebody has asked HA to stop it")
    if _has_succeeded(progress, Action.START):  # a guest may switch itself off at once, again and again
        return True
    is_current = progress.is_node_online and not progress.has_left_node
    return is_current and _runs(progress, status) and status.state in _RUNNING_STATES


def _has_stopped(progress: Progress, status: Status) -> bool:
    is_off_here = status.node == progress.node and not progress.runs_here
    if status.state is State.ERROR and not is_off_here:
        raise gave_up(progress, "stop")
    if progress.requested is not Request.STARTED:
        if status.state in (State.ERROR, State.FREEZE):  # HA won't record a stop in these states
            return is_off_here
        return status.state is State.STOPPED and not progress.runs_here
    if _runs(progress, status) and not _has_succeeded(progress, Action.STOP):
        raise KvorumError(f"{progress.sid} was not stopped, because somebody has asked HA to start it")
    return True


def _has_moved(progress: Progress, status: Status, target: str) -> bool:
    is_ordered = isinstance(status.order, Move) and status.order.target == target
    is_under_way = status.target == target or (is_ordered and status.state is not State.ERROR)
    for job, failed in reversed(progress.ended):
        if job.target != target:
            continue
        if job.uid == status.uid or (failed is not None and is_under_way):
            return False
        if failed is not None:
            raise KvorumError(failed.reason).with_cause(failed.cause).meaning(Failure(failed.failure))
        return True
    if status.state is not State.ERROR and (status.order is not None or status.state in MOVING):
        return False
    if status.node != target:
        raise KvorumError(
            f"HA did not move {progress.sid} to {target}; the resource is on {status.node}, in the state "
            f"'{status.state}'; see 'ha-manager status' and 'journalctl -u pve-ha-crm'"
        )
    return True


def _runs(progress: Progress, status: Status) -> bool:
    return progress.runs_here if status.node == progress.node else status.running


def _has_succeeded(progress: Progress, action: Action) -> bool:
    return any(job.action is action and failed is None for job, failed in progress.ended)


def gave_up(progress: Progress, verb: str) -> KvorumError:
    """Returns the error for a resource in the state ``error``, which HA could not start or stop."""
    failed = progress.reported or next((bad for _, bad in reversed(progress.ended) if bad), None)
    reason = failed.reason if failed else "see the log of its task"
    if verb == "start" and progress.status is not None and progress.status.could_not_start:
        text = f"HA could not start {progress.sid}: {reason}; fix the cause, and start it again"
        return KvorumError(text).meaning(Failure.NEVER).with_cause(failed.cause if failed else None)
    return (
        KvorumError(
            f"HA could not {verb} {progress.sid}: {reason}; fix "
            f"the cause, then disable the resource (ha-manager set {progress.sid} --state disabled)"
            + (" and start it again" if verb == "start" else "")
        )
        .meaning(Failure.NEVER)
        .because(ErrorCode.HA_GAVE_UP, vmid=int(progress.sid.partition(":")[2]))
    )
