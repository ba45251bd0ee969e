"""Tests the list of the tests that CI leaves to ``make soak``."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import soak_areas

ROOT = Path(__file__).parents[3]


def test_the_list_names_only_tests_that_exist() -> None:
    for files in soak_areas.AREAS.values():
        for name, samples in files.items():
            text = (ROOT / f"tests/lab/test_{name}.py").read_text()
            assert [sample for sample in samples if f"def test_{sample}(" not in text] == []
    for path, names in soak_areas.COSTLY.items():
        text = (ROOT / "tests" / path).read_text()
        assert [name for name in names if f"def test_{name}(" not in text] == []
    assert all((ROOT / path).exists() for path in soak_areas.FIRST_CASE)
    for name in soak_areas.EVERY_CASE:
        assert (ROOT / soak_areas.TOGETHER / f"test_{name}.py").exists()


_CASES = """
import pytest

@pytest.mark.parametrize("case", [pytest.param(0, marks=pytest.mark.skipif(True, reason="own")), 1, 2])
def test_a_bridge_is_created_and_removed_through_the_api(case):
    pass

def test_other():
    pass
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("argument", "soak", "expected"),
    [
        ("tests/lab", "", ["1 passed, 3 skipped", "make test-area AREA=network"]),
        ("tests/lab", "1", ["3 passed, 1 skipped"]),
        ("tests/lab/test_node_network.py", "", ["3 passed, 1 skipped"]),
        ("tests/unit", "", ["5 passed, 3 skipped", "pytest tests/unit/together/test_x.py"]),
    ],
)
def test_a_folder_runs_the_samples_and_says_how_to_run_the_rest(
    tmp_path: Path, argument: str, soak: str, expected: list[str]
) -> None:
    for name in ("lab/test_node_network.py", "unit/together/test_x.py", "unit/together/test_operations.py"):
        (tmp_path / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "tests" / name).write_text(_CASES)
    shutil.copy(ROOT / "tests/conftest.py", tmp_path / "tests")
    (tmp_path / "pytest.ini").write_text(f"[pytest]\npythonpath = {ROOT / 'tests/shared'}\n")
    env = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "KVORUM_SOAK": soak}
    argv = [sys.executable, "-m", "pytest", "-rs", argument]
    output = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, check=True).stdout
    assert all(text in output for text in expected), output
