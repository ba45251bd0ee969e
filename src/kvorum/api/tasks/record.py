"""Defines the record of a task, its formats on disk and in the API, and the filter for task lists."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NotRequired, TypedDict

from kvorum.core.error_codes import Cause
from kvorum.core.errors import Failure
from kvorum.core.ids import Upid

OK = "OK"
UNKNOWN = "unknown: "
"""The prefix of a task's status if its result is unknown. The rest of the status gives the reason."""


@dataclass(frozen=True, slots=True)
class TaskRecord:
    """The state of a task.

    ``endtime`` is ``None`` while the task runs. After its end, ``status`` is ``OK``, ``WARNINGS: COUNT`` or
    an error message.
    """

    upid: Upid
    endtime: int | None = None
    status: str = ""
    progress: float | None = None
    """The progress from 0 to 1, or ``None`` if the task has ended or reports no progress."""
    activity: str = ""
    failure: Failure | None = field(default=None, compare=False)
    """The kind of failure, if the task has raised an error. It is kept in memory only."""
    cause: Cause | None = field(default=None, compare=False)
    """The code and values of the task's error, if that error has a code."""
    downtime_ms: int | None = field(default=None, compare=False)
    """How long the guest did not run, if the task was a migration of a running guest."""
    line_causes: Mapping[str, Cause] = field(default_factory=dict, compare=False)
    """The causes of the warnings in an ended task's log, by their lines. They are kept in memory only."""

    @property
    def succeeded(self) -> bool:
        """Whether the task was successful, with or without warnings."""
        return self.status == OK or self.status.startswith("WARNINGS: ")

    def ended(self, endtime: int, status: str) -> TaskRecord:
        """Returns a copy of this record that is marked as ended."""
        return replace(
            self, endtime=endtime, status=first_line(status) or "unknown error", progress=None, activity=""
        )

    def line(self) -> str:
        """Returns the task's line in the task lists on disk.

        A running task has the line ``UPID 0`` in the file ``active``. An ended task has the line ``UPID
        ENDTIME STATUS`` in the file ``index``. ``ENDTIME`` is a Unix time in hexadecimal.
        """
        if self.endtime is None:
            return f"{self.upid} 0"
        return f"{self.upid} {self.endtime:08X} {self.status}"

    @classmethod
    def parse(cls, line: str) -> TaskRecord | None:
        """Parse one line of a task list on disk. The method ``line`` describes the format.

        Returns ``None`` if the task's UPID or end time is invalid.
        """
        name, _, rest = line.strip().partition(" ")
        end, _, status = rest.partition(" ")
        try:
            upid = Upid.parse(name)
            endtime = int(end, 16) if end not in ("", "0", "1") else None
        except ValueError:
            return None
        return cls(upid, endtime, status)


class TaskRow(TypedDict):
    """One row of the API's task lists. Once the task has ended, ``status`` holds its result."""

    upid: str
    node: str
    pid: int
    pstart: int
    starttime: int
    type: str
    id: str
    user: str
    tokenid: NotRequired[str]
    endtime: NotRequired[int]
    status: NotRequired[str]
    cause: NotRequired[Cause]
    downtime_ms: NotRequired[int]


def row(record: TaskRecord) -> TaskRow:
    """Convert a task's record to a row of the API's task lists."""
    upid = record.upid
    user, _, token = upid.user.partition("!")
    task_row = TaskRow(
        upid=str(upid),
        node=upid.node,
        pid=upid.pid,
        pstart=upid.pstart,
        starttime=upid.starttime,
        type=upid.type,
        id=upid.id,
        user=user,
    )
    if token:
        task_row["tokenid"] = token
    if record.endtime is not None:
        task_row["endtime"] = record.endtime
        task_row["status"] = record.status
    if record.cause is not None:
        task_row["cause"] = record.cause
    if record.downtime_ms is not None:
        task_row["downtime_ms"] = record.downtime_ms
    return task_row


def record_of(task_row: TaskRow) -> TaskRecord:
    """Convert a row of the API's task lists back to a record."""
    upid, status = Upid.parse(task_row["upid"]), task_row.get("status", "")
    cause, downtime_ms = task_row.get("cause"), task_row.get("downtime_ms")
    return TaskRecord(upid, task_row.get("endtime"), status, cause=cause, downtime_ms=downtime_ms)


@dataclass(frozen=True, slots=True)
class Filter:
    """The tasks that a caller wants to see."""

    user: str = ""
    """A task matches only if its user name contains this text."""
    type: str = ""
    vmid: str = ""
    since: int | None = None
    until: int | None = None
    errors: bool = False
    statuses: Sequence[str] = ()
    """The results to match: ``ok``, ``error``, ``warning`` or ``unknown``. If empty, all tasks match."""

    def matches(self, record: TaskRecord) -> bool:
        """Returns whether a task matches."""
        upid = record.upid
        return (
            self.user in upid.user
            and self.type in ("", upid.type)
            and self.vmid in ("", upid.id)
            and (self.since is None or upid.starttime >= self.since)
            and (self.until is None or upid.starttime <= self.until)
            and not (self.errors and kind(record) in ("ok", "running", "warning"))
            and (not self.statuses or kind(record) in self.statuses)
        )


def kind(record: TaskRecord) -> str:
    """Classifies a task as ``running``, ``ok``, ``warning``, ``unknown`` or ``error``."""
    if record.endtime is None:
        return "running"
    if record.status == OK:
        return "ok"
    if record.status.startswith("WARNINGS: "):
        return "warning"
    unknown = record.status in ("", "unknown") or record.status.startswith(UNKNOWN)
    return "unknown" if unknown else "error"


def newest_first(records: Iterable[TaskRecord]) -> list[TaskRecord]:
    """Sort the records by start time, newest first.

    If a task occurs both as running and as ended, only the ended record is kept.
    """
    by_upid: dict[Upid, TaskRecord] = {}
    for record in records:
        if record.upid not in by_upid or record.endtime is not None:
            by_upid[record.upid] = record
    return sorted(by_upid.values(), key=lambda r: (r.upid.starttime, r.upid.pstart), reverse=True)


def first_line(text: str) -> str:
    """Returns the first line of a text, so that it can be stored in the task index.

    The line is stripped and cut to 1,000 characters. Unprintable characters become "?".
    """
    lines = text.strip().splitlines()
    return "".join(c if c.isprintable() else "?" for c in lines[0])[:1000].rstrip() if lines else ""
