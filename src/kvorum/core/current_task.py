"""Lets slow code far below a task report its progress, without a log in every signature in between."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Protocol, runtime_checkable


class ProgressLog(Protocol):
    """The part of a task's log that such code may use."""

    def line(self, text: str) -> None: ...
    def progress(self, fraction: float, text: str = "") -> None: ...


@runtime_checkable
class _OneGuestsLog(Protocol):
    def downtime(self, milliseconds: int) -> None: ...


def report_downtime(log: ProgressLog, milliseconds: int) -> None:
    """Make a migration's downtime part of its task's result. A log for many guests does not keep it."""
    if isinstance(log, _OneGuestsLog):
        log.downtime(milliseconds)


_logs: ContextVar[list[ProgressLog]] = ContextVar("logs")
_upid: ContextVar[str] = ContextVar("upid", default="")


@contextlib.contextmanager
def logging_to(log: ProgressLog, upid: str) -> Iterator[None]:
    """Make a task's ``log`` the current log. Background work that outlives the ``with`` block loses it."""
    logs = [log]
    token, upid_token = _logs.set(logs), _upid.set(upid)
    try:
        yield
    finally:
        logs.clear()
        _logs.reset(token)
        _upid.reset(upid_token)


def current_log() -> ProgressLog | None:
    """Returns the log of the task that runs the caller, or ``None`` outside a task."""
    return next(iter(_logs.get([])), None)


def current_upid() -> str:
    """Returns the id of the task that runs the caller, or "" outside a task."""
    return _upid.get() if current_log() is not None else ""
