"""Draws tables with borders. The borders are Unicode lines if the terminal supports them, else ``+-|``."""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Sequence

from kvorum.cli.arguments import Presentation

_NUMBER = re.compile(r"(-?\d+(\.\d+)?[%dhms]?|[KMGTP]?i?B)?")


def table(value: object, presentation: Presentation) -> str:
    """Formats a list of objects as a table, an object as key/value rows, and other values one per line."""
    if value is None or value in ([], {}):
        return ""
    if isinstance(value, dict):
        rows = [[str(key), cell(item)] for key, item in sorted(value.items())]
        return draw(["key", "value"], rows, presentation)
    if isinstance(value, list) and all(isinstance(item, dict) for item in value):
        columns = visible_columns(value, presentation.columns)
        return draw(columns, [[cell(row.get(name)) for name in columns] for row in value], presentation)
    if isinstance(value, list):
        return "".join(f"{cell(item)}\n" for item in value)
    return f"{cell(value)}\n"


def visible_columns(rows: Sequence[dict[str, object]], declared: Sequence[str]) -> list[str]:
    """Returns the columns that have a value in at least one row.

    The ``declared`` columns come first. The others follow in the order in which they appear in the rows.
    """
    filled = {name: None for row in rows for name, item in row.items() if item is not None}
    return [n for n in declared if n in filled] + [n for n in filled if n not in declared]


def cell(value: object) -> str:
    """Returns a value as text. Nested values become JSON."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(int(value))
    if isinstance(value, dict | list):
        return json.dumps(value, separators=(",", ":"), sort_keys=True, ensure_ascii=False)
    return str(value)


def width(text: str) -> int:
    """Returns the width of a text in terminal columns (UAX 11; combining marks take none)."""
    return sum(
        0 if unicodedata.combining(c) else 2 if unicodedata.east_asian_width(c) in "WF" else 1 for c in text
    )


def draw(header: Sequence[str], rows: Sequence[Sequence[str]], presentation: Presentation) -> str:
    """Returns a table. A cell may have several lines, and numbers are right-aligned."""
    blocks = [[text.splitlines() or [""] for text in row] for row in rows]
    widths = [
        max(
            [
                width(name) if presentation.header else 0,
                *(width(line) for block in blocks for line in block[i]),
            ]
        )
        for i, name in enumerate(header)
    ]
    right_aligned = [bool(rows) and all(_is_number(row[i]) for row in rows) for i in range(len(header))]

    def line(cells: Sequence[str], numbers: bool) -> str:
        padded = []
        for i, text in enumerate(cells):
            blank = " " * (widths[i] - width(text))
            padded.append(blank + text if numbers and right_aligned[i] else text + blank)
        if not presentation.border:
            return "  ".join(padded).rstrip() + "\n"
        bar = "│" if presentation.box else "|"
        return f"{bar} " + f" {bar} ".join(padded) + f" {bar}\n"

    def rule(left: str, middle: str, end: str, stroke: str) -> str:
        if not presentation.border:
            return ""
        if not presentation.box:
            left = middle = end = "+"
            stroke = "-"
        return left + middle.join(stroke * (w + 2) for w in widths) + end + "\n"

    text = rule("┌", "┬", "┐", "─")
    if presentation.header:
        text += line(header, False) + rule("╞", "╪", "╡", "═")
    for index, block in enumerate(blocks):
        if index and presentation.border:
            text += rule("├", "┼", "┤", "─")
        for number in range(max(len(lines) for lines in block)):
            text += line([lines[number] if number < len(lines) else "" for lines in block], True)
    return text + rule("└", "┴", "┘", "─")


def _is_number(text: str) -> bool:
    """Returns whether a cell is numeric. Units are allowed, as in ``1.50 GiB``, ``3%`` and ``2h 5m``."""
    return all(_NUMBER.fullmatch(part) for part in text.split(" "))
