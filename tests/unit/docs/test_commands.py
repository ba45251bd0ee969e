"""Tests that every command and option in the documentation exists."""

from __future__ import annotations

import importlib
from pathlib import Path

import click
import pytest
from manual import CURRENT_PAGES, ROOT, Shown, commands, simple_commands

from kvorum.cli import pvesh
from kvorum.cli.arguments import parse, parse_options
from kvorum.cli.failures import UsageFailure
from kvorum.cli.table import Table

TABLE = Table.load()


@pytest.mark.parametrize("page", CURRENT_PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_pages_commands_exist_with_their_options(page: Path) -> None:
    assert [
        f"{command_line}: {error}" for command_line in commands(page) if (error := refusal(command_line))
    ] == []


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("qm start 100 --fast 1", "Unknown option: fast"),
        ("qm begin 100", "unknown command 'qm begin'"),
        ("true && pvesh get /nothing", "no such path"),
        ("kvorum lab up --knots 3", "No such option"),
        ("qm migrate 100 n2 --online  # while it runs", ""),
    ],
)
def test_a_wrong_command_is_found(text: str, error: str) -> None:
    assert error in refusal(Shown(ROOT, 1, text))
    assert bool(error) == bool(refusal(Shown(ROOT, 1, text)))


def refusal(command_line: Shown) -> str:
    """Returns the error in a command line, or an empty text if it is valid or not a Kvorum command."""
    try:
        for words in simple_commands(command_line.text):
            if words:
                _try(words[0].rpartition("/")[2], words[1:])
    except (UsageFailure, click.ClickException) as failure:
        text = failure.format_message() if isinstance(failure, click.ClickException) else str(failure)
        # A sentence may name a command without its arguments.
        incomplete = ("not enough arguments", "no command specified", "Missing argument", "Missing command")
        return "" if command_line.inline and any(part in text for part in incomplete) else text
    except ValueError as error:
        return str(error) if command_line.text.split()[0] in TABLE.programs else ""
    return ""


def _try(program: str, words: list[str]) -> None:
    """Parses a command as the program does, without running it."""
    if program == "pvesh" and words:
        if words[0] in pvesh.VERBS and len(words) > 1:
            resolved = pvesh.resolve(TABLE, pvesh.VERBS[words[0]], words[1])
            if resolved is None:
                raise UsageFailure(f"no such path for '{words[0]}': {words[1]}")
            parse_options(resolved[0], words[2:])
    elif program == "kvorum" and words:
        command: click.Command | None = importlib.import_module("kvorum.cli.kvorum").main
        while command is not None:
            context = click.Context(command, info_name=program, **command.context_settings)
            _, words, _ = command.make_parser(context).parse_args(list(words))
            is_group = isinstance(command, click.Group) and words
            command = command.resolve_command(context, words)[1] if is_group else None
            words = words[1:]
    elif program in TABLE.programs and words and words[0] not in ("help", "--help"):
        entry, rest = TABLE.find(program, words)
        parse(entry, rest, {"node": "n1"})
