"""Tests that the product prints each message that the troubleshooting page explains."""

from __future__ import annotations

import re

import pytest
from manual import ROOT

HEADINGS = re.findall(r"^### (.*)$", (ROOT / "docs/troubleshooting.md").read_text(), re.M)
MESSAGES = [span for heading in HEADINGS for span in re.findall(r"`([^`]+)`", heading)]


_JOINED = re.compile(r"""["']\s*\n\s*f?["']""")
"""Matches the gap in a string literal that continues on the next line."""


@pytest.fixture(scope="module")
def printed() -> str:
    """Returns Kvorum's source code, with each string on one line and ``…`` for each interpolated value."""
    source = "\n".join(file.read_text() for file in (ROOT / "src/kvorum").rglob("*.py"))
    return re.sub(r"\{[^{}\n]*\}", "…", _JOINED.sub("", source))


@pytest.mark.parametrize("message", MESSAGES)
def test_a_message_is_printed(message: str, printed: str) -> None:
    assert re.search(re.escape(message).replace("…", ".*"), printed), f"no text of the source has: {message}"
