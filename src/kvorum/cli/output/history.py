"""The output formats of ``pvecm config`` commands."""

from __future__ import annotations

import time

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.boxes import table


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
