"""Creates the notification about a backup job, and selects its recipients. Does no I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from kvorum.core.error_codes import Cause
from kvorum.core.guest_types import GuestType
from kvorum.notifications import Event
from kvorum.notifications.mail import checked_address, split_addresses
from kvorum.notifications.templates.helpers import table

MAX_LINES = 4000
"""The budget of log lines for the notification about a backup job. The job's guests share it equally.

Each guest may use at least 20 lines, so a very large job can exceed the budget.
"""
LAST_LINES = 8
"""How many log lines of each failed guest the built-in text shows."""
MAX_NAMED, MAX_SUMMARY = 3, 160
"""How many guests a failure names, and how many of its characters the subject gets."""
DeliveryMethod = Literal["mail", "matchers"]
_COLUMNS = (
    {"label": "VMID", "id": "vmid"},
    {"label": "Name", "id": "name"},
    {"label": "Status", "id": "status"},
    {"label": "Time", "id": "time", "renderer": "duration"},
    {"label": "Size", "id": "size", "renderer": "human-bytes"},
    {"label": "Filename", "id": "filename"},
)


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one guest's backup."""

    vmid: int
    name: str
    seconds: float
    lines: Sequence[str]
    """The guest's part of the log."""
    file: str = ""
    """The backup's path (its volume id, if it is no file); empty if the backup failed."""
    size: int = 0
    """The number of bytes that the backup added to its storage."""
    cause: Cause | None = None
    """The code of the error, if the backup failed."""
    error: str = ""
    """The error's message."""


class Scope(NamedTuple):
    """What a job was to back up, and where to."""

    vmids: Sequence[int] = ()
    storage: str = ""
    containers: Container[int] = ()
    """Tells the containers from the VMs."""
    unsaved: str = ""
    """Why the cluster's settings are not backed up, if guests have failed too."""


@dataclass(frozen=True, slots=True)
class Recipients:
    """The recipients of a job's notification (``mailto``, ``mailnotification``, ``notification-mode``)."""

    mailto: tuple[str, ...] = ()
    only_failures: bool = False
    mode: str = "auto"
    job_id: str = ""

    @classmethod
    def of(cls, merged: Mapping[str, object]) -> Recipients:
        """Build the recipients from a job's options. The keys of ``merged`` are the names in vzdump.conf.

        An invalid address from a file is left out, so that it can't stop a backup or the other mails.
        """
        mailto = []
        for word in split_addresses(str(merged.get("mailto") or "")):
            with contextlib.suppress(ValueError):
                mailto.append(checked_address(word))
        only_failures = merged.get("mailnotification") == "failure"
        mode = str(merged.get("notification-mode") or "auto")
        return cls(tuple(mailto), only_failures, mode, str(merged.get("job-id") or ""))

    def delivery_methods(self, failed: bool) -> tuple[DeliveryMethod, ...]:
        """Returns how to send the notification: by mail to ``mailto``, and through the matchers.

        Matchers are the cluster's rules that choose where a notification goes. They get every failure, unless
        the mode is ``none``. ``only_failures`` applies only to mail that is sent to ``mailto``.
        """
        if self.mode == "none":
            return ()
        if self.mode == "notification-system" or (self.mode != "legacy-sendmail" and not self.mailto):
            return ("matchers",)
        if failed:
            return ("mail", "matchers") if self.mailto else ("matchers",)
        return ("mail",) if self.mailto and not self.only_failures else ()


def event(
    results: Sequence[Result], scope: Scope, command: str, hostname: str, job_id: str, error: str = ""
) -> Event:
    """Returns the notification for a job that has ended. ``error`` is set if the job as a whole failed."""
    failed = bool(error) or any(not result.file for result in results)
    max_lines = max(20, MAX_LINES // max(1, len(results)))
    logs = _joined({each.vmid: _shortened(each.lines, max_lines) for each in results})
    last_lines = _joined({each.vmid: each.lines[-LAST_LINES:] for each in results if not each.file})
    guests = [
        {
            "vmid": result.vmid, "name": result.name, "status": "ok" if result.file else "err",
            "seconds": result.seconds, "size": result.size, "file": result.file or "-",
            "time": result.seconds, "filename": result.file or "-",
        }
        for result in results
    ]  # fmt: skip
    status = "backup failed" if failed else "backup successful"
    status = f"{status}: {error}" if error else status
    failures = _failures(results, scope, error)
    guest_table = {"schema": {"columns": _COLUMNS}, "data": guests}
    return Event(
        "vzdump",
        "error" if failed else "info",
        {"hostname": hostname} | ({"job-id": job_id} if job_id else {}),
        {
            "status": status,
            "status-text": status,
            "error": error,
            "failures": failures,
            "summary": "" if error else _summary(failures),
            "guest-table": guest_table,
            "table": str(table(guest_table)),
            "guests": guests,
            "total-time": sum(result.seconds for result in results),
            "total-size": sum(result.size for result in results),
            "command": command,
            "logs": logs,
            "last-lines": last_lines,
        },
    )


def _joined(logs: Mapping[int, Sequence[str]]) -> str:
    return "\n\n".join("\n".join(f"{vmid}: {line}" for line in lines) for vmid, lines in logs.items())


def _failures(results: Sequence[Result], scope: Scope, error: str) -> list[str]:
    """Returns one line for each cause, with its guests and the storage."""

    def label(vmid: int, name: str = "") -> str:
        return GuestType.among(scope.containers, vmid).label(vmid) + (f" ({name})" if name else "")

    by_cause: dict[str, list[str]] = {}
    for each in (each for each in results if not each.file):
        by_cause.setdefault(each.error, []).append(label(each.vmid, each.name))
    if error:
        tried = {each.vmid for each in results}
        by_cause.setdefault(error, []).extend(label(vmid) for vmid in scope.vmids if vmid not in tried)
    lines = []
    for cause, guests in by_cause.items():
        more = f" and {len(guests) - MAX_NAMED} more" if len(guests) > MAX_NAMED else ""
        parts = (", ".join(guests[:MAX_NAMED]) + more, scope.storage and f"storage '{scope.storage}'")
        subject = ", ".join(filter(None, parts))
        lines.append(f"{subject}: {cause}" if subject else cause)
    return [*lines, scope.unsaved] if scope.unsaved else lines


def _summary(failures: Sequence[str]) -> str:
    """Returns the first failure, short enough for a subject."""
    text = failures[0] if failures else ""
    text = text if len(text) <= MAX_SUMMARY else f"{text[: MAX_SUMMARY - 1]}…"
    return f"{text} (and {len(failures) - 1} more)" if len(failures) > 1 else text


def _shortened(lines: Sequence[str], max_lines: int) -> list[str]:
    """Returns at most ``max_lines`` lines of a log, from its start and its end.

    If lines are left out, an extra line in the middle says how many.
    """
    if len(lines) <= max_lines:
        return list(lines)
    omitted = len(lines) - max_lines
    return [*lines[: max_lines // 4], f"({omitted} lines omitted)", *lines[-(max_lines - max_lines // 4) :]]
