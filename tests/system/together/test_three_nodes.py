"""Tests that the cluster of ``three_nodes.py`` leaves no program to the next test."""

import pytest
from three_nodes import running_cluster

from kvorum.core.programs import DEVNULL, Process


async def test_a_program_that_ends_late_is_reaped(tmp_path_factory: pytest.TempPathFactory) -> None:
    """A daemon that stops may no longer wait for a program that it has told to end."""
    async with running_cluster(tmp_path_factory.mktemp("c")):
        program = Process(["sleep", "2"], stdout=DEVNULL)
    assert program.ended.done()


async def test_a_program_that_goes_on_is_named(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("child_processes.END_S", 0.1)
    with pytest.raises(AssertionError, match=r"sleep 600"):
        async with running_cluster(tmp_path_factory.mktemp("c")):
            program = Process(["sleep", "600"], stdout=DEVNULL)
    assert program.ended.done()
