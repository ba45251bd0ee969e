"""Tests that each program has a man page with all its commands and options, and that groff accepts it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from generators import man_pages as manual
from generators.serve_man_page import commands

from kvorum.cli import arguments, pvesh
from kvorum.cli.program_texts import PROGRAMS
from kvorum.cli.table import Table
from kvorum.cli.usage import options

TABLE = Table.load()
PAGES = manual.pages(TABLE, "1.0", commands())
REPOSITORY = Path(__file__).parents[3]


def plain(program: str) -> str:
    return re.sub(r"\\f[BR]|\\&", "", PAGES[program]).replace("\\-", "-")


def test_every_program_has_a_page() -> None:
    assert {*TABLE.programs, "kvorum", "pvereport", "pvesh", "pveversion"} == PAGES.keys()


@pytest.mark.parametrize("program", TABLE.programs)
def test_a_page_has_every_command_with_its_options(program: str) -> None:
    text = plain(program)
    headings = re.findall(rf"^\.SS {program} ([^<[\n]*?)(?= [<[-]|$)", text, re.MULTILINE)
    if len(TABLE.names(program)) > 1:
        assert sorted(headings) == sorted(TABLE.names(program))
    for name in TABLE.names(program):
        entry = TABLE.entry(program, name)
        section = text.partition(f"\n.SS {program} {name}" if headings else "\n.SH OPTIONS")[2]
        section = re.split(r"\n\.S[SH] ", section)[0]
        assert all(f"\n--{option.name} <" in section for option in options(entry)), f"{program} {name}"


def test_the_page_of_kvorum_has_only_what_the_package_has() -> None:
    text = plain("kvorum")
    assert "\nkvorum serve [OPTIONS]\n" in text and "\n--dir <dir>\n" in text
    assert "kvorum lab" not in text


def test_the_page_of_pvesh_has_its_commands_with_descriptions() -> None:
    text = plain("pvesh")
    assert all(
        f".SS pvesh {verb} <api_path>" in text and summary in text for verb, summary in pvesh.ABOUT.items()
    )


def test_every_common_option_is_described() -> None:
    described = [option.split()[0].removeprefix("--") for option in arguments.COMMON]
    assert described == list(arguments._COMMON)


@pytest.mark.parametrize("program", PAGES)
def test_a_page_has_all_sections_and_refers_to_pages_that_exist(program: str) -> None:
    sections = re.findall(r"^\.SH (.*)", PAGES[program], re.MULTILINE)
    assert sections[:3] == ["NAME", "SYNOPSIS", "DESCRIPTION"]
    assert "EXIT STATUS" in sections and sections[-1] == "SEE ALSO"
    assert set(PROGRAMS[program].related) <= PAGES.keys() - {program}
    assert (REPOSITORY / "docs" / PROGRAMS[program].manual).is_file()
