"""Tests that the manual and the web page call an earlier state a snapshot, a replica or a backup."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from manual import CURRENT_PAGES, ROOT

_RETIRED = re.compile(
    r"\b(?:restore points?|last states?|(?:kept|second) cop(?:y|ies)|from (?:a|the|this|that|another) copy"
    r"|Wiederherstellungspunkt\w*|Primärkopie|letzte[nr]? St[aä]nde?n?|(?:aufbewahrte|zweite)n? Kopien?"
    r"|(?:aus|von) (?:einer|der|dieser) Kopie)\b",
    re.I,
)
_CODE = re.compile(r"^( *)```.*?^\1```$|`[^`]+`", re.M | re.S)
"""Matches what a page quotes from commands and the API, which keep their released names."""
_COMMENT = re.compile(r"/\*.*?\*/|^ *//.*?$", re.M | re.S)
_FOLLOW_THE_CODE = (ROOT / "CONTRIBUTING.md", ROOT / "docs/reference/commands.md")
MANUAL = [page for page in CURRENT_PAGES if page not in _FOLLOW_THE_CODE and page.parent.name != "design"]
DICTIONARIES = [file for file in (ROOT / "ui/src/i18n").glob("*.ts") if not file.name.endswith(".test.ts")]


@pytest.mark.parametrize(
    ("files", "exempt"), [(MANUAL, _CODE), (DICTIONARIES, _COMMENT)], ids=["manual", "page"]
)
def test_an_earlier_state_has_no_other_name(files: list[Path], exempt: re.Pattern[str]) -> None:
    assert files
    found = [
        f"{file.relative_to(ROOT)}: {words}"
        for file in files
        for words in _RETIRED.findall(" ".join(exempt.sub("…", file.read_text()).split()))
    ]
    assert found == [], "say snapshot, replica or backup; docs/reference/copies.md maps the other names"
