"""Tests that the packages' docstrings are true maps, and that CONTRIBUTING.md stays short."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest
from manual import ROOT

SOURCE = ROOT / "src/kvorum"
MAPS = [SOURCE / "__init__.py", *sorted(SOURCE.glob("*/__init__.py"))]
_PATH = re.compile(r"``(\w[\w./-]*(?:/|\.(?:py|tsx?|md|toml)))``")
"""Matches a source file, a page, or a folder with its slash."""


def docstring_of(file: Path) -> str:
    return ast.get_docstring(ast.parse(file.read_text())) or ""


def missing_paths(file: Path) -> list[str]:
    """Returns the paths in a module's docstring that lead nowhere.

    A path begins in the module's folder, in ``src/kvorum``, or at the top of the repository. A bare name may
    also lie in a folder that the docstring names, or be the name that every feature gives such a module.
    """
    paths = _PATH.findall(docstring_of(file))
    starts = [file.parent, SOURCE, ROOT]
    named = [start / path for start in starts for path in paths if (start / path).exists()]
    beside = [each if each.is_dir() else each.parent for each in named]
    return [
        path
        for path in paths
        if path not in ("service.py", "methods.py")
        and not any((start / path).exists() for start in (starts if "/" in path else starts + beside))
    ]


@pytest.mark.parametrize("file", MAPS, ids=lambda file: file.parent.name)
def test_a_packages_docstring_names_each_of_its_folders(file: Path) -> None:
    folders = {f"{each.parent.name}/" for each in file.parent.glob("*/__init__.py")}
    unnamed = folders - set(_PATH.findall(docstring_of(file)))
    assert not unnamed, f"say in the docstring of {file.relative_to(ROOT)} what these folders do"


def test_the_paths_in_maps_and_recipes_exist() -> None:
    files = [
        file
        for file in SOURCE.rglob("*.py")
        if file.name == "__init__.py" or "**How to add" in file.read_text()
    ]
    missing = [f"{file.relative_to(SOURCE)}: {path}" for file in files for path in missing_paths(file)]
    assert missing == []


def test_a_path_that_leads_nowhere_is_found(tmp_path: Path) -> None:
    file = tmp_path / "__init__.py"
    file.write_text('"""``core/ids.py``, ``paths.py`` beside it, ``core/gone.py``, ``gone.py``, ``gone/``"""')
    assert missing_paths(file) == ["core/gone.py", "gone.py", "gone/"]


def test_contributing_stays_short() -> None:
    size_bytes = (ROOT / "CONTRIBUTING.md").stat().st_size
    assert size_bytes < 8000, "move a recipe into a docstring, and other details into docs/design"
