"""Tests the help that a terminal gets."""

from __future__ import annotations

import pytest
from terminal_screen import in_terminal

from kvorum.cli import everyday
from kvorum.cli.main import main
from kvorum.cli.table import Table


@pytest.mark.parametrize("program", everyday.COMMANDS)
def test_an_overview_fits_a_screen_and_a_pipe_gets_every_command(program: str, capsys) -> None:
    table = Table.load()
    lines = everyday.overview(table, program).splitlines()
    assert len(lines) < 24 and max(map(len, lines)) < 80, lines
    assert main(program, ["help"]) == 0
    piped = capsys.readouterr().out
    for name in table.names(program):
        assert f"       {program} {name}" in piped


@pytest.mark.parametrize("words", [[], ["help"], ["help", "--verbose"]])
async def test_only_the_full_list_shows_every_usage(words: list[str]) -> None:
    async with in_terminal(f"from kvorum.cli.main import main; main('pvesr', {words})") as terminal:
        screen = "\n".join((await terminal.end())[1])
    is_full = "--verbose" in words
    assert ("clone-copy <vmid>" in screen) == is_full
    assert (screen.index("status") < screen.index("boot-test")) != is_full
