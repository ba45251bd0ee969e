"""Tests that the German pages have the same parts and commands as the English ones."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

import pytest
from manual import PAGES, ROOT, TRANSLATED

_HEADING = re.compile(r"^(#+) ", re.M)
_BLOCK = re.compile(r"^ *```.*?^ *```$", re.M | re.S)
_SPAN = re.compile(r"`([^`]+)`")
DOCS = ROOT / "docs"
ORIGINALS = [DOCS / page.relative_to(DOCS / "de") for page in TRANSLATED if page.name != "README.md"]


def test_translations_are_pages_of_the_manual() -> None:
    assert len(ORIGINALS) >= 3
    assert set(ORIGINALS) <= set(PAGES)


@pytest.mark.parametrize("original", ORIGINALS, ids=lambda page: str(page.relative_to(DOCS)))
def test_a_translation_has_the_originals_parts_and_commands(original: Path) -> None:
    english, german = (page.read_text() for page in (original, DOCS / "de" / original.relative_to(DOCS)))
    assert _BLOCK.findall(german) == _BLOCK.findall(english)
    rest = [_BLOCK.sub("", text) for text in (english, german)]
    headings, spans = ([pattern.findall(text) for text in rest] for pattern in (_HEADING, _SPAN))
    assert headings[1] == headings[0]
    assert {" ".join(span.split()) for span in spans[1]} == {" ".join(span.split()) for span in spans[0]}


@pytest.mark.parametrize("original", ORIGINALS, ids=lambda page: str(page.relative_to(DOCS)))
def test_a_translation_has_as_many_paragraphs(original: Path) -> None:
    kinds = []
    for page in (original, DOCS / "de" / original.relative_to(DOCS)):
        parts = re.split(r"\n\s*\n", _BLOCK.sub("CODE", page.read_text()).strip())
        kinds.append([Counter(line[:2] for line in part.splitlines() if line[:1] in "|-#") for part in parts])
    assert kinds[1] == kinds[0]
