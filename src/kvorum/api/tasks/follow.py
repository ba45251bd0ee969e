"""Follows a task's log, and reports new lines, progress and the task's end as they happen."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvorum.api.tasks.record import TaskRecord
from kvorum.core import clock
from kvorum.core.error_codes import Cause
from kvorum.core.task_lines import Mark

READ_BYTES = 128 << 10
SETTLE_S = 0.02
"""Seconds to wait after the log has grown, so that several lines are read together."""


@dataclass(frozen=True, slots=True)
class LogLine:
    """A line of the log. Numbers start at 1."""

    number: int
    text: str
    mark: Mark | None = None


@dataclass(frozen=True, slots=True)
class LogProgress:
    """The progress of the task from 0 to 1, and its current step."""

    fraction: float
    activity: str


@dataclass(frozen=True, slots=True)
class LogEnd:
    """Reports that the task has ended, and gives its final status. This is always the last event."""

    status: str
    endtime: int
    cause: Cause | None = None


type LogEvent = LogLine | LogProgress | LogEnd


class Follower:
    """Follows one task's log for one client.

    ``state`` is a function that returns the task's record and an ``asyncio.Event``. The event is set at the
    task's next change. Once the task has ended, ``state`` returns ``None`` instead of an event.
    """

    def __init__(
        self,
        file: Path,
        state: Callable[[], tuple[TaskRecord, asyncio.Event | None]],
        unsaved: Callable[[], Sequence[str]],
        marks: Mapping[str, Mark],
    ) -> None:
        """Start at the beginning of ``file``.

        ``unsaved`` is a function that returns the lines that could not be written to the file yet.
        """
        self._file = file
        self._state = state
        self._unsaved = unsaved
        self._marks = marks
        self._offset = 0
        self._lines_read = 0
        """The number of lines read from the file."""
        self._last_sent_line = 0
        """The number of the last log line that was sent to the client."""
        self._progress: LogProgress | None = None
        self._partial_line = b""

    def skip(self, lines: int) -> None:
        """Skip the first lines, which the client already has."""
        self._last_sent_line = lines

    async def next(self, timeout: float) -> list[LogEvent]:
        """Returns the next events, or an empty list if there are none within ``timeout`` seconds."""
        record, changed = self._state()
        events = self._read() + self._new_progress(record)
        if not events and changed is not None:
            try:
                async with asyncio.timeout(timeout):
                    await changed.wait()
                    await clock.sleep(SETTLE_S)
            except TimeoutError:
                return []
            record, changed = self._state()
            events = self._read() + self._new_progress(record)
        if changed is None and not self._has_unread_data():
            events.append(LogEnd(record.status, record.endtime or 0, record.cause))
        return events

    def _new_progress(self, record: TaskRecord) -> list[LogEvent]:
        if record.progress is None or record.endtime is not None:
            return []
        before, self._progress = self._progress, LogProgress(round(record.progress, 4), record.activity)
        return [self._progress] if self._progress != before else []

    def _has_unread_data(self) -> bool:
        try:
            return self._file.stat().st_size > self._offset
        except OSError:
            return False

    def _read(self) -> list[LogEvent]:
        """Returns the complete lines that are new since the last call. Reads at most ``READ_BYTES``."""
        try:
            with self._file.open("rb") as stream:
                stream.seek(self._offset)
                data = stream.read(READ_BYTES)
        except OSError:
            data = b""
        self._offset += len(data)
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        texts = [line.decode("utf-8", "replace") for line in lines]
        first = self._lines_read + 1
        self._lines_read += len(texts)
        if len(data) < READ_BYTES:
            texts += self._unsaved()
        events: list[LogEvent] = [
            LogLine(n, text, self._marks.get(text))
            for n, text in enumerate(texts, first)
            if n > self._last_sent_line
        ]
        self._last_sent_line = max(self._last_sent_line, first + len(texts) - 1)
        return events
