"""Builds the rows of ``/cluster/ha/status/current``: quorum, master, fencing, each LRM and each resource.

    rows = overview(Facts(...))

Existing clients and scripts depend on the wording of the status texts.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NotRequired, TypedDict

from kvorum.api.declaration import Opaque
from kvorum.core.findings import Finding
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.waits import Cause
from kvorum.ha.model import (
    Disarm,
    ManagerStatus,
    Mode,
    NodeState,
    Request,
    Resource,
    State,
    Status,
    shown_state,
)
from kvorum.ha.outlook.protection import Gap, Kind
from kvorum.ha.status.reports import ENABLE, CrmReport, LateReset, LrmReport, Waiver
from kvorum.replication.records.record import Failover


class MaintenanceRow(TypedDict):
    """The guests that will still leave a node in maintenance, and those that will stay."""

    leaving: list[str]
    staying: list[str]
    done: bool


class FailoverRow(TypedDict):
    """The guest has left ``node``, runs from the restore point at ``point``, and lost ``lost`` seconds."""

    node: str
    point: int
    lost: float
    damaged: NotRequired[bool]
    """Set if only a disk on ``node`` has failed."""


class WaitRow(TypedDict):
    """A keyword for what a guest is waiting for, and the remaining seconds if they are known."""

    cause: str
    left: NotRequired[int]


class FencingRow(TypedDict):
    """For how many seconds a guest's node has been silent, and how many are left until it is fenced."""

    silent: NotRequired[int]
    left: NotRequired[int]
    unprotected: NotRequired[Literal[1]]


Row = TypedDict(
    "Row",
    {
        "id": str,
        "type": Literal["quorum", "master", "fencing", "lrm", "service", "full"],
        "node": str,
        "status": str,
        "quorate": NotRequired[bool],
        "timestamp": NotRequired[int],
        "armed-state": NotRequired[str],
        "resource_mode": NotRequired[str],
        "sid": NotRequired[str],
        "state": NotRequired[str],
        "crm_state": NotRequired[str],
        "request_state": NotRequired[str],
        "max_restart": NotRequired[int],
        "max_relocate": NotRequired[int],
        "failback": NotRequired[bool],
        "comment": NotRequired[str],
        "kvorum-state": NotRequired[str],
        "kvorum-watchdog": NotRequired[Literal["active", "standby", "released"]],
        "kvorum-pauses": NotRequired[bool],
        "kvorum-paused": NotRequired[bool],
        "kvorum-trouble": NotRequired[str],
        "kvorum-error": NotRequired[str],
        "kvorum-lacks": NotRequired[str],
        "kvorum-immovable": NotRequired[str],
        "kvorum-maintenance": NotRequired[MaintenanceRow],
        "kvorum-failover": NotRequired[FailoverRow],
        "kvorum-waits": NotRequired[WaitRow],
        "kvorum-fencing": NotRequired[FencingRow],
        "full": NotRequired[Opaque],
    },
)
"""A row of the status. ``type`` says what it describes, and so which of the other fields it has.

``kvorum-state`` is a daemon's state, if it reports one: ``active``, ``idle``, ``maintenance``, ``restart`` or
``shutdown``. ``kvorum-pauses`` says whether a node without a majority would pause its HA guests, instead of
being reset. ``kvorum-paused`` marks a resource that is paused now.
"""

_MODES = {Mode.MAINTENANCE: "maintenance mode", Mode.RESTART: "restart mode", Mode.SHUTDOWN: "shutdown mode"}
_RESTING = frozenset({State.STOPPED, State.FREEZE, State.ERROR})


@dataclass(frozen=True, slots=True)
class Facts:
    """The data from which ``overview`` builds the status rows."""

    node: str
    """The node that answers the request."""
    quorate: bool
    nodes: tuple[str, ...]
    record: ManagerStatus = field(default_factory=ManagerStatus)
    master: str = ""
    """The node whose HA manager last wrote ``record`` (empty if no record has been written)."""
    written_at: int = 0
    """When the manager's record was last written, in Unix seconds."""
    crms: Mapping[str, CrmReport] = field(default_factory=dict)
    lrms: Mapping[str, LrmReport] = field(default_factory=dict)
    resources: Mapping[str, Resource] = field(default_factory=dict)
    """The configured resources with their nodes."""
    comments: Mapping[str, str] = field(default_factory=dict)
    scheduler: str = "basic"
    """The criterion by which nodes are compared (``crs: ha=…`` in datacenter.cfg)."""
    online: frozenset[str] = frozenset()
    shortages: Mapping[str, Finding] = field(default_factory=dict)
    """The resources that would have nowhere to go if their node failed. Maps each id to the reason."""
    failovers: Mapping[str, Failover] = field(default_factory=dict)
    """The resources that were restarted from a replica and have not been fully replicated again since."""
    late_resets: Mapping[str, LateReset] = field(default_factory=dict)
    """The nodes whose watchdog resets them later than usual."""
    quorum_reason: str = ""
    """Why the store is read-only, with the remedy."""
    gaps: Sequence[Gap] = ()
    """The gaps in HA's protection, apart from the ``shortages``."""
    waivers: Mapping[str, Waiver] = field(default_factory=dict)
    """The nodes that have disarmed their watchdogs, although HA guests may run there."""
    closers: Sequence[str] = ()
    """The nodes whose task is shutting the whole cluster down."""


def overview(facts: Facts) -> list[Row]:
    """Returns all status rows. If the cluster doesn't use HA, the only row is the one about quorum."""
    quorum: Row = {
        "id": "quorum",
        "type": "quorum",
        "node": facts.node,
        "status": "OK" if facts.quorate else "No quorum!",
        "quorate": facts.quorate,
    }
    if not facts.quorate and facts.quorum_reason:
        quorum["kvorum-trouble"] = f"HA starts and moves no guest: {facts.quorum_reason}"
    rows = [quorum]
    if facts.master:
        rows += [_master(facts), _fencing(facts)]
    if facts.master or facts.resources or facts.crms or facts.lrms:
        rows += [_lrm(node, facts) for node in sorted(facts.nodes)]
    sids = sorted(facts.resources.keys() | facts.record.resources.keys(), key=_sort_key)
    rows += [_service(sid, facts) for sid in sids]
    by_id = {row["id"]: row for row in rows}
    for gap in facts.gaps:
        row = by_id.get(f"service:{gap.sid}" if gap.vmid else f"lrm:{gap.node}")
        if row is None:
            continue
        if gap.kind is Kind.IMMOVABLE:
            row["kvorum-immovable"] = gap.message
        if not row.keys() & {"kvorum-waits", "kvorum-paused"} and (gap.vmid or "timestamp" in row):
            _add_trouble(row, gap.sentence)
    for node, waiver in facts.waivers.items():
        if f"lrm:{node}" in by_id:
            _add_trouble(by_id[f"lrm:{node}"], _waiver_message(node, waiver))
    if facts.closers:
        _add_trouble(
            quorum, f"HA starts and moves no guest: {facts.closers[0]} is shutting the cluster down."
        )
    return rows


def _waiver_message(node: str, waiver: Waiver) -> str:
    cause = f", because HA ended on {', '.join(waiver.leavers)}" if waiver.leavers else ""
    return (
        f"{node} disarmed its watchdog at {time.strftime('%F %T', time.localtime(waiver.since))}{cause}. Its "
        f"guests are unprotected, and HA starts none there, until HA runs on {node} and on a majority of the "
        "nodes again."
    )


def _master(facts: Facts) -> Row:
    report = facts.crms.get(facts.master)
    timestamp = report.timestamp if report else facts.written_at
    state = "active" if report else "old timestamp - dead?"
    status = f"{facts.master} ({state}, {time.ctime(timestamp)})"
    if facts.record.disarm is not None:
        status += f" - {_disarmed(facts.record.disarm)}"
    if facts.scheduler != "basic":
        status += f" - {facts.scheduler} load CRS"
    row: Row = {"id": "master", "type": "master", "node": facts.master, "status": status}
    if report:
        row["kvorum-state"] = "active"
    return {**row, "timestamp": timestamp}


def _fencing(facts: Facts) -> Row:
    disarm = facts.record.disarm
    state = "armed" if any(report.is_armed for report in facts.lrms.values()) else "standby"
    row: Row = {
        "id": "fencing",
        "type": "fencing",
        "node": facts.master,
        "status": state,
        "armed-state": state,
    }
    if disarm is not None:
        row["status"], row["armed-state"] = _disarmed(disarm), "disarmed" if disarm.complete else "disarming"
        row["resource_mode"] = "freeze" if disarm.freeze else "ignore"
    return row


def _disarmed(disarm: Disarm) -> str:
    mode, state = "freeze" if disarm.freeze else "ignore", "disarmed" if disarm.complete else "disarming"
    return f"{state}, resource mode: {mode}"


def _lrm(node: str, facts: Facts) -> Row:
    row: Row = {
        "id": f"lrm:{node}",
        "type": "lrm",
        "node": node,
        "status": f"{node} (unable to read lrm status)",
    }
    report = facts.lrms.get(node)
    if (late := facts.late_resets.get(node)) is not None:
        row["kvorum-trouble"] = late_reset_message(node, late)
    if report is None:
        if node in facts.online:
            troubles = (_without_lrm(node, facts), str(row.get("kvorum-trouble", "")))
            row["kvorum-trouble"] = "\n".join(filter(None, troubles))
        return row
    active = report.is_armed
    row["kvorum-pauses"] = not report.pause_obstacle
    row["kvorum-watchdog"] = "released" if report.mode is Mode.DISARM else "active" if active else "standby"
    row["kvorum-state"] = str(report.mode) if report.mode in _MODES else "active" if active else "idle"
    state = _MODES.get(report.mode, "active" if active else report.state)
    status = f"{node} ({state}, watchdog {row['kvorum-watchdog']}, {time.ctime(report.timestamp)})"
    if report.watchdog.problem:
        row["kvorum-trouble"] = no_watchdog_message(node, report)
    elif report.slow_reason and late is None:
        row["kvorum-trouble"] = (
            f"{node} uses the normal times of HA, not the short ones. {report.slow_reason}"
        )
    if facts.record.nodes.get(node) is NodeState.MAINTENANCE:
        _add_maintenance(row, node, facts.record)
    return {**row, "status": status, "timestamp": report.timestamp}


def _add_maintenance(row: Row, node: str, record: ManagerStatus) -> None:
    """Add to the row of a node in maintenance which guests will still leave it, and which will stay."""
    here = {sid: status for sid, status in record.resources.items() if node in (status.node, status.target)}
    active = sorted((sid for sid, status in here.items() if status.state not in _RESTING), key=_sort_key)
    staying = [sid for sid in active if here[sid].is_stranded]
    leaving = [sid for sid in active if not here[sid].is_stranded]
    row["kvorum-maintenance"] = {"leaving": leaving, "staying": staying, "done": not leaving}
    if staying and not leaving:
        _add_trouble(
            row,
            f"{node} is as empty as it will get: {', '.join(staying)} can't move. A reboot or shutdown of "
            f"{node} stops these guests until the node is back.",
        )


def _add_trouble(row: Row, sentence: str) -> None:
    row["kvorum-trouble"] = f"{row['kvorum-trouble']}\n{sentence}" if "kvorum-trouble" in row else sentence


def late_reset_message(node: str, late: LateReset) -> str:
    """Returns the warning that HA waits longer than usual for a node, with the reason."""
    usual = Timing()
    return (
        f"If {node} fails, HA waits {usual.wait_for(late.reset_s):g} s instead of {usual.fenced:g} s. "
        f"{late.reason}"
    )


def no_watchdog_message(node: str, report: LrmReport) -> str:
    """Returns the warning that a node has no usable watchdog, with the reason."""
    return f"{node} can't arm a watchdog, so no guest under HA starts there. {report.watchdog.problem}"


def _without_lrm(node: str, facts: Facts) -> str:
    """Returns the warning that an online node has no running LRM, including the command to start the LRM."""
    waiting = [
        sid for sid, resource in facts.resources.items() if resource.node == node and _is_managed(resource)
    ]
    consequence = (
        f"{', '.join(sorted(waiting, key=_sort_key))} waits there"
        if waiting
        else "no guest under HA starts there"
    )
    return f"HA does not run on {node}, so {consequence}. Run on {node}: {ENABLE}"


def _is_managed(resource: Resource) -> bool:
    return resource.request is not Request.IGNORED


def _service(sid: str, facts: Facts) -> Row:
    resource, status = facts.resources.get(sid), facts.record.resources.get(sid)
    node = status.node if status else resource.node if resource else ""
    state = shown_state(resource, status)
    row: Row = {
        "id": f"service:{sid}",
        "type": "service",
        "sid": sid,
        "node": node,
        "state": state,
        "status": f"{sid} ({node or '-'}, {state})",
    }
    if status is not None:
        row["crm_state"] = str(status.state)
        _add_wait(row, sid, status, facts)
    if resource is not None:
        row["request_state"] = str(resource.request)
        row["max_restart"], row["max_relocate"] = resource.max_restart, resource.max_relocate
        row["failback"] = resource.failback
    if comment := facts.comments.get(sid):
        row["comment"] = comment
    if (shortage := facts.shortages.get(sid)) and "kvorum-waits" not in row:
        row["kvorum-trouble"], row["kvorum-lacks"] = shortage.message, str(shortage.code)
    if node in facts.lrms and sid in facts.lrms[node].queued:
        cause = facts.lrms[node].behind.get(sid, "its turn")
        _add_trouble(row, f"{sid} waits for {cause} in the start order of {node}.")
    if (record := facts.failovers.get(sid)) and not record.is_voluntary:
        row["kvorum-failover"] = {"node": record.source, "point": int(record.at), "lost": record.lost_s}
        if record.damaged:
            row["kvorum-failover"]["damaged"] = True
    if node in facts.lrms and sid in facts.lrms[node].paused:
        row["kvorum-paused"] = True
        row["kvorum-trouble"] = f"{sid} is paused by HA, because {node} has no majority."
        row.pop("kvorum-lacks", None)
    return row


def _add_wait(row: Row, sid: str, status: Status, facts: Facts) -> None:
    """Add to ``row`` what the resource is waiting for and, if known, how many seconds are left."""
    now, manager = time.time(), facts.crms.get(facts.master, CrmReport(0))
    lrm = facts.lrms.get(status.node)
    if error := status.error:
        row["kvorum-error"] = error
    if wait := manager.waiting.get(sid):
        row["kvorum-trouble"], row["kvorum-waits"] = wait.sentence, {"cause": str(wait.cause)}
        if wait.until is not None:
            row["kvorum-waits"]["left"] = max(0, int(wait.until - now))
        if wait.cause in (Cause.RETRY, Cause.ERROR, Cause.DAMAGED, Cause.IMMOVABLE) and error:
            row["kvorum-trouble"] = f"{wait.sentence} The last error was: {error}"
    if not wait and lrm is None and status.node in facts.online:
        row["kvorum-trouble"] = (
            f"HA does not run on {status.node}, so it neither starts nor stops {sid}, and its state may "
            f"be out of date. Run on {status.node}: {ENABLE}"
        )
    if status.state is not State.FENCE:
        return
    lost = manager.lost.get(status.node)
    fencing: FencingRow = {} if lost is None else {"silent": max(0, int(now - lost.last_heartbeat))}
    if not status.seen or status.node in facts.waivers or (wait and wait.cause is Cause.UNPROTECTED):
        fencing["unprotected"] = 1
    elif lost is not None and lost.stopped_by is not None:
        fencing["left"] = max(0, int(lost.stopped_by - now))
    if fencing:
        row["kvorum-fencing"] = fencing


def _sort_key(sid: str) -> tuple[str, int, str]:
    type, _, id = sid.partition(":")
    return type, int(id) if id.isdigit() else 0, id
