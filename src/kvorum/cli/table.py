"""Reads the table of commands and API methods from ``commands.json``, which ``generate`` writes.

    {"methods":  {"GET /nodes/{node}/qemu": {"summary", "parameters", "task", "columns"}},
     "commands": {"qm": {"list": {"method": "GET /nodes/{node}/qemu", "arguments", "output", "fixed",
                                   "options"}}},
     "aliases":  {"qm": {"importdisk": "disk import"}}}

``task`` says whether a method starts a task. ``arguments`` names a command's positional parameters. ``fixed``
holds parameter values that the command always sends. ``options`` defines parameters that add to or replace
those of the method.

Commands must start quickly, so an entry is converted to an object only when a command line needs it. For the
same reason, the modules that every command imports avoid ``dataclasses``, which would load ``inspect``.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple

from kvorum.cli import missing_commands
from kvorum.cli.failures import CommandFailure, UsageFailure, did_you_mean

FILE = Path(__file__).with_name("commands.json")


class Confirm(NamedTuple):
    """Describes how to fill in a missing parameter: fetch a value, and ask the user to confirm it.

    An example of such a value is a certificate's fingerprint.

    - ``method`` is the API method (``GET /path``) that returns the value.
    - ``given`` names the command's parameters that are passed to ``method``.
    - ``ask`` is the question to the user.
    - ``show`` is printed before the question. Its placeholders are ``{value}`` and the command's parameters.
    - ``accepted`` fills the missing parameter if the user answers yes. It is ``{value}`` or a fixed text.
    """

    method: str
    given: tuple[str, ...]
    show: str
    ask: str
    accepted: str = "{value}"


class Parameter(NamedTuple):
    """One parameter of an API method. ``type`` is string, integer, number, boolean or array.

    - ``ask`` is the prompt for a missing value, such as a password.
    - ``ask_again`` is a second prompt, at which the user repeats the value.
    - ``confirm`` describes how to propose a value to a user at a terminal.
    - ``unless`` lists alternatives to this parameter. If one is given, nothing is asked or proposed.
    - ``count`` is the size of a numbered family such as ``net[n]``, and 0 for other parameters.
    """

    name: str
    type: str = "string"
    required: bool = False
    description: str = ""
    default: object = None
    enum: tuple[str, ...] = ()
    ask: str = ""
    ask_again: str = ""
    confirm: Confirm | None = None
    unless: tuple[str, ...] = ()
    count: int = 0  # type: ignore[assignment]  # hides the method of tuples


class MethodEntry(NamedTuple):
    """One method of the API."""

    verb: str
    path: str
    summary: str = ""
    parameters: Mapping[str, Parameter] = MappingProxyType({})
    task: bool = False
    columns: tuple[str, ...] = ()
    open: bool = False
    """Whether the method also accepts parameters that are not listed."""
    groups: Mapping[str, list[list[str]]] = MappingProxyType({})
    """For the help: headings, each with the names and descriptions of parameters that apply in that case."""
    affects: tuple[str, ...] = ()
    """The type and the id of the object that the method removes or moves. The id names parameters."""

    def parameter(self, name: str) -> Parameter | None:
        """Returns the parameter with this name. A name such as ``net3`` finds ``net[n]``.

        An unknown name gives a new string parameter if ``self.open`` is set, and ``None`` otherwise.
        """
        if name in self.parameters:
            return self.parameters[name]
        stem = name.rstrip("0123456789")
        family = self.parameters.get(f"{stem}[n]")
        number = name[len(stem) :]
        if family and number and int(number) < family.count and str(int(number)) == number:
            return family
        return Parameter(name) if self.open else None


class Entry(NamedTuple):
    """One command, such as ``qm start``, and the API method that it calls.

    If the method's verb is ``LOCAL``, the command calls a local function instead; see the module ``local``.
    """

    program: str
    name: str
    method: MethodEntry
    arguments: tuple[str, ...] = ()
    output: str = ""
    fixed: Mapping[str, str] = MappingProxyType({})


class Table:
    """All commands and methods."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        self._methods: Mapping[str, Mapping[str, Any] | str] = raw["methods"]
        self._commands: Mapping[str, Mapping[str, Mapping[str, Any]]] = raw["commands"]
        self._aliases: Mapping[str, Mapping[str, str]] = raw["aliases"]

    @classmethod
    def load(cls, path: Path = FILE) -> Table:
        """Read the generated file. Raises ``OSError`` or ``ValueError`` if the installation is damaged."""
        # The methods come last, one per line. They are most of the file, so each stays text until it is used.
        head, methods = path.read_text("utf-8").split(',\n "methods": {\n')
        lines = (line.removeprefix('  "').split('": ', 1) for line in methods.split("\n") if '"' in line)
        return cls({**json.loads(head + "}"), "methods": dict(lines)})

    @property
    def programs(self) -> tuple[str, ...]:
        """The programs that have commands, sorted."""
        return tuple(sorted(self._commands))

    def names(self, program: str) -> tuple[str, ...]:
        """Returns the full names of a program's commands, sorted, without aliases."""
        return tuple(sorted(self._commands.get(program, {})))

    def is_command(self, program: str) -> bool:
        """Returns whether the program is a single command without subcommands, such as ``vzdump``."""
        return "" in self._commands.get(program, {})

    def entry(self, program: str, name: str) -> Entry:
        """Returns the command with this full name. Raises ``KeyError``."""
        raw = self._commands[program][name]
        method = self.method(*raw["method"].split(" ", 1))
        if options := raw.get("options"):
            options = {option: _parameter(option, part) for option, part in options.items()}
            method = method._replace(parameters={**method.parameters, **options})
        return Entry(
            program=program,
            name=name,
            method=method,
            arguments=tuple(raw.get("arguments", ())),
            output=raw.get("output", ""),
            fixed=raw.get("fixed", {}),
        )

    def find(self, program: str, words: list[str]) -> tuple[Entry, list[str]]:
        """Returns the command at the start of ``words``, and the remaining words.

        A subcommand may be shortened to any unique prefix. Raises ``UsageFailure`` if the command is unknown
        or ambiguous, and ``CommandFailure`` for a Proxmox VE command that Kvorum does not have.
        """
        if message := missing_commands.unsupported_message(program, words):
            raise CommandFailure(message)
        names = {tuple(name.split()): name for name in self._commands.get(program, {})}
        names |= {tuple(alias.split()): name for alias, name in self._aliases.get(program, {}).items()}
        return self._descend(program, names, words)

    def _descend(
        self, program: str, names: dict[tuple[str, ...], str], words: list[str]
    ) -> tuple[Entry, list[str]]:
        depth = 0
        while True:
            if complete := [target for parts, target in names.items() if len(parts) == depth]:
                return self.entry(program, complete[0]), words[depth:]
            if depth == len(words) or words[depth].startswith("-"):
                command = " ".join(words[:depth])
                typed = " ".join([program, *words[:depth]])
                raise UsageFailure(f"no command specified after '{typed}'", command)
            word = words[depth]
            matches = {p: t for p, t in names.items() if p[depth].startswith(word)}
            exact = {p: t for p, t in matches.items() if p[depth] == word}
            choices, names = {parts[depth] for parts in names}, exact or matches
            if not names:
                hint = did_you_mean(word, sorted(choices), " ".join([program, *words[:depth], ""]))
                raise UsageFailure(f"unknown command '{program} {' '.join(words[: depth + 1])}'{hint}")
            shortest = min((parts[depth] for parts in names), key=len)
            if all(f"{parts[depth]}-".startswith(f"{shortest}-") for parts in names):
                # ``del`` means ``delete``, although ``delete-copy`` exists.
                names = {parts: target for parts, target in names.items() if parts[depth] == shortest}
            if len(heads := {p[depth] for p in names}) > 1 and len(set(names.values())) > 1:
                raise UsageFailure(
                    f"command '{program} {' '.join(words[: depth + 1])}' is ambiguous: "
                    + ", ".join(sorted(heads))
                )
            depth += 1

    def method(self, verb: str, path: str) -> MethodEntry:
        """Returns an API method, or raises ``KeyError``. ``path`` is a template such as ``/nodes/{node}``."""
        entry = self._methods[f"{verb} {path}"]
        raw = json.loads(entry.removesuffix(",")) if isinstance(entry, str) else entry
        return MethodEntry(
            verb=verb,
            path=path,
            summary=raw.get("summary", ""),
            parameters={n: _parameter(n, part) for n, part in raw.get("parameters", {}).items()},
            task=raw.get("task", False),
            columns=tuple(raw.get("columns", ())),
            open=raw.get("open", False),
            groups=raw.get("groups", {}),
            affects=tuple(raw.get("affects", ())),
        )

    def templates(self) -> Iterable[tuple[str, str]]:
        """Yields every method of the API as (verb, path with placeholders)."""
        for key in self._methods:
            verb, _, path = key.partition(" ")
            if path.startswith("/"):  # skips the ``module:function`` of local commands
                yield verb, path


def _parameter(name: str, raw: Mapping[str, Any]) -> Parameter:
    return Parameter(
        name=name,
        type=raw.get("type", "string"),
        required=raw.get("required", False),
        description=raw.get("description", ""),
        default=raw.get("default"),
        enum=tuple(raw.get("enum", ())),
        ask=raw.get("ask", ""),
        ask_again=raw.get("ask_again", ""),
        confirm=_confirm(raw["confirm"]) if "confirm" in raw else None,
        unless=tuple(raw.get("unless", ())),
        count=raw.get("count", 0),
    )


def _confirm(raw: Mapping[str, Any]) -> Confirm:
    accepted = raw.get("accepted", "{value}")
    return Confirm(raw["method"], tuple(raw["given"]), raw["show"], raw["ask"], accepted)
