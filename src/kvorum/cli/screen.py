"""Shows a running task: its whole log in a pipe; its steps, one bar and its result in a terminal.

The task says which line is which (``core/task_lines.py``).
"""

from __future__ import annotations

import os
import re
import sys
from collections import deque
from typing import TextIO

LAST_OUTPUT = 15
"""How many lines of other programs a failed task shows."""
BAR_COLUMNS = 30
STEPS_IN_SIGHT = 20
"""After so many steps, a warning may have left the screen."""
_END_LINES = ("TASK OK", "TASK ERROR:", "TASK WARNINGS:")
_ALERTS = {"WARN": "33", "WARNING": "33", "ERROR": "31"}
"""The prefixes of the log's warnings and errors, with their colours (ECMA-48, 8.3.117)."""
_BOLD = "1"
_ERASE_LINE = "\r\x1b[K"
_UPID = r"UPID:([^:\s]+):(?:[0-9A-F]+:){3}([^:\s]+):([^:\s]*):[^:\s]+:"


def has_succeeded(status: str) -> bool:
    """Returns whether a task's final status is a success, with or without warnings."""
    return status == "OK" or status.startswith("WARNINGS:")


def without_upids(text: str) -> str:
    """Returns a text that names tasks by their type, guest and node."""
    if "UPID:" not in text:
        return text
    return re.sub(_UPID, lambda found: f"{found[2]} {found[3]}".rstrip() + f" on {found[1]}", text)


def bar_line(fraction: float | None, text: str, columns: int, strokes: str) -> str:
    """Returns a text after its bar, if any. It is cut to fit, because a wrapped line can't be erased."""
    line = re.sub(r"[^ -~\xa1-\u024f]", "?", text.expandtabs())  # others may take two columns, or none
    if fraction is not None:
        width = min(BAR_COLUMNS, columns // 3)
        done = int(fraction * width)
        line = f"{strokes[0] * done}{strokes[1] * (width - done)} {int(fraction * 100):2d}% {line}"
    return line[: columns - 1].rstrip()


class Screen:
    """Prints the whole log, as scripts expect it. ``quiet`` prints only its errors, to stderr."""

    def __init__(self, stream: TextIO, *, quiet: bool) -> None:
        self._stream, self._quiet = stream, quiet
        self._is_capable = stream.isatty() and os.environ.get("TERM") != "dumb"
        self._progress: tuple[float, str] | None = None
        self._has_bar = False

    def line(self, text: str, role: str, shown: str) -> None:
        """Show a line of the log. ``role`` and ``shown`` are its mark."""
        if self._quiet and text.startswith("ERROR:"):
            self._print(text, sys.stderr)
        elif not self._quiet and not text.startswith(_END_LINES):
            self._print(text, self._stream)

    def progress(self, fraction: float, text: str) -> None:
        """Show the progress from 0 to 1 below the lines, if they go to a terminal. A full bar vanishes."""
        if self._is_capable and not self._quiet:
            self._progress = (max(fraction, 0.0), text) if fraction < 1 else None
            self._draw(self._progress)

    def stopping(self) -> None:
        """Say that Ctrl-C stops the task."""
        self._after_ctrl_c("asking the task to stop (press Ctrl-C again to leave it running)")

    def leaving(self, upid: str) -> None:
        """Say that the task goes on without the command."""
        self._after_ctrl_c(f"the task keeps running: {upid}")

    def end(self, status: str) -> None:
        """Show how the task has ended."""
        self.close()
        if status != "OK":
            self._print(status, sys.stderr)

    def close(self) -> None:
        """Remove the bar."""
        self._progress = None
        self._draw(None)

    def _after_ctrl_c(self, text: str) -> None:
        self._progress, self._has_bar = None, self._is_capable  # also erases the terminal's echo, ^C
        self._print(text, sys.stderr)

    def _print(self, text: str, stream: TextIO, style: str = "") -> None:
        self._draw(None)
        if style and self._is_capable and stream.isatty() and not os.environ.get("NO_COLOR"):
            text = f"\x1b[{style}m{text}\x1b[0m"
        print(text, file=stream, flush=True)
        self._draw(self._progress)

    def _draw(self, progress: tuple[float | None, str] | None) -> None:
        if progress is None and not self._has_bar:
            return
        bar = ""
        if progress is not None:
            is_unicode = (self._stream.encoding or "").lower().replace("-", "") == "utf8"
            bar = bar_line(*progress, self._columns(), "█░" if is_unicode else "#-")
        self._has_bar = progress is not None
        # The cursor waits at the line's start, where the echo of a key can't make the line wrap.
        print(_ERASE_LINE + bar, end="\r", file=self._stream, flush=True)

    def _columns(self) -> int:
        try:
            return os.get_terminal_size(self._stream.fileno()).columns or 80  # a serial line has no size
        except OSError:
            return 80


class BriefScreen(Screen):
    """Prints steps, warnings and one result. ``done`` is the result of a task that names none."""

    def __init__(self, stream: TextIO, done: str) -> None:
        super().__init__(stream, quiet=False)
        self._done = done
        self._result = ""
        """The latest result. It waits for the task's end, so that it stands below the warnings."""
        self._output = deque[str](maxlen=LAST_OUTPUT)
        self._step = ""
        self._below_warning: int | None = None
        """How many steps and results have followed the first warning."""

    def line(self, text: str, role: str, shown: str) -> None:
        """See ``Screen``."""
        words = without_upids(shown or text)
        if self._below_warning is not None and role in ("step", "result"):
            self._below_warning += 1
        if text.startswith(_END_LINES):
            if shown:
                self._print_result()
                self._done = words
        elif colour := _ALERTS.get(words.partition(":")[0]):
            self._print(words, self._stream, colour)
            self._below_warning = self._below_warning or 0
        elif role == "output":
            self._output.append(words)
            if self._is_capable and self._progress is None:
                self._draw((None, words))  # a sign of life, which the next line replaces
        elif role == "result":
            self._print_result()
            self._result, self._done, self._step = words, "", ""
        elif role != "detail" and not (shown and words == self._step):  # a step may take several rounds
            self._print_result()
            self._step = words
            if self._progress is not None and not self._progress[1]:
                self._progress = None  # a bar without a label would seem to belong to the new step
            self._print(words, self._stream)

    def leaving(self, upid: str) -> None:
        """See ``Screen``."""
        self._print_result()
        command = f"pvenode task list --source all --node {upid.split(':')[1]}"
        self._after_ctrl_c(f"the task keeps running; '{command}' shows it")

    def end(self, status: str) -> None:
        """See ``Screen``."""
        super().close()
        if has_succeeded(status):
            count = status.partition(": ")[2]
            if count and (self._below_warning or 0) > STEPS_IN_SIGHT:
                self._print_result()
                self._done = self._done or "done"
            warnings = f", with {count} warning{'s' * (count != '1')}" if count and self._done else ""
            self._result = self._result or self._done + warnings
            self._print_result(_BOLD)
            return
        self._print_result()
        for text in () if status.startswith("interrupted") else self._output:
            self._print(text, self._stream)
        self._print(without_upids(status), sys.stderr, _ALERTS["ERROR"])

    def close(self) -> None:
        """Remove the bar, and print a result that still waits because the daemon is gone."""
        super().close()
        self._print_result()

    def _print_result(self, style: str = "") -> None:
        text, self._result = self._result, ""
        if text:
            self._print(text, self._stream, style)
