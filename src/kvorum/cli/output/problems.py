"""Formats ``pvenode problems``: each problem with its remedy."""

from __future__ import annotations

import shutil
import sys
import textwrap
import time
from collections import Counter
from collections.abc import Iterable
from typing import Any

from kvorum.cli.arguments import Presentation

_INDENT = " " * len("WARNING  ")
_MAX_COLUMNS = 110


def listing(value: object, presentation: Presentation) -> str:
    """Returns a paragraph for each problem, and a last line that counts them.

    A terminal shows one paragraph for each cause, unless ``--verbose`` asks for all entries.
    """
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not rows:
        return "No problems found.\n"
    if sys.stdout.isatty() and not presentation.verbose:
        rows = _causes(rows)
    counts = Counter(str(row["severity"]) for row in rows)
    total = ", ".join(f"{count} {severity}{'s' * (count > 1)}" for severity, count in counts.items())
    return "\n".join([*map(_paragraph, rows), f"{total}.\n"])


def _causes(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Returns the first entry of each of the server's groups, with a few words about the others."""
    groups: dict[object, list[dict[str, Any]]] = {}
    for row in sorted(rows, key=lambda row: bool(row.get("consequence"))):
        groups.setdefault(row.get("group") or id(row), []).append(row)
    causes = []
    for first, *rest in groups.values():
        message, alike = first["message"], [row for row in rest if not row.get("consequence")]
        if others := _named(row for row in alike if row["object"] != first["object"]):
            message += f" Likewise: {others}."
        if waiting := _named(row for row in rest if row.get("awaits")):
            message += f" Guests without a fresh replica: {waiting}."
        places = [first] if first["object"]["type"] == "node" else [first, *alike]
        nodes = sorted({node for row in places for node in row["nodes"]})
        causes.append(first | {"message": message, "nodes": nodes})
    return causes


def _named(rows: Iterable[dict[str, Any]]) -> str:
    return ", ".join(dict.fromkeys(row["object"]["id"] for row in rows))


def _paragraph(row: dict[str, object]) -> str:
    nodes, subject = row["nodes"], row["object"]
    assert isinstance(nodes, list) and isinstance(subject, dict)
    label = str(row["severity"]).upper().ljust(len(_INDENT))
    lines = [_wrap(f"{row['message']} [{row['code']}]", label)]
    if nodes and (subject["type"] != "node" or nodes != [subject["id"]]):
        title = "Seen from" if subject["type"] == "node" else "Affected nodes"
        lines.append(_wrap(f"{title}: {', '.join(nodes)}", _INDENT))
    # Not wrapped, so that a command can be copied in one piece.
    lines.append(f"{_INDENT}Remedy: {row['remedy']}")
    if isinstance(known := row.get("acknowledged"), dict):
        who = f" by {known['user']}" if "user" in known else ""
        lines.append(f"{_INDENT}Acknowledged{who} at {time.strftime('%F %T', time.localtime(known['time']))}")
    return "\n".join(lines) + "\n"


def _wrap(text: str, first_indent: str) -> str:
    width = max(40, min(shutil.get_terminal_size((_MAX_COLUMNS, 0)).columns, _MAX_COLUMNS))
    return textwrap.fill(
        text,
        width,
        initial_indent=first_indent,
        subsequent_indent=_INDENT,
        break_long_words=False,
        break_on_hyphens=False,
    )
