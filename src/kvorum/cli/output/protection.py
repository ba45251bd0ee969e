"""Formats ``pvecm protection``: each guest's verdict in words."""

from __future__ import annotations

import sys

from kvorum.cli.arguments import Presentation
from kvorum.protection.wording import brief, paragraph


def listing(value: object, presentation: Presentation) -> str:
    """Returns a paragraph for each guest, and the total. A terminal gets only what matters."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not rows:
        return "No guests.\n"
    if sys.stdout.isatty() and not presentation.verbose:
        return brief(rows)
    fine = sum(row["level"] == "fine" for row in rows)
    return "\n".join([*map(paragraph, rows), f"Protected: {fine} of {len(rows)}.\n"])
