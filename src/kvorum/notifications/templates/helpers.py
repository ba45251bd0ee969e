"""Defines the functions that templates can call."""

from __future__ import annotations

import html
import json
import operator
import time
from collections.abc import Callable, Mapping, Sequence, Sized
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote


@dataclass(frozen=True, slots=True)
class Helper:
    """A function for templates. It raises ``TypeError`` or ``ValueError`` for a wrong value."""

    function: Callable[..., object]
    arguments: int = 1
    takes_more: bool = False


@dataclass(frozen=True, slots=True)
class Table:
    """Rows of cells, which a template prints as aligned text or as HTML. The first row has the headings."""

    rows: Sequence[Sequence[str]]

    def __str__(self) -> str:
        widths = [max(map(len, column)) + 4 for column in zip(*self.rows, strict=True)]
        return "\n".join("".join(map(str.ljust, row, widths)).rstrip() for row in self.rows)

    def html(self) -> str:
        """Returns the table as an HTML element."""
        lines = ['<table border="1" cellpadding="4" style="border-collapse: collapse">']
        for number, row in enumerate(self.rows):
            tag = "td" if number else "th"
            lines.append(f"<tr>{''.join(f'<{tag}>{html.escape(cell)}</{tag}>' for cell in row)}</tr>")
        return "\n".join([*lines, "</table>"])


def text(value: object) -> str:
    """Returns a value as a template prints it."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "true" if value else "false"
    return _json(value) if isinstance(value, dict | list | tuple) else str(value)


def member(value: object, key: object) -> object:
    """Returns a field of an object or an item of a list, or ``None`` if there is none."""
    name = text(key)
    if isinstance(value, Mapping):
        return value.get(name)
    if isinstance(value, Sequence) and name == "length":
        return len(value)
    if isinstance(value, Sequence) and name.isdecimal() and len(name) < 10 and int(name) < len(value):
        return value[int(name)]
    return None


def table(value: Any) -> Table:
    """Returns the table for ``{"schema": {"columns": [{"label", "id", "renderer"}]}, "data": [ROW]}``."""
    if not isinstance(value, Mapping) or not {"schema", "data"} <= value.keys():
        raise TypeError
    columns = value["schema"]["columns"]

    def cell(row: Mapping[str, object], column: Mapping[str, str]) -> str:
        content = row.get(column["id"])
        return text(HELPERS[column["renderer"]].function(content) if "renderer" in column else content)

    headings = [column["label"] for column in columns]
    return Table([headings, *([cell(row, column) for column in columns] for row in value["data"])])


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)


def _size(count: object) -> str:
    if count is None:
        return ""
    number = float(str(count))
    for unit in ("B", "KiB", "MiB", "GiB"):
        if number < 1024:
            return f"{number:.0f} B" if unit == "B" else f"{number:.2f} {unit}"
        number /= 1024
    return f"{number:.2f} TiB"


def _duration(seconds: object) -> str:
    if seconds is None:
        return ""
    hours, rest = divmod(round(float(str(seconds))), 3600)
    minutes, extra_seconds = divmod(rest, 60)
    return " ".join(
        [f"{hours}h"] * bool(hours) + [f"{minutes}m"] * bool(hours or minutes) + [f"{extra_seconds}s"]
    )


def _timestamp(value: object) -> str:
    """Returns Unix seconds as local time. A variable that holds a time as text stays as it is."""
    if isinstance(value, int | float):
        return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(value))
    return text(value)


def _truncate(value: object, length: object) -> str:
    whole, limit = text(value), max(1, int(str(length)))
    return whole if len(whole) <= limit else f"{whole[: limit - 1]}…"


def _equal(left: object, right: object) -> bool:
    return left == right and isinstance(left, bool) == isinstance(right, bool)


def _ordered(compare: Callable[[Any, Any], bool]) -> Helper:
    """Returns a helper that compares two texts, or else two numbers. It is false for other values."""

    def function(left: object, right: object) -> bool:
        if isinstance(left, str) and isinstance(right, str):
            return compare(left, right)
        try:
            return compare(float(str(left)), float(str(right)))
        except ValueError:
            return False

    return Helper(function, 2)


HELPERS: Mapping[str, Helper] = {
    "escape": Helper(lambda value: _json(text(value))[1:-1]),
    "json": Helper(_json),
    "url-encode": Helper(lambda value: quote(text(value), safe="", errors="replace")),
    "truncate": Helper(_truncate, 2),
    "human-bytes": Helper(_size),
    "duration": Helper(_duration),
    "timestamp": Helper(_timestamp),
    "table": Helper(table),
    "eq": Helper(_equal, 2),
    "ne": Helper(lambda left, right: not _equal(left, right), 2),
    "gt": _ordered(operator.gt),
    "gte": _ordered(operator.ge),
    "lt": _ordered(operator.lt),
    "lte": _ordered(operator.le),
    "and": Helper(lambda *values: all(values), 2, takes_more=True),
    "or": Helper(lambda *values: any(values), 2, takes_more=True),
    "not": Helper(operator.not_),
    "len": Helper(lambda value: len(value) if isinstance(value, Sized) else 0),
    "lookup": Helper(member, 2),
}
"""The helpers by name. A name without arguments is a variable, so ``{{timestamp timestamp}}`` works."""
