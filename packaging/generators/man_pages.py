"""Generates one man page for each program. Does no I/O.

The commands and their options come from the table of commands (``commands.json``). The hand-written texts
come from the module ``program_texts``. The pages are written in roff with the macros of man(7).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kvorum.cli import pvesh, small_programs
from kvorum.cli.arguments import COMMON
from kvorum.cli.program_texts import PROGRAMS, Program
from kvorum.cli.table import Parameter, Table
from kvorum.cli.usage import kind, options, synopsis

SECTION = "1"
DOCUMENTS = "/usr/share/doc/kvorum/docs"
_STATUS = {
    "0": "The command succeeded. A task may have printed warnings.",
    "255": "The command failed. The reason is on standard error.",
    "130": "You pressed Ctrl-C. A task that was started may still be running.",
}
_KVORUM_STATUS = {
    "0": "The command succeeded.",
    "1": "The command failed. The reason is on standard error.",
    "2": "The command line is invalid.",
}


@dataclass(frozen=True, slots=True)
class Command:
    """A command: its usage in one line, what it does, and its options.

    ``options`` maps each option or argument to its description. An option's key includes its type, as in
    ``--name <string>``.
    """

    usage: str
    text: str = ""
    options: Mapping[str, str] | None = None


def pages(table: Table, version: str, kvorum: Sequence[Command]) -> dict[str, str]:
    """Returns the man page of each program, by the program's name.

    ``table`` lacks the commands of the program ``kvorum``. So pass them separately, as
    ``kvorum=lab.manual.commands()``.
    """
    return {
        name: page(name, program, kvorum if name == "kvorum" else commands(table, name), version)
        for name, program in PROGRAMS.items()
    }


def commands(table: Table, program: str) -> list[Command]:
    """Returns the commands of a program, in the order of their names."""
    if program in small_programs.USAGE:
        return [Command(small_programs.USAGE[program].removeprefix("USAGE: ").strip())]
    if program == "pvesh":
        usages = [line.strip() for line in pvesh.USAGE.splitlines()[1:] if line.strip().startswith(program)]
        return [
            Command(usage.replace(" [FORMAT_OPTIONS]", ""), pvesh.ABOUT[usage.split()[1]]) for usage in usages
        ]
    result = []
    for name in table.names(program):
        entry = table.entry(program, name)
        arguments = [entry.method.parameter(item.removesuffix("...")) for item in entry.arguments]
        descriptions = {f"<{item.name}>": text for item in arguments if item and (text := _description(item))}
        descriptions |= {f"--{item.name} {kind(item)}": _description(item) for item in options(entry)}
        for title, group in entry.method.groups.items():
            descriptions[title] = " ".join(f"--{option}: {text}" for option, text in group)
        result.append(Command(synopsis(entry), entry.method.summary, descriptions))
    return result


def page(name: str, program: Program, commands: Sequence[Command], version: str) -> str:
    """Returns the page of one program."""
    lines = [
        f'.TH {name.upper()} {SECTION} "" "Kvorum {version}" "Kvorum"',
        ".SH NAME",
        f"{_escaped(name)} \\- {_escaped(program.summary)}",
        ".SH SYNOPSIS",
    ]
    if len(commands) == 1:
        (command,) = commands
        lines += [f"\\fB{_escaped(command.usage)}\\fR", ".SH DESCRIPTION", *_paragraphs(program.description)]
        lines += [".SH OPTIONS", *_list(command.options)] if command.options else []
    else:
        lines += [f"\\fB{_escaped(name)}\\fR <COMMAND> [ARGUMENTS] [OPTIONS]"]
        lines += [".SH DESCRIPTION", *_paragraphs(program.description), ".SH COMMANDS"]
        for command in commands:
            lines += [f".SS {_escaped(command.usage)}", *_paragraphs(command.text), *_list(command.options)]
    if name != "kvorum" and name not in small_programs.USAGE:
        lines += [
            ".SH COMMON OPTIONS",
            "Every command accepts these. An option may be shortened as long as it is unique, and an option "
            "of type <1|0> without a value means 1.",
            *_list(COMMON),
        ]
    status = _KVORUM_STATUS if name == "kvorum" else _STATUS
    lines += [".SH EXIT STATUS", *_list(status)]
    if name == "pvesh":
        lines += _list({"1": "The path has no such method."})
    if program.files:
        lines += [".SH FILES", *_list(program.files)]
    related = ", ".join(f"\\fB{_escaped(other)}\\fR({SECTION})" for other in program.related)
    return "\n".join([*lines, ".SH SEE ALSO", related, ".PP", _escaped(f"{DOCUMENTS}/{program.manual}"), ""])


def _description(parameter: Parameter) -> str:
    default = "" if parameter.default in (None, "", []) else f"Default: {parameter.default}."
    return f"{parameter.description.rstrip()} {default}".strip()


def _list(entries: Mapping[str, str] | None) -> list[str]:
    """Returns the roff lines of a list of terms and their descriptions (``.TP``)."""
    lines = []
    for term, text in (entries or {}).items():
        first, _, rest = term.partition(" ")
        lines += [
            ".TP",
            f"\\fB{_escaped(first)}\\fR {_escaped(rest)}".strip(),
            *(_paragraphs(text) or ["\\&"]),
        ]
    return lines


def _paragraphs(text: str) -> list[str]:
    """Returns a text as roff lines with ``.br`` between them.

    Empty lines are dropped, because they would end a list entry.
    """
    return "\n.br\n".join(_escaped(line.strip()) for line in text.splitlines() if line.strip()).splitlines()


def _escaped(text: str) -> str:
    """Returns a text escaped so that roff prints it literally.

    A leading dot or apostrophe is escaped too, because roff would read the line as a request.
    """
    text = text.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{text}" if text.startswith((".", "'")) else text
