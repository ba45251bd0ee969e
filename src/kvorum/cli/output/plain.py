"""Prints results as plain text or as ``key: value`` lines, instead of as tables."""

from __future__ import annotations

import sys

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.boxes import cell, table


def text(value: object, presentation: Presentation) -> str:
    """Returns a text unchanged."""
    return "" if value is None else str(value)


def text_field(value: object, presentation: Presentation) -> str:
    """Returns the field ``text`` of an object that has its own printed form."""
    return text(value.get("text") if isinstance(value, dict) else value, presentation)


def nothing(value: object, presentation: Presentation) -> str:
    """Returns an empty string. This is the format for commands that print nothing on success."""
    return ""


def key_value(value: object, presentation: Presentation) -> str:
    """Returns an object as sorted ``key: value`` lines, and anything else as a table."""
    if not isinstance(value, dict):
        return table(value, presentation)
    return "".join(f"{key}: {cell(item)}\n" for key, item in sorted(value.items()) if item is not None)


def generic(value: object, presentation: Presentation) -> str:
    """The default format: rows as a table, and an object as ``key: value`` lines."""
    return key_value(value, presentation) if isinstance(value, dict) else table(value, presentation)


def without_warnings(value: object, presentation: Presentation) -> str:
    """Returns an object as ``key: value`` lines. Leaves out the field ``warnings``, which goes to stderr."""
    return key_value({**value, "warnings": None} if isinstance(value, dict) else value, presentation)


def certificates(value: object, presentation: Presentation) -> str:
    """Lists certificates so that the user can compare fingerprints. Leaves out the PEM text."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    parts = [key_value({k: v for k, v in row.items() if k != "pem"}, presentation) for row in rows]
    fingerprints = {row.get("filename"): row.get("fingerprint") for row in rows}
    in_use = next(
        filter(None, map(fingerprints.get, ("pveproxy-ssl.pem", "former-ssl.pem", "pve-ssl.pem"))), ""
    )
    if in_use and sys.stdout.isatty():
        parts.insert(0, f"Browsers and joining servers see this fingerprint:\n  {in_use}\n")
    return "\n".join(parts)


def acme_plugins(value: object, presentation: Presentation) -> str:
    """Lists ACME plugins without their secrets, which a list should not bring to the screen."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    shown = ("plugin", "type", "api", "validation-delay", "nodes", "disable")
    return table(
        [{k: row[k] for k in shown if k in row} for row in rows], presentation._replace(columns=shown)
    )


def log_lines(value: object, presentation: Presentation) -> str:
    """Returns the lines of a task's log."""
    rows = value if isinstance(value, list) else []
    return "".join(f"{row.get('t', '')}\n" for row in rows if isinstance(row, dict))
