"""Tests the rules of the test suite itself: its skips, and the clock of the quick tests."""

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path

import held_guests
import pytest
import skips

SKIPPING = """
import pytest
from skips import needs_qemu, require_qemu

@needs_qemu
def test_marked(): pass
def test_inside(): require_qemu()
def test_outside(): pytest.skip("../shared/file is missing")
"""


@pytest.mark.parametrize(("ci", "summary"), [("", "3 skipped"), ("true", "1 failed, 1 skipped, 1 error")])
def test_a_missing_program_gives_one_line_but_fails_in_ci(tmp_path: Path, ci: str, summary: str) -> None:
    (tmp_path / "test_skipping.py").write_text(SKIPPING)
    env = os.environ | {"CI": ci, "KVORUM_SOAK": "", "PATH": "/none", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    env |= {"PYTHONPATH": str(Path(skips.__file__).parent), "PYTEST_ADDOPTS": ""}
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "skips",
        "--color=no",
        "-c",
        os.devnull,
        "--rootdir=.",
        ".",
    ]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
    assert summary in done.stdout and done.returncode == bool(ci), done
    assert (f"Skipped 2 tests: {skips.NO_QEMU}." in done.stdout.splitlines()) == (not ci)


async def test_a_stalled_test_misses_no_deadline_but_one_that_waits_does() -> None:
    async with asyncio.timeout(0.05):
        time.sleep(0.1)
        await asyncio.sleep(0.01)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.05):
            await asyncio.Event().wait()


def test_the_soak_cuts_the_power_at_functions_that_exist() -> None:
    assert [(owner, name) for owner, name, _ in held_guests.PATCHED if not hasattr(owner, name)] == []
