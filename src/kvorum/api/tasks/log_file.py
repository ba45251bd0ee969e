"""Writes the log of a running task.

If a write fails, the task continues. The unsaved lines go to the system journal, and also stay readable in
memory. The next successful write adds them to the file.
"""

from __future__ import annotations

import logging
import os
import re
from collections import deque
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Self

from kvorum.core.error_codes import Cause, cause_of, warning_line
from kvorum.core.task_lines import Mark, mark_of
from kvorum.core.whole_lines import append, open_log

log = logging.getLogger(__name__)

MAX_BYTES = 32 << 20
"""The maximum size of a log.

At this size, a note is written and further lines are dropped. The final status line is still written.
"""
MAX_UNSAVED = 2000
"""The maximum number of lines that wait in memory while the log file can't be written.

If more lines arrive, the oldest are dropped from memory and remain only in the system journal.
"""
MAX_CAUSES = 100
"""The most lines of one log whose causes are kept."""
MAX_MARKS = 2000
"""The most lines of one log whose marks are kept. A terminal needs only the newest ones."""
CONTINUATION = "  "
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028\u2029]")


def one_line(text: str) -> str:
    r"""Returns a text with its line breaks and other control characters escaped, such as ``\n``."""
    return _CONTROL.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


class TaskLogFile:
    """A ``TaskLog`` that writes to a file. Readers see each line as soon as ``line`` returns."""

    def __init__(
        self,
        file: Path,
        on_progress: Callable[[float, str], None],
        on_line: Callable[[], None] = lambda: None,
        on_write_error: Callable[[OSError], None] = lambda error: None,
    ) -> None:
        self._file = file
        self._descriptor = -1
        self._on_progress = on_progress
        self._on_line = on_line
        self._on_write_error = on_write_error
        self._unsaved: deque[str] = deque(maxlen=MAX_UNSAVED)
        self.size_bytes = 0
        self.warnings = 0
        self.downtime_ms: int | None = None
        self.causes: dict[str, Cause] = {}
        """Maps each line that has a code to its cause."""
        self.marks: dict[str, Mark] = {}
        """Maps the latest lines to their marks, except for plain steps."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    @property
    def unsaved(self) -> tuple[str, ...]:
        """The lines that are waiting in memory because the file can't be written."""
        return tuple(self._unsaved)

    def line(self, text: str) -> None:
        """Append a line. Text with line breaks continues in indented lines.

        The text may quote a user or a guest, whose words must not pass for a line of the task.
        """
        if self.size_bytes > MAX_BYTES:
            return
        first, *rest = text.splitlines() or [""]
        parts = [one_line(first), *(f"{CONTINUATION}{one_line(part)}" for part in rest)]
        if (cause := cause_of(text)) is not None and len(self.causes) < MAX_CAUSES:
            self.causes[parts[0]] = cause
        mark = mark_of(text)
        for part in parts:
            self._keep_mark(part, Mark(mark.role) if rest else mark)
        self.size_bytes += sum(len(part.encode(errors="replace")) + 1 for part in parts)
        if self.size_bytes > MAX_BYTES:
            parts.append(f"the log ends here, because it has more than {MAX_BYTES >> 20} MiB")
        self._write(parts)
        self._on_line()

    def warn(self, text: str) -> None:
        """Append a line and count a warning."""
        self.warnings += 1
        self.line(warning_line(text))

    def progress(self, fraction: float, text: str = "") -> None:
        """Report the progress from 0 to 1."""
        self._on_progress(min(max(fraction, 0.0), 1.0), text)

    def downtime(self, milliseconds: int) -> None:
        """See ``report_downtime``."""
        self.downtime_ms = milliseconds

    def end(self, line: str) -> None:
        """Write the last line, even if the log is full."""
        self._keep_mark(line, mark_of(line))
        self._write([str(line)])  # an unsaved line is sent as it is, and msgspec encodes no subclass of str

    def _keep_mark(self, line: str, mark: Mark) -> None:
        self.marks.pop(line, None)
        if mark != Mark():
            self.marks[line] = Mark(mark.role, one_line(mark.shown))
        if len(self.marks) > MAX_MARKS:
            del self.marks[next(iter(self.marks))]

    def _write(self, lines: list[str]) -> None:
        """Append ``lines`` to the log file.

        If the write fails, ``lines`` go to the system journal and also stay in memory. The next call writes
        them to the file before its own lines.
        """
        text = "".join(f"{line}\n" for line in (*self._unsaved, *lines))
        try:
            if self._descriptor < 0:
                self._descriptor = open_log(self._file)
            append(self._descriptor, text.encode("utf-8", "replace"))
        except OSError as error:
            self._unsaved.extend(lines)
            for line in lines:
                log.info("task %s: %s", self._file.name, line)
            self._on_write_error(error)
        else:
            self._unsaved.clear()
