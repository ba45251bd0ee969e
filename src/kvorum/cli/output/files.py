"""Prints a folder in a backup, a snapshot or a replica."""

from __future__ import annotations

import time

from kvorum.cli.arguments import Presentation

_MARKS = {"d": "/", "v": "/", "l": "@"}


def listing(answer: object, presentation: Presentation) -> str:
    """Returns a line for each entry, with its time, its size and its name."""
    rows = answer if isinstance(answer, list) else []
    return "".join(
        f"{_time(row.get('mtime')):16} {row.get('size', ''):>12}  "
        f"{row['text']}{_MARKS.get(row['type'], '')}\n"
        for row in rows
    )


def _time(seconds: int | None) -> str:
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(seconds)) if 0 < (seconds or 0) < 1 << 37 else ""
