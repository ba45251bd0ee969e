"""Formats ``pvecm protection``, which has each guest's verdict in words, and ``pvecm guests``."""

from __future__ import annotations

import sys
from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.links import columns
from kvorum.monitoring.verdict.wording import brief, paragraph


def listing(value: object, presentation: Presentation) -> str:
    """Returns a paragraph for each guest, and the total. A terminal gets only what matters."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not rows:
        return "No guests.\n"
    if sys.stdout.isatty() and not presentation.verbose:
        return brief(rows)
    fine = sum(row["level"] == "fine" for row in rows)
    return "\n".join([*map(paragraph, rows), f"Protected: {fine} of {len(rows)}.\n"])


def guests(value: Any, presentation: Presentation) -> str:
    """Returns a line for each guest."""
    keys = ("name", "node", "status", "address", "check", "protection")
    rows = [
        [str(row["vmid"]), "CT" if row["type"] == "lxc" else "VM", *(row.get(key) or "-" for key in keys)]
        for row in value
    ]
    header = [["VMID", "Type", *map(str.capitalize, keys)]] if presentation.header else []
    return columns([*header, *rows]) if rows else "No guests.\n"
