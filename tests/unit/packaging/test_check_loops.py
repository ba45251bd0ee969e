"""Tests the linter's check for loops that bypass the reconciler."""

import runpy
from pathlib import Path

import pytest

own_loops = runpy.run_path(str(Path(__file__).parents[3] / "packaging/check_loops.py"))["own_loops"]


@pytest.mark.parametrize(
    ("loop", "is_refused"),
    [
        ("while True: await changed.wait()", True),
        ("while not ready(): await asyncio.sleep(1)", True),
        ("while not ready(): await clock.sleep(1)", True),
        ("while True: use(await read())  # own loop: reads a socket", False),
        ("while data := await read(): use(data)", False),
        ("while True: yield await queue.get()", False),
    ],
)
def test_polls_and_endless_loops_are_refused(loop: str, is_refused: bool) -> None:
    assert list(own_loops(f"async def work():\n    {loop}\n")) == [2] * is_refused
