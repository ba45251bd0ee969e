"""Marks what a terminal shows of a task's log.

    log.line("copying the disks")                 # a step or a note: shown as it is
    log.line(detail(f"sent {size} MiB"))          # shown only with --verbose
    log.line(step(f"Starting Backup of VM {vmid} (qemu)", shown=f"backing up VM {vmid}"))
    log.line(result(f"VM {vmid} is restored"))    # shown last; see also ``Work.result``

The log's file, the page and a pipe get every line's own text. A line without a mark is shown, so nothing is
lost if a node is older, or has restarted and forgotten the marks.
"""

from __future__ import annotations

import re
from typing import Literal, NamedTuple

type Role = Literal["step", "detail", "output", "result"]
_COMPLAINT = r"(?i)(\S+: )?(w|e|err|warning|error):"


class Mark(NamedTuple):
    """The role of a line, and the words that a terminal shows in its place, if they differ."""

    role: Role = "step"
    shown: str = ""


class _MarkedText(str):
    mark: Mark


def marked(text: str, mark: Mark) -> str:
    """Returns a text that carries ``mark``. Code that only prints it treats it as any other text."""
    line = _MarkedText(text)
    line.mark = mark
    return line


def mark_of(text: str) -> Mark:
    """Returns the mark of a line."""
    return text.mark if isinstance(text, _MarkedText) else Mark()


def step(text: str, shown: str) -> str:
    """Marks a step whose text is meant for programs, and gives it other words for people."""
    return marked(text, Mark("step", shown))


def detail(text: str) -> str:
    """Marks a line that the user does not need while all goes well."""
    return marked(text, Mark("detail"))


def output(text: str) -> str:
    """Marks a line of another program. It stays on the screen only if it complains, or if the task fails."""
    return text if re.match(_COMPLAINT, text) else marked(text, Mark("output"))


def result(text: str, shown: str = "") -> str:
    """Marks what an operation has achieved. If the task goes on, the line counts as one of its steps."""
    return marked(text, Mark("result", shown))


def prefixed(prefix: str, text: str) -> str:
    """Returns a line with a prefix that only the log gets, such as ``INFO:``. The line keeps its role."""
    role, shown = mark_of(text)
    return marked(prefix + text, Mark(role, "" if role == "detail" else shown or str(text)))
