"""The API methods for tasks and the cluster log."""

from __future__ import annotations

import asyncio
import re
import time
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import AfterValidator, Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Download,
    LoggedIn,
    NodeName,
    NoParameters,
    Page,
    Parameters,
    SchemaPattern,
    TextList,
    Vmid,
    Where,
    method,
)
from kvorum.api.tasks.archive import Archive
from kvorum.api.tasks.cluster_tasks import cluster_rows
from kvorum.api.tasks.permissions import may_access_task
from kvorum.api.tasks.record import Filter, TaskRecord, TaskRow, newest_first, record_of, row
from kvorum.api.tasks.runner import TaskRunner
from kvorum.core import ids
from kvorum.core.error_codes import Cause
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.ids import Upid
from kvorum.store import log_entries
from kvorum.store.cluster_log import Entry

_FIXED_MESSAGES = {
    "logged-in": re.compile(r"successful auth for user '(?P<user>.+)'"),
    "task-started": re.compile(r"starting task (?P<upid>UPID:\S+)"),
    "task-ended": re.compile(r"end task (?P<upid>UPID:\S+) (?P<status>.*)"),
}
"""The messages of the cluster log whose form existing clients rely on. Their causes need not be stored."""


def _check_upid(text: str) -> str:
    Upid.parse(text)
    return text


UpidText = Annotated[str, AfterValidator(_check_upid), SchemaPattern(ids.UPID)]


class TaskPath(Parameters):
    node: NodeName = Field(description="The node that the task runs on.")
    upid: UpidText = Field(description="The task's ID (UPID), as returned by the method that started it.")


class TaskList(Parameters):
    node: NodeName = Field(description="The node whose tasks are listed.")
    start: int = Field(0, ge=0, description="The number of matching tasks to skip, counted from the newest.")
    limit: int = Field(
        50, ge=0, description="The maximum number of tasks to return. With 0, all are returned."
    )
    source: Literal["archive", "active", "all"] = Field(
        "archive", description="List finished tasks (archive), running ones (active), or both (all)."
    )
    since: int | None = Field(None, description="List only tasks that began at this Unix time or later.")
    until: int | None = Field(None, description="List only tasks that began at this Unix time or earlier.")
    typefilter: str = Field("", description="List only tasks of exactly this type, such as vzdump.")
    userfilter: str = Field(
        "", description="List only tasks started by a user or API token whose ID contains this text."
    )
    statusfilter: TextList = Field(
        (),
        description=(
            "List only tasks with one of these results, separated by commas: ok, error, warning, unknown."
        ),
    )
    vmid: Vmid | None = Field(None, description="List only the tasks of the guest with this VMID.")
    errors: Boolean = Field(False, description="List only tasks that failed or whose result is unknown.")


class LogParameters(Parameters):
    max: int = Field(
        50, ge=1, description="The maximum number of entries to return, counted from the newest."
    )


class TaskLogPart(TaskPath):
    start: int = Field(0, ge=0, description="The number of lines to skip at the beginning of the log.")
    limit: int = Field(
        50, ge=0, description="The maximum number of lines to return. With 0, all are returned."
    )
    download: Boolean = Field(
        False,
        description="Return the whole log as a text file. This can't be combined with 'start' or 'limit'.",
    )


class LogLine(TypedDict):
    """One line of a log. ``n`` starts at 1. A warning of a task that has just ended may have a ``cause``."""

    n: int
    t: str
    cause: NotRequired[Cause]


class LogEntry(TypedDict):
    """One entry of the cluster log. ``pri`` is its syslog severity. Common entries have a ``cause``."""

    id: str
    uid: int
    time: int
    pri: int
    tag: str
    pid: int
    node: str
    user: str
    msg: str
    cause: NotRequired[Cause]


class TaskStatus(TypedDict):
    """The status of a task. A running task may also report ``progress`` (0 to 1) and its step (``doing``)."""

    upid: str
    node: str
    pid: int
    pstart: int
    starttime: int
    type: str
    id: str
    user: str
    status: str
    tokenid: NotRequired[str]
    exitstatus: NotRequired[str]
    failure: NotRequired[str]
    cause: NotRequired[Cause]
    downtime_ms: NotRequired[int]
    endtime: NotRequired[int]
    progress: NotRequired[float]
    doing: NotRequired[str]


@method("GET", "/cluster/tasks", permission=LoggedIn())
async def cluster_tasks(ctx: Context, p: NoParameters) -> list[TaskRow]:
    """List the recent tasks of all nodes, newest first. Without Sys.Audit on /, you see only your own."""
    sees_all = ctx.allowed("/", "Sys.Audit")
    return [r for r in cluster_rows(ctx.store) if sees_all or ctx.identity.owns(Upid.parse(r["upid"]).user)]


@method("GET", "/cluster/log", permission=LoggedIn())
async def cluster_log(ctx: Context, p: LogParameters) -> list[LogEntry]:
    """Get the newest entries of the cluster log. Without Sys.Syslog on /, you see only your own entries."""
    sees_all = ctx.allowed("/", "Sys.Syslog")
    entries = log_entries(ctx.store, 10_000)
    visible = [entry for entry in entries if sees_all or entry.user == ctx.identity.name]
    return [_log_row(entry) for entry in visible[: p.max]]


def _log_row(entry: Entry) -> LogEntry:
    log_row = LogEntry(
        id=f"{entry.uid}:{entry.node}",
        uid=entry.uid,
        time=entry.time,
        pri=entry.pri,
        tag=entry.tag,
        pid=entry.pid,
        node=entry.node,
        user=entry.user,
        msg=entry.msg,
    )
    for code, pattern in _FIXED_MESSAGES.items():
        if match := pattern.fullmatch(entry.msg):
            return log_row | {"cause": Cause(code=code, values=dict(match.groupdict()))}
    return log_row | {"cause": entry.cause} if entry.cause else log_row


@method(
    "GET",
    "/nodes/{node}/tasks",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    works_offline=True,
    commands=(Command("pvenode task list"),),
)
async def node_tasks(ctx: Context, p: TaskList) -> Page[TaskRow]:
    """List a node's tasks, newest first; by default only the finished ones.
    Without Sys.Audit on the node, you see only your own.
    """
    records = await _local_records(ctx, p) if p.node == ctx.store.node else _published_records(ctx, p)
    task_filter = Filter(
        user=p.userfilter,
        type=p.typefilter,
        vmid=str(p.vmid or ""),
        since=p.since,
        until=p.until,
        errors=p.errors,
        statuses=p.statusfilter,
    )
    sees_all = ctx.allowed(f"/nodes/{p.node}", "Sys.Audit")
    matching = [
        record
        for record in records
        if task_filter.matches(record) and (sees_all or ctx.identity.owns(record.upid.user))
    ]
    end = p.start + p.limit if p.limit else None
    return Page([row(record) for record in matching[p.start : end]], len(matching))


@method("GET", "/nodes/{node}/tasks/{upid}", permission=LoggedIn())
async def task_index(ctx: Context, p: TaskPath) -> list[dict[str, str]]:
    """List the subpaths of a task."""
    return [{"name": "log"}, {"name": "status"}]


@method(
    "GET",
    "/nodes/{node}/tasks/{upid}/status",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode task status", "upid"),),
)
async def task_status(ctx: Context, p: TaskPath) -> TaskStatus:
    """Get a task's status: its progress while it runs, and its result once it has ended.

    For a failed task, ``failure`` is ``try-again`` (the cause passes by itself), ``not-here`` (another node
    may succeed, or the cause is unknown) or ``never`` (the guest or the request must change). The node knows
    this for its last 50 ended tasks, until pvedaemon restarts. ``cause`` has the error's code, if it has one.
    After the migration of a running guest, ``downtime_ms`` says how long the guest did not run.
    """
    _require(ctx, p, "Sys.Audit")
    runner = ctx.service(TaskRunner)
    runner.notify_polled(p.upid, ctx.identity)
    record = runner.find(p.upid)
    task_row = row(record)
    status = TaskStatus(**{**task_row, "status": "stopped"})  # type: ignore[typeddict-item]
    if record.endtime is not None:
        status["exitstatus"] = record.status
        if record.failure is not None:
            status["failure"] = record.failure.value
        return status
    status["status"] = "running"
    if record.progress is not None:
        status["progress"] = round(record.progress, 4)
    if record.activity:
        status["doing"] = record.activity
    return status


@method(
    "GET",
    "/nodes/{node}/tasks/{upid}/log",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode task log", "upid", output="task-log"),),
)
async def task_log(ctx: Context, p: TaskLogPart) -> Page[LogLine] | Download[None]:
    """Get lines of a task's log, or the whole log as a file."""
    _require(ctx, p, "Sys.Audit")
    archive, upid = ctx.service(Archive), Upid.parse(p.upid)
    ctx.service(TaskRunner).notify_polled(p.upid, ctx.identity)
    if p.download:
        if conflicts := {"start", "limit"} & p.model_fields_set:
            reason = "can't be used with 'download', which returns the whole log"
            raise ParameterError(dict.fromkeys(conflicts, reason))
        file = archive.log_file(upid)
        if not await asyncio.to_thread(file.is_file):
            raise KvorumError(f"no such task '{p.upid}' on node '{p.node}': it does not exist")
        timestamp = time.strftime("%Y-%m-%dT%H-%M-%SZ", time.gmtime(upid.starttime))
        return Download(file, "text/plain; charset=utf-8", f"task-{upid.node}-{upid.type}-{timestamp}.log")
    lines = await ctx.service(TaskRunner).lines(p.upid)
    end = p.start + p.limit if p.limit else None
    numbered = enumerate(lines[p.start : end], p.start + 1)
    rows, causes = [LogLine(n=n, t=text) for n, text in numbered], ctx.service(TaskRunner).line_causes(upid)
    for line in (line for line in rows if line["t"] in causes):
        line["cause"] = causes[line["t"]]
    return Page(rows, len(lines))


@method("DELETE", "/nodes/{node}/tasks/{upid}", permission=LoggedIn(), where=Where.NODE, protected=True)
async def stop_task(ctx: Context, p: TaskPath) -> None:
    """Cancel a task and wait until it has cleaned up. Nothing happens if it has already ended."""
    _require(ctx, p, "Sys.Modify")
    await ctx.service(TaskRunner).stop(p.upid, ctx.identity.name)


async def _local_records(ctx: Context, p: TaskList) -> list[TaskRecord]:
    runner = ctx.service(TaskRunner)
    records = runner.running() if p.source != "archive" else []
    if p.source != "active":
        records = newest_first([*records, *await asyncio.to_thread(runner.ended)])
    return records


def _published_records(ctx: Context, p: TaskList) -> list[TaskRecord]:
    """Returns the tasks that an offline node last published. Raises ``KvorumError`` for an unknown node."""
    records = [record_of(r) for r in cluster_rows(ctx.store) if r["node"] == p.node]
    if not records and p.node not in ctx.store.membership.nodes:
        raise KvorumError(f"no such cluster node '{p.node}'")
    return records if p.source != "active" else []


def _require(ctx: Context, p: TaskPath, privilege: str) -> None:
    """Raise ``PermissionDenied`` unless the caller owns the task or has the privilege on the node."""
    if not may_access_task(ctx, p.node, Upid.parse(p.upid), privilege):
        ctx.require(f"/nodes/{p.node}", privilege)  # raises the usual error, which names the privilege
