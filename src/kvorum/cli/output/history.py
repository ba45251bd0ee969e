"""The output formats of ``pvecm config`` commands and of ``pvecm changes``."""

from __future__ import annotations

import time
from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.boxes import table
from kvorum.cli.output.links import columns


def rows(value: object, presentation: Presentation) -> str:
    """Returns the output of ``pvecm config history``: one line per revision of a file, newest first.

    If that file did not exist in a revision, the size column shows a dash.
    """
    revisions = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not revisions:
        return table(value, presentation) if not isinstance(value, list) else ""
    cells = [["REVISION", "UNTIL", "SIZE", "NODE", "CHANGED BY"]]
    for row in revisions:
        until = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(float(row.get("until") or 0)))
        size = row.get("size")
        cells.append(
            [
                str(row.get("revision")),
                until,
                "-" if size is None else str(size),
                str(row.get("node") or "-"),
                str(row.get("who") or "-"),
            ]
        )
    width = max(len(row[3]) for row in cells)
    return "".join(
        f"{number:>8} {until:<19} {size:>8} {node:<{width}} {user}\n"
        for number, until, size, node, user in cells[0 if presentation.header else 1 :]
    )


def content(value: object, presentation: Presentation) -> str:
    """``pvecm config show``: the file's content at a revision."""
    return str(value["content"]) if isinstance(value, dict) else table(value, presentation)


def diff(value: object, presentation: Presentation) -> str:
    """Returns the output of ``pvecm config diff``: a unified diff, or nothing if there is no difference."""
    return str(value["diff"]) if isinstance(value, dict) else table(value, presentation)


def changes(value: Any, presentation: Presentation) -> str:
    """Returns a line for each change, oldest first, so that the newest stays on the screen."""
    arrow = "→" if presentation.box else "->"

    def item(each: dict[str, str]) -> str:
        if "old" in each and "new" in each:
            return f"{each['key']} {each['old']} {arrow} {each['new']}"
        return f"+ {each['key']} {each['new']}" if "new" in each else f"- {each['key']} {each['old']}"

    lines = [
        [
            time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(row["time"])),
            row.get("user", "(while this node was away)") or "-",
            str(row.get("vmid") or row["file"]),
            row.get("event") or "; ".join(map(item, row["items"])),
        ]
        for row in reversed(value)
    ]
    for line, row in zip(lines, reversed(value), strict=True):
        line[-1] += f"; and {row['omitted']} more" if "omitted" in row else ""
    return columns(lines) if lines else "No changes in the history, which has at most seven days.\n"
