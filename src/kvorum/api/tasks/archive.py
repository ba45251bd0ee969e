"""Stores this node's task lists and task logs on disk, in ``log/tasks``.

The file ``active`` lists the running tasks. The file ``index`` has a line for each task that has ended, and
is renamed to ``index.1`` when it is full. Each task also has a log file. The logs are spread over the
subdirectories ``0`` to ``F``, by the last hexadecimal digit of the task's start time.

The format of ``index`` has no room for the code of a task's error, or for a migration's downtime. So the
file ``causes`` has a line of JSON for each task with one of them, and is rotated together with ``index``.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from kvorum.api.tasks.record import TaskRecord
from kvorum.core.error_codes import read_cause
from kvorum.core.ids import Upid
from kvorum.core.whole_lines import append, open_log

INDEX_BYTES = 1 << 20
"""The size at which ``index`` is rotated to ``index.1``. Each file then holds about 8,000 tasks."""


class Archive:
    """Reads and writes the lists of tasks. Only one daemon may write; any may read."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def prepare(self) -> None:
        """Create the directories."""
        for digit in "0123456789ABCDEF":
            (self.directory / digit).mkdir(parents=True, exist_ok=True)

    def log_file(self, upid: Upid) -> Path:
        """Returns the path of a task's log."""
        return self.directory / f"{upid.starttime & 15:X}" / str(upid)

    def active(self) -> list[TaskRecord]:
        """Returns the tasks in the file ``active``, which were running when that file was last written."""
        return list(_records(self.directory / "active"))

    def write_active(self, running: Iterable[TaskRecord]) -> None:
        """Replace the list of running tasks."""
        text = "".join(f"{record.line()}\n" for record in running)
        file = self.directory / "active"
        temporary = file.with_suffix(".new")
        try:
            temporary.write_text(text, encoding="utf-8")
            temporary.replace(file)
        except OSError:
            temporary.unlink(missing_ok=True)
            raise

    def append(self, record: TaskRecord) -> None:
        """Add a line for a task that has ended to the file ``index``.

        If a power failure has left the file's last line incomplete, the task still gets a line of its own.
        """
        index, causes = self.directory / "index", self.directory / "causes"
        more: dict[str, object] = {**(record.cause or {})}
        if record.downtime_ms is not None:
            more["downtime_ms"] = record.downtime_ms
        if more:
            with contextlib.suppress(OSError):  # the task's status matters more
                _append_line(causes, json.dumps({"upid": str(record.upid), **more}))
        if _append_line(index, record.line()) > INDEX_BYTES:
            index.replace(self.directory / "index.1")
            causes.touch()
            causes.replace(self.directory / "causes.1")

    def ended(self) -> Iterator[TaskRecord]:
        """Yields the ended tasks from the files ``index`` and ``index.1``, most recently ended first.

        A power failure can leave a line without its end time or status. Such lines are skipped.
        """
        for suffix in ("", ".1"):
            details = _details(self.directory / f"causes{suffix}")
            for record in reversed(list(_records(self.directory / f"index{suffix}"))):
                if record.endtime is not None and record.status:
                    data = details.get(str(record.upid))
                    yield record if data is None else _with_details(record, data)

    def find(self, upid: Upid) -> TaskRecord | None:
        """Returns the record of an ended task, or ``None``."""
        return next((record for record in self.ended() if record.upid == upid), None)

    def status_from_log(self, upid: Upid) -> str | None:
        """Returns the final status from the last line of a task's log, or ``None`` if there is none."""
        last = (self.log_lines(upid) or [""])[-1]
        if last.startswith("TASK ERROR: "):
            return last.removeprefix("TASK ERROR: ")
        return last.removeprefix("TASK ") if last == "TASK OK" or last.startswith("TASK WARNINGS: ") else None

    def log_lines(self, upid: Upid) -> list[str] | None:
        """Returns the complete lines of a task's log, or ``None`` if there is no such log.

        An incomplete last line is left out, because clients fetch each line number only once. They would
        never see the rest of that line.
        """
        try:
            text = self.log_file(upid).read_text(encoding="utf-8", errors="replace")
        except FileNotFoundError:
            return None
        except OSError as error:
            return [f"can't read the log: {os.strerror(error.errno or 0)}"]
        return text.split("\n")[:-1]


def ends_with_newline(file: Path) -> bool:
    """Returns whether a file is empty or ends with a newline."""
    try:
        with file.open("rb") as stream:
            if stream.seek(0, os.SEEK_END) == 0:
                return True
            stream.seek(-1, os.SEEK_END)
            return stream.read(1) == b"\n"
    except FileNotFoundError:
        return True


def _append_line(file: Path, line: str) -> int:
    """Append a line, and return the file's new size."""
    separator = "" if ends_with_newline(file) else "\n"
    descriptor = open_log(file)
    try:
        return append(descriptor, f"{separator}{line}\n".encode("utf-8", "replace"))
    finally:
        os.close(descriptor)


def _lines(file: Path) -> list[str]:
    try:
        return file.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:  # a failing disk must not stop tasks
        return []


def _records(file: Path) -> Iterator[TaskRecord]:
    return filter(None, map(TaskRecord.parse, _lines(file)))


def _details(file: Path) -> dict[str, dict[str, object]]:
    """Returns the lines of a file ``causes`` by UPID. Skips damaged lines."""
    details = {}
    for line in _lines(file):
        with contextlib.suppress(ValueError, RecursionError):
            if isinstance(data := json.loads(line), dict):
                details[str(data.get("upid"))] = data
    return details


def _with_details(record: TaskRecord, data: dict[str, object]) -> TaskRecord:
    downtime_ms = data.get("downtime_ms")
    return replace(
        record,
        cause=None if record.succeeded else read_cause(data),
        downtime_ms=downtime_ms if isinstance(downtime_ms, int) else None,
    )
