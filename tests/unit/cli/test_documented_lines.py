"""Tests that each documented command line makes the right call, with parameters that the method accepts."""

from __future__ import annotations

import io
import re
import shlex
from pathlib import Path
from urllib.parse import parse_qsl, unquote

import pytest

from kvorum.api.declaration import Route, Router
from kvorum.cli import missing_commands, own_options
from kvorum.cli.failures import CommandFailure
from kvorum.cli.main import local_node, main
from kvorum.cli.table import Table
from kvorum.storage.kinds.registry import KINDS

ROUTER = Router.generated()
_LINES = Path(__file__).with_name("documented-lines.txt").read_text("utf-8").splitlines()[3:]
EXPECTED_CALLS = list(zip(_LINES[::2], (call.strip() for call in _LINES[1::2]), strict=True))


@pytest.fixture(autouse=True)
def fake_node(api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVORUM_ROOT", str(tmp_path))
    monkeypatch.setattr("sys.stdin", io.StringIO("piped"))


@pytest.mark.parametrize(("line", "call"), EXPECTED_CALLS, ids=[line for line, _ in EXPECTED_CALLS])
def test_a_documented_line_makes_the_expected_call(api, line: str, call: str) -> None:
    verb, path, *query = call.replace("NODE", local_node()).split(" ")
    api.default_answer = ("200 OK", b'{"data":null}')
    program, *words = shlex.split(line)
    assert main(program, words) == 0
    sent_verb, sent_path, sent_pairs = api.requests[-1]
    assert (sent_verb, unquote(sent_path)) == (verb, unquote(path))
    assert sorted(sent_pairs) == sorted(parse_qsl("".join(query), keep_blank_values=True))
    match = ROUTER.match(sent_verb, sent_path)
    assert isinstance(match.target, Route)
    match.target.decoder.decode(match.values, sent_pairs)


def test_an_unsupported_command_names_its_replacement() -> None:
    table = Table.load()
    for name, message in missing_commands.MESSAGES.items():
        program, *words = name.split()
        assert " ".join(words) not in table.names(program)
        with pytest.raises(CommandFailure, match=re.escape(message)):
            table.find(program, [*words, "more"])
    assert (
        f"types {', '.join(sorted(KINDS)[:-1])} and {sorted(KINDS)[-1]}."
        in missing_commands.MESSAGES["pvesm glusterfsscan"]
    )


def test_every_own_option_belongs_to_a_command() -> None:
    table = Table.load()
    for name, options in own_options.OPTIONS.items():
        program, _, command = name.partition(" ")
        assert options.keys() <= table.entry(program, command).method.parameters.keys()


@pytest.mark.parametrize("words", [["a@pve", ""], ["a@pve", "--id", ""], ["a@pve", "--id="], ["", "totp1"]])
def test_an_empty_argument_deletes_no_second_factor(api, capsys, words: list[str]) -> None:
    api.default_answer = ("200 OK", b'{"data":[{"id":"totp1"}]}')
    assert main("pveum", ["user", "tfa", "delete", *words]) == 255
    assert not api.requests
    assert "is empty" in capsys.readouterr().err


def test_without_an_id_all_second_factors_are_deleted(api) -> None:
    api.default_answer = ("200 OK", b'{"data":[{"id":"totp1"},{"id":"recovery"}]}')
    assert main("pveum", ["user", "tfa", "delete", "a@pve"]) == 0
    assert [verb for verb, _, _ in api.requests] == ["GET", "DELETE", "DELETE"]
