"""Decides which guests a node's local resource manager (LRM) starts, stops or moves.

    agent, jobs = plan(agent, status, resources, running)
    for job in jobs:                                       # the jobs may run concurrently
        agent = finish(agent, job, succeeded, resources)
    report(agent.mode, agent.results)                      # the manager reads it in its next round

HA's cluster-wide manager records which guests should run on each node (``status``). The LRM compares this
record with the guests that really run on its node (``running``). It calls ``plan`` whenever the record or a
guest changes.

The LRM starts a guest only while it holds a lease, which is the time-limited right to run guests
(``kvorum.ha.fencing.lease``).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from kvorum.ha.model import (
    IN_TRANSITION,
    MOVING,
    ManagerStatus,
    Mode,
    NodeState,
    Resource,
    Result,
    State,
    Status,
)

_IDLE_STATES = frozenset({State.STOPPED, State.FREEZE, State.ERROR, State.REQUEST_START})
"""In these states, the LRM has nothing to do for a resource."""
FREE_RETRIES = 10
"""How often in a row a start or stop may fail for a passing reason, before this counts as a failure."""


class Policy(StrEnum):
    """What happens to the guests of a node that shuts down (``ha: shutdown_policy`` in datacenter.cfg)."""

    CONDITIONAL = "conditional"
    """Acts like ``FREEZE`` if the node reboots, and like ``FAILOVER`` if the node powers off."""
    FREEZE = "freeze"
    """The guests stay off until their node is back."""
    FAILOVER = "failover"
    """HA restarts the guests elsewhere, unless the node comes back first."""
    MIGRATE = "migrate"
    """The guests move away before the node shuts down, and return when the node is back."""


class Leaving(StrEnum):
    """The reason why an LRM exits."""

    RESTART = "restart"
    """Only the daemon restarts, and the guests keep running."""
    REBOOT = "reboot"
    POWER_OFF = "power off"


class Action(StrEnum):
    """What an LRM does with a guest."""

    START = "start"
    STOP = "stop"
    MIGRATE = "migrate"
    RELOCATE = "relocate"


@dataclass(frozen=True, slots=True)
class Job:
    """An action that the LRM carries out on one guest, such as a start or a migration."""

    action: Action
    sid: str
    uid: str
    """The id of the HA manager's order that this job carries out.

    It is empty if the LRM stops a guest without an order, for example when the node shuts down.
    """
    target: str = ""
    timeout: int | None = None
    gives_up: bool = False
    """Whether a stop ends a guest with a failed disk, for a failover."""


@dataclass(frozen=True, slots=True)
class Agent:
    """The state of an LRM."""

    node: str
    mode: Mode = Mode.ACTIVE
    leaving: Leaving | None = None
    policy: Policy = Policy.CONDITIONAL
    results: Mapping[str, Result] = field(default_factory=dict)
    """The result of each order, by its ``uid``."""
    failures: Mapping[str, int] = field(default_factory=dict)
    """The number of failed starts of each resource on this node since its last successful start."""
    retries: Mapping[str, int] = field(default_factory=dict)
    """How many of the ``FREE_RETRIES`` each resource has used."""
    has_waiver: bool = False
    """Whether the store has acknowledged the node's waiver (see ``departure``). It only stops guests."""
    is_paused: bool = False
    """Whether the whole cluster is being shut down. The LRM then starts and moves nothing."""


def leave(agent: Agent, reason: Leaving, policy: Policy) -> Agent:
    """Returns the LRM's new state after it is told to exit, for a daemon restart or a node shutdown."""
    if agent.is_paused and policy is Policy.MIGRATE:
        policy = Policy.FAILOVER  # no node stays to which the guests could migrate
    leaving = replace(agent, leaving=reason, policy=policy)
    if agent.mode is Mode.MAINTENANCE:
        return leaving
    waits = reason is Leaving.RESTART or policy is Policy.FREEZE
    if waits or (reason is Leaving.REBOOT and policy is Policy.CONDITIONAL):
        return replace(leaving, mode=Mode.RESTART)
    return replace(leaving, mode=Mode.MAINTENANCE if policy is Policy.MIGRATE else Mode.SHUTDOWN)


def with_mode(agent: Agent, status: ManagerStatus) -> Agent:
    """Returns the LRM's state, with ``mode`` updated from the HA manager's status.

    The LRM may call this even while it has no lease (the time-limited right to run guests).
    """
    return replace(agent, mode=_mode(agent, status))


def plan(
    agent: Agent,
    status: ManagerStatus,
    resources: Mapping[str, Resource],
    running: Collection[str],
    busy: Collection[str] = (),
    failed_disks: Collection[str] = (),
) -> tuple[Agent, list[Job]]:
    """Returns the LRM's new state and the jobs to run now.

    ``running`` contains the ids of the resources whose guests run on this node. ``busy`` contains those
    with a damaged disk that a job or another operation might still start. ``failed_disks`` contains those
    whose local disk has failed.
    """
    agent = with_mode(agent, status)
    local = {sid: entry for sid, entry in status.resources.items() if entry.node == agent.node}
    uids = {entry.uid for entry in local.values()}
    results = {uid: result for uid, result in agent.results.items() if uid in uids}
    jobs: list[Job] = []
    if agent.leaving in (Leaving.REBOOT, Leaving.POWER_OFF) and agent.mode is not Mode.MAINTENANCE:
        jobs = [Job(Action.STOP, sid, "") for sid in sorted(running) if sid in status.resources]
        if agent.mode is Mode.RESTART:  # skip moves that have not begun, or the LRM could never exit
            unmoved = [
                entry.uid for sid, entry in local.items() if entry.state in MOVING and sid not in running
            ]
            results = dict.fromkeys(unmoved, Result.IGNORED) | results
    elif agent.mode is not Mode.DISARM:
        for sid, entry in sorted(local.items()):
            if (resource := resources.get(sid)) is None:
                continue  # HA no longer manages the guest, which keeps running
            if entry.damaged:
                results.pop(entry.uid, None)  # the confirmation holds only while the guest stays off
                must_end = entry.failed_disk and entry.state is State.REQUEST_STOP
                if must_end and sid in running and sid in failed_disks:
                    jobs.append(Job(Action.STOP, sid, "", timeout=0, gives_up=True))
                    continue
                if sid in busy:
                    continue
            step = _next_step(agent, sid, entry, resource.node, sid in running)
            if isinstance(step, Job):
                jobs.append(step)
            elif step is not None and not (agent.has_waiver and sid in running):  # a result means protection
                results[entry.uid] = step
    if agent.has_waiver or agent.is_paused:
        jobs = [job for job in jobs if job.action is Action.STOP]
    return replace(agent, results=results), jobs


def _next_step(agent: Agent, sid: str, status: Status, owner: str, runs: bool) -> Job | Result | None:
    """Returns the next job for a resource. If no job is needed, returns a result for the HA manager.

    Returns ``None`` if there is nothing to do or report. ``owner`` is the node that has the guest's
    configuration, and ``runs`` is whether the guest runs on this node.
    """
    result = agent.results.get(status.uid)
    elsewhere = owner != agent.node
    match status.state:
        case State.STARTED if elsewhere:
            if runs and not owner:
                return None  # a missing configuration is no reason to stop a guest
            return Job(Action.STOP, sid, status.uid) if runs else Result.WRONG_NODE
        case State.STARTED:
            if runs:
                return Result.OK
            has_failed = result in (Result.FAILED, Result.DAMAGED)
            return None if has_failed else Job(Action.START, sid, status.uid)
        case State.REQUEST_STOP if runs and status.damaged:
            return Result.IGNORED  # the disk works again
        case State.REQUEST_STOP | State.STOPPED if runs:
            if result is Result.FAILED and status.state is State.REQUEST_STOP:
                return None
            return Job(Action.STOP, sid, status.uid, timeout=status.timeout)
        case State.REQUEST_STOP:
            return Result.WRONG_NODE if elsewhere else Result.OK
        case state if state in MOVING and result is None:
            if elsewhere and not runs:
                return Result.WRONG_NODE
            if state is State.REQUEST_START_BALANCE and runs:
                return Result.IGNORED
            action = Action.MIGRATE if state is State.MIGRATE else Action.RELOCATE
            return Job(action, sid, status.uid, status.target)
    return None


def finish(
    agent: Agent,
    job: Job,
    succeeded: bool,
    resources: Mapping[str, Resource],
    *,
    try_again: bool = False,
    damaged: bool = False,
) -> Agent:
    """Returns the LRM's state with the result of a finished job.

    A failed start is retried on this node up to ``max_restart`` times before it is reported as failed.

    ``try_again`` says that the cause of the failure passes by itself. A start or stop is then just repeated.
    The HA manager repeats a move. ``damaged`` says that a local disk is missing or damaged.
    """
    retries = dict(agent.retries)
    used = retries.pop(job.sid, 0)
    if try_again and job.action in (Action.START, Action.STOP) and used < FREE_RETRIES:
        return replace(agent, retries=retries | {job.sid: used + 1})
    results, failures = dict(agent.results), dict(agent.failures)
    if job.action is Action.START:
        failed = 0 if succeeded else failures.get(job.sid, 0) + 1
        resource = resources.get(job.sid)
        if failed and resource is not None and failed <= resource.max_restart:
            return replace(agent, failures=failures | {job.sid: failed})
        failures.pop(job.sid, None)
    if job.uid:
        results[job.uid] = Result.OK if succeeded else Result.DAMAGED if damaged else Result.FAILED
    return replace(agent, results=results, failures=failures, retries=retries)


def needs_lease(agent: Agent, status: ManagerStatus, running: Collection[str]) -> bool:
    """Returns whether the node needs a lease, which is the time-limited right to run HA guests.

    A node needs a lease if it runs HA guests or is about to run some. Only such a node can be reset by its
    watchdog. While HA is switched off (``Mode.DISARM``), the result is always ``False``.
    """
    if agent.mode is Mode.DISARM:
        return False
    idle = set(State) - MOVING if agent.is_paused else _IDLE_STATES
    return any(
        sid in running or (agent.node in (entry.node, entry.target) and entry.state not in idle)
        for sid, entry in status.resources.items()
    )


def may_disarm(running: Collection[str], *, final: bool) -> bool:
    """Returns whether a node that no longer needs a lease may disarm its watchdog.

    A node without running guests may disarm at once. A node with running guests must wait until ``final`` is
    true, which means that the store has confirmed the HA manager's status.

    The manager's status tells the node that it needs no lease, but an unconfirmed status can still be rolled
    back. The manager would then rely on the watchdog again, and could start the running guests a second time
    on other nodes.
    """
    return final or not running


def may_end(
    agent: Agent, status: ManagerStatus, running: Collection[str], arriving: Collection[str] = ()
) -> bool:
    """Returns whether an exiting LRM has finished its work, so that its process may end now.

    ``arriving`` are the guests whose migration to this node has begun. A guest stays protected when it moves,
    so its target must not disarm. A node that shuts down doesn't wait for moves that may never begin.
    """
    is_target = any(entry.target == agent.node for entry in status.resources.values())
    if arriving or (is_target and agent.leaving is Leaving.RESTART):
        return False
    local = {sid: entry for sid, entry in status.resources.items() if entry.node == agent.node}
    if agent.leaving is not Leaving.RESTART and any(sid in running for sid in status.resources):
        return False
    if agent.mode is Mode.SHUTDOWN:
        return True
    return all(entry.state in _IDLE_STATES for entry in local.values())


def _mode(agent: Agent, status: ManagerStatus) -> Mode:
    if agent.leaving is not None:
        no_node_online = NodeState.ONLINE not in status.nodes.values()  # as when the whole cluster shuts down
        cannot_move = no_node_online or status.disarm is not None or agent.has_waiver or agent.is_paused
        must_stay = cannot_move or _should_stop_waiting(agent, status)
        if agent.mode is Mode.MAINTENANCE and must_stay:
            return Mode.RESTART  # the guests can't move away, so they wait for this node
        return agent.mode
    if status.disarm is not None and not any(
        _relies_on_watchdog(entry) for entry in status.resources.values()
    ):
        return Mode.DISARM
    if agent.is_paused and agent.policy is Policy.FREEZE:
        return Mode.RESTART  # now, because the last nodes to go off have no quorum
    return Mode.MAINTENANCE if agent.node in status.maintenance else Mode.ACTIVE


def _should_stop_waiting(agent: Agent, status: ManagerStatus) -> bool:
    """Returns whether an exiting LRM should give up and leave active guests on this node.

    In maintenance mode, the LRM normally waits until the guests have moved away. It gives up in two cases:

    - Only the LRM restarts, and the node stays up.
    - The node reboots or powers off, and none of the remaining guests can move.
    """
    remaining = [
        entry
        for entry in status.resources.values()
        if entry.node == agent.node and entry.state not in _IDLE_STATES
    ]
    return bool(remaining) and (
        agent.leaving is Leaving.RESTART or all(entry.is_stranded for entry in remaining)
    )


def _relies_on_watchdog(status: Status) -> bool:
    """Returns whether the HA manager still relies on the node's watchdog to stop this resource."""
    return status.seen or status.state in IN_TRANSITION
