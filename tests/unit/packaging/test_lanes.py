"""Tests the script that runs several pytest processes (lanes) in parallel.

The output of every lane is shown, the first failure sets the exit status, and a stop signal reaches every
lane.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parents[2]
_RUN = """
import subprocess, sys
from pathlib import Path
sys.path.insert(0, sys.argv[1])
import lanes
shells = iter(sys.argv[3:])
lanes._start = lambda arguments, report: subprocess.Popen(["sh", "-c", next(shells)], stdout=report)
sys.exit(lanes.main(["tests/sim", "tests/lab"], Path(sys.argv[2])))
"""


def run(folder: Path, *shells: str) -> subprocess.Popen[str]:
    """Starts three lanes, each with a shell script instead of pytest."""
    argv = [sys.executable, "-c", _RUN, str(HERE), str(folder), *shells]
    return subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)


@pytest.mark.parametrize(
    ("statuses", "expected"), [((0, 0, 0), 0), ((1, 0, 0), 1), ((0, 2, 0), 2), ((0, 0, 5), 5)]
)
def test_the_status_is_zero_only_if_all_are(tmp_path: Path, statuses: tuple[int, ...], expected: int) -> None:
    with run(tmp_path, *(f"exit {status}" for status in statuses)) as lanes:
        output, _ = lanes.communicate(timeout=60)
    assert lanes.returncode == expected
    ends = "no-nodes with {}, shared-lab with {}, own-labs with {}".format(*statuses)
    assert f"the lanes ended: {ends}" in output.splitlines()[-2]


def test_the_last_line_sums_all_up_as_pytest_does(tmp_path: Path) -> None:
    suite = """echo '<testsuite tests="{}" failures="{}" errors="0" skipped="1"/>' > {}"""
    shells = (
        suite.format(5, 0, tmp_path / "no-nodes.xml"),
        suite.format(4, 1, tmp_path / "shared-lab.xml"),
        suite.format(3, 0, tmp_path / "own-labs.xml"),
    )
    with run(tmp_path, *shells) as lanes:
        output, _ = lanes.communicate(timeout=60)
    assert " 1 failed, 8 passed, 3 skipped in " in output.splitlines()[-1]
    with run(tmp_path, *shells[:2], "exit 2") as lanes:
        output, _ = lanes.communicate(timeout=60)
    assert " 1 failed, 6 passed, 2 skipped, a lane did not come to its end in " in output.splitlines()[-1]


def test_the_reports_follow_each_other_and_are_whole(tmp_path: Path) -> None:
    shells = "echo first; exec sleep 0.3", "echo second; sleep 0.6; echo end", "echo third"
    with run(tmp_path, *shells) as lanes:
        output, _ = lanes.communicate(timeout=60)
    lines = [line for line in output.splitlines() if line and line[0] not in "-="]
    assert lines == ["first", "second", "end", "third"]


def test_a_signal_to_end_reaches_all(tmp_path: Path) -> None:
    lane = "trap 'echo its labs are down; exit 3' TERM; {}; while :; do sleep 0.05; done"
    ready = [tmp_path / "second", tmp_path / "third"]
    awaited = "; ".join(f"until test -e {marker}; do sleep 0.05; done" for marker in ready)
    others = (lane.format(f": > {marker}") for marker in ready)
    with run(tmp_path, lane.format(f"{awaited}; echo begun"), *others) as lanes:
        assert lanes.stdout is not None
        assert lanes.stdout.readline() == "begun\n"
        lanes.send_signal(signal.SIGTERM)
        output, _ = lanes.communicate(timeout=60)
    assert lanes.returncode == 3
    assert output.count("its labs are down") == 3


_FLAKY = """
import pathlib

{marker}
def test_meets_a_busy_machine_at_first():
    seen = pathlib.Path({seen!r})
    if len(seen.read_text() if seen.exists() else "") < {failures}:
        with seen.open("a") as file:
            file.write("x")
        raise AssertionError("the node answered late")
"""
_SHARED = "@__import__('pytest').mark.shared_lab"
_FINE = {
    "tests/unit": "",
    "tests/unit/together": "",
    "tests/lab": f"def test_own():\n    pass\n\n{_SHARED}\n",
}


def flaky(root: Path, folder: str, failures: int = 1, marker: str = "", name: str = "x") -> None:
    """Creates a test tree in which one test fails ``failures`` times before it passes."""
    for suite in ("tests/unit/together", "tests/sim", "tests/ui", "tests/lab"):
        (root / suite).mkdir(parents=True, exist_ok=True)
    (root / "pytest.ini").write_text("[pytest]\nmarkers = shared_lab: as in the real tree\n")
    for passing, more in _FINE.items():
        (root / passing / f"test_fine_{Path(passing).name}.py").write_text(
            f"{more}def test_fine():\n    pass\n"
        )
    text = _FLAKY.format(marker=marker, seen=str(root / f"{name}.seen"), failures=failures)
    (root / folder / f"test_{name}.py").write_text(text)


def whole_run(folder: Path, folders: str = "tests/unit tests/sim tests/ui tests/lab") -> tuple[int, str]:
    """Runs all lanes with the real pytest on the tree in ``folder``. Returns the status and the output."""
    code = (
        f"import sys; sys.path.insert(0, {str(HERE)!r}); import lanes; from pathlib import Path; "
        f"sys.exit(lanes.main({folders.split()}, Path('build').absolute()))"
    )
    argv = [sys.executable, "-c", code]
    plain = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        argv, cwd=folder, env=plain, capture_output=True, text=True, timeout=100, check=False
    )
    return done.returncode, done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("marker", ["", _SHARED])
def test_a_lab_test_that_passes_alone_leaves_the_run_green_and_is_named(tmp_path: Path, marker: str) -> None:
    flaky(tmp_path, "tests/lab", marker=marker)
    status, output = whole_run(tmp_path)
    assert status == 0, output
    *_, unstable, _, last = output.splitlines()
    assert unstable.startswith("UNSTABLE tests/lab/test_x.py::test_meets_a_busy_machine_at_first - ")
    assert unstable.endswith("AssertionError: the node answered late")
    assert " 5 passed, 1 rerun in " in last


@pytest.mark.slow
@pytest.mark.parametrize(("part", "passed"), [("tests/unit", 2), ("tests/lab", 2)])
def test_a_part_runs_alone(tmp_path: Path, part: str, passed: int) -> None:
    flaky(tmp_path, "tests/ui", failures=2)
    status, output = whole_run(tmp_path, part)
    assert status == 0 and f" {passed} passed in " in output.splitlines()[-1], output
    (durations,) = (tmp_path / "build/durations").iterdir()
    assert len({line.split("\t")[1] for line in durations.read_text().splitlines()}) == passed


@pytest.mark.slow
def test_a_lab_test_that_fails_again_leaves_the_run_red(tmp_path: Path) -> None:
    flaky(tmp_path, "tests/ui", failures=2)
    status, output = whole_run(tmp_path)
    assert status == 1
    assert "UNSTABLE" not in output
    assert " 1 failed, 4 passed in " in output.splitlines()[-1]


@pytest.mark.slow
@pytest.mark.parametrize("folders", [["tests/unit"], ["tests/lab", "tests/sim"], ["tests/lab"] * 6])
def test_unit_tests_and_many_failures_have_no_second_chance(tmp_path: Path, folders: list[str]) -> None:
    for number, folder in enumerate(folders):
        flaky(tmp_path, folder, name=f"n{number}")
    status, output = whole_run(tmp_path)
    assert status == 1
    assert "once more" not in output
    assert f" {len(folders)} failed, 4 passed in " in output.splitlines()[-1]


@pytest.mark.slow
def test_tests_that_fail_by_one_shared_fixture_count_as_one(tmp_path: Path) -> None:
    flaky(tmp_path, "tests/lab")
    test = tmp_path / "tests/lab/test_x.py"
    text = test.read_text().replace(
        "def test_meets_a_busy_machine_at_first", "@pytest.fixture(scope='module')\ndef lab"
    )
    cases = "@pytest.mark.parametrize('number', range(8))\ndef test_uses_it(lab, number):\n    pass\n"
    test.write_text(f"import pytest\n{text}\n{cases}")
    status, output = whole_run(tmp_path)
    assert status == 0, output
    assert output.count("\nUNSTABLE ") == 8


@pytest.mark.slow
def test_a_file_that_cannot_be_imported_has_no_second_chance(tmp_path: Path) -> None:
    flaky(tmp_path, "tests/lab")
    (tmp_path / "tests/lab/test_y.py").write_text("import nothing_of_this_name\n")
    status, output = whole_run(tmp_path)
    assert status != 0
    assert "once more" not in output
