"""Tests that the documentation's links work, and that the files and identifiers that it names exist."""

from __future__ import annotations

import functools
import re
from pathlib import Path

import pytest
from manual import PAGES, ROOT

SOURCES = [
    str(file.relative_to(ROOT))
    for folder in ("src/kvorum", "ui/src", "tests", "bench", "packaging")
    for file in (ROOT / folder).rglob("*.*")
    if file.suffix in (".py", ".ts", ".tsx")
]
DEVELOPER_PAGES = [page for page in PAGES if page.name == "CONTRIBUTING.md" or page.parent.name == "design"]
FOREIGN_NAMES = {"client_migrate_info", "max_unmap_size", "MemoryDenyWriteExecute"}
"""Names from other programs that the pages mention, but that occur in no source file."""
_LINK = re.compile(r"\]\((?!\w+:)([^)#\s]*)(?:#([^)\s]+))?\)")
_CODE = re.compile(r"^( *)```.*?^\1```$|`[^`\n]+`", re.M | re.S)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_pages_links_lead_somewhere(page: Path) -> None:
    broken = []
    for path, anchor in _LINK.findall(_CODE.sub("", page.read_text())):
        target = page.parent / path if path else page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(f"{path}#{anchor}" if anchor else path)
    assert broken == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_source_files_that_a_page_names_exist(page: Path) -> None:
    """Only the end of a path must match, because a page about one package omits the leading folders."""
    named = re.findall(r"`([\w./-]+/[\w.-]+\.(?:py|tsx?))`", page.read_text())
    assert [name for name in named if not any(f"/{file}".endswith(f"/{name}") for file in SOURCES)] == []


@pytest.mark.parametrize("page", DEVELOPER_PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_identifiers_that_a_page_names_exist(page: Path) -> None:
    """An identifier is a code span with an underscore or a capital letter, such as ``Replica.step``."""
    spans = re.findall(r"`([A-Za-z_][\w.]*)(?:\([^`]*\))?`", page.read_text())
    named = {word for span in spans for word in span.split(".") if re.search("[A-Z_]", word)}
    assert named - words_in_sources() - FOREIGN_NAMES == set()


@functools.cache
def words_in_sources() -> frozenset[str]:
    """Returns every word in the source files and in their paths, except those of this test."""
    files = [ROOT / "Makefile", *(ROOT / file for file in SOURCES if ROOT / file != Path(__file__))]
    return frozenset(word for file in files for word in re.findall(r"\w+", f"{file} {file.read_text()}"))


def anchors(page: Path) -> set[str]:
    """Returns the anchors of a page's headings."""
    headings = re.findall(r"^#+ (.*)$", page.read_text(), re.M)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}
