"""Reads small files that may be missing or vanish, such as those in /proc and /sys. The calls block."""

from __future__ import annotations

from pathlib import Path


def text_in(path: Path) -> str:
    """Returns a file's text, or "" if it can't be read."""
    try:
        return path.read_text("utf-8", "replace")
    except OSError:
        return ""


def value_in(path: Path) -> str:
    """Like ``text_in``, without the whitespace at both ends."""
    return text_in(path).strip()
