"""Tests that every text for users calls an earlier state a snapshot, a replica or a backup."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from manual import CURRENT_PAGES, ROOT

from kvorum.guests.model.snapshot_tree import point_note

_RETIRED = re.compile(
    r"\b(?:restore points?|last states?|twins?(?!:)|(?:kept|second|last|known|recent) cop(?:y|ies)"
    r"|from (?:a|the|this|that|another) copy|(?:its|the VM's|the guest's) copies|lists the copies"
    r"|Wiederherstellungspunkt\w*|Primärkopie|letzte[nr]? St[aä]nde?n?"
    r"|(?:aufbewahrte|zweite|aktuelle)n? Kopien?"
    r"|(?:aus|von) (?:einer|der|dieser) Kopie)\b",
    re.I,
)
_COMMENT = re.compile(r"/\*.*?\*/|^ *//.*?$", re.M | re.S)
MANUAL = [page for page in CURRENT_PAGES if page.name != "CONTRIBUTING.md" and page.parent.name != "design"]
DICTIONARIES = [file for file in (ROOT / "ui/src/i18n").glob("*.ts") if not file.name.endswith(".test.ts")]
REFERENCE = [ROOT / "src/kvorum/api/declaration/openapi.json", ROOT / "src/kvorum/cli/commands.json"]
"""These have the docstrings that users read."""
SOURCES = sorted((ROOT / "src/kvorum").rglob("*.py"))
_STORED = point_note("", expires=False).partition(" of ")[0]
"""Earlier replicas in a guest's disks are recognized by this note."""
_SEAM = re.compile(r'"\s+f?"')


def _texts(file: Path) -> Iterator[str]:
    """Yields what a user may read. In Python, these are the strings with a space, but no docstrings."""
    text = file.read_text()
    if file.suffix != ".py":
        yield _COMMENT.sub("…", text) if file.suffix == ".ts" else text
    elif _RETIRED.search(_SEAM.sub("", text)):  # parsing every file would take seconds
        nodes = list(ast.walk(ast.parse(text)))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        constants = (
            node.value for node in nodes if isinstance(node, ast.Constant) and node not in docstrings
        )
        yield from (each for each in constants if isinstance(each, str) and " " in each and each != _STORED)


def _retired_in(files: list[Path]) -> list[str]:
    return [
        f"{file}: {words}"
        for file in files
        for text in _texts(file)
        for words in _RETIRED.findall(" ".join(text.split()))
    ]


@pytest.mark.parametrize(
    "files", [MANUAL, DICTIONARIES, REFERENCE, SOURCES], ids=["manual", "page", "reference", "messages"]
)
def test_an_earlier_state_has_no_other_name(files: list[Path]) -> None:
    assert files
    assert _retired_in(files) == [], "say snapshot, replica, backup or place, as docs/README.md does"


def test_a_retired_word_is_found_in_a_message_but_not_in_a_docstring(tmp_path: Path) -> None:
    file = tmp_path / "module.py"
    file.write_text('"""A last state."""\nfail("twins", f"job {job} has no restore "\n  f"point {id}")\n')
    assert _retired_in([file]) == [f"{file}: restore point"]
