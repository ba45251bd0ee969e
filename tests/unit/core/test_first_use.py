"""Tests that packages load their public names lazily, and that type checkers see the same names."""

from __future__ import annotations

import ast
import importlib
import subprocess
import sys
from pathlib import Path

import pytest

import kvorum

SOURCE = Path(kvorum.__file__).parent
PACKAGES = [
    ".".join(file.parent.relative_to(SOURCE).parts)
    for file in SOURCE.rglob("__init__.py")
    if "kvorum.core.first_use" in file.read_text()
]


@pytest.mark.parametrize("name", PACKAGES)
def test_each_public_name_is_found(name: str) -> None:
    package = importlib.import_module(f"kvorum.{name}")
    assert package.__file__ is not None
    tree = ast.parse(Path(package.__file__).read_text())
    (block,) = (node for node in tree.body if isinstance(node, ast.If))
    imports = [node for node in block.body if isinstance(node, ast.ImportFrom)]
    imported = {alias.asname or alias.name for node in imports for alias in node.names}
    assert imported
    for public_name in imported:
        assert getattr(package, public_name) is not None
    for node in imports:
        module = importlib.import_module(str(node.module))
        assert all(getattr(module, a.name) is getattr(package, a.asname or a.name) for a in node.names)
    with pytest.raises(AttributeError, match=f"module 'kvorum.{name}' has no attribute 'nothing'"):
        _ = package.nothing


def test_a_package_loads_no_module_by_itself() -> None:
    code = "import sys, kvorum.storage; print('kvorum.storage.storages' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "False"
