"""Generates the table of commands (``commands.json``) from the declared API methods.

The command-line programs never import this module. Its only side effect is that it imports the ``methods``
modules of all packages. The output is deterministic.
"""

from __future__ import annotations

import dataclasses
import importlib
import json
import re
import typing
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from pydantic import BaseModel

import kvorum
from generators.openapi import directories
from kvorum.api.declaration import Command, Method, NodeOnly, declared
from kvorum.cli.local import LOCAL, VERB
from kvorum.cli.output import known
from kvorum.cli.own_options import OPTIONS

_NUMBERED = re.compile(r"(.*[^0-9])(0|[1-9][0-9]*)")


def all_methods() -> tuple[Method, ...]:
    """Import the ``methods`` of every package and return the declared methods."""
    for source in map(Path, kvorum.__path__):
        for file in sorted({*source.rglob("methods.py"), *source.rglob("methods/*.py")}):
            name = ".".join(file.relative_to(source).with_suffix("").parts)
            importlib.import_module(f"kvorum.{name}".removesuffix(".__init__"))
    return declared()


def build(methods: Iterable[Method]) -> dict[str, Any]:
    """Returns the content of ``commands.json`` for these methods.

    Raises ``ValueError`` if a command is declared twice, or refers to an unknown parameter, method or output.
    """
    entries: dict[str, Any] = {}
    commands: dict[str, dict[str, Any]] = {}
    aliases: dict[str, dict[str, str]] = {}
    public = [method for method in methods if not isinstance(method.permission, NodeOnly)]
    for path in directories(public):
        entries[f"GET {path}"] = {"summary": "List the paths below this one.", "columns": ["name"]}
    for method in public:
        key = f"{method.verb} {method.path}"
        entries[key] = _method(method)
        for command in method.commands:
            program, _, name = command.name.partition(" ")
            _add_command(commands, program, name, _command(command, key, entries[key]))
            for alias in command.aliases:
                aliases.setdefault(program, {})[alias.removeprefix(f"{program} ")] = name
    _check_confirmations(entries)
    for full_name, options in OPTIONS.items():
        program, _, name = full_name.partition(" ")
        if name in commands.get(program, ()):
            commands[program][name]["options"] = {option: dict(part) for option, part in options.items()}
    for local in LOCAL:
        program, _, name = local.name.partition(" ")
        key = f"{VERB} {local.source}"
        entries[key] = {"summary": local.summary}
        entry: dict[str, Any] = {"method": key}
        if local.parameters:
            entries[key]["parameters"] = {name: dict(part) for name, part in local.parameters.items()}
            entry["arguments"] = list(local.arguments)
        _add_command(commands, program, name, entry)
    return {"methods": entries, "commands": commands, "aliases": aliases}


def _check_confirmations(entries: Mapping[str, Any]) -> None:
    """Raise ``ValueError`` if a parameter's ``confirm`` refers to an unknown method or parameter."""
    for key, entry in entries.items():
        for name, parameter in entry.get("parameters", {}).items():
            if (confirm := parameter.get("confirm")) is None:
                continue
            source = entries.get(confirm["method"], {}).get("parameters", {})
            if unknown := [n for n in confirm["given"] if n not in source or n not in entry["parameters"]]:
                raise ValueError(
                    f"{key}: {name} is proposed by {confirm['method']} for {', '.join(unknown)}, "
                    "which one of the two methods does not take"
                )


def render(table: Mapping[str, Any]) -> str:
    """Returns the text of ``commands.json``, with one method or command per line, as ``Table`` needs."""
    lines = []
    for section, content in sorted(table.items()):
        if section == "methods":
            body = [f"  {_compact(key)}: {_compact(value)}" for key, value in sorted(content.items())]
        else:
            body = [
                f"  {_compact(program)}: {{\n"
                + ",\n".join(f"   {_compact(k)}: {_compact(v)}" for k, v in sorted(entries.items()))
                + "\n  }"
                for program, entries in sorted(content.items())
            ]
        lines.append(f" {_compact(section)}: {{\n" + ",\n".join(body) + "\n }")
    return "{\n" + ",\n".join(lines) + "\n}\n"


def _compact(value: object) -> str:
    return json.dumps(value, sort_keys=True, ensure_ascii=False, separators=(",", ":"))


def _add_command(commands: dict[str, dict[str, Any]], program: str, name: str, entry: dict[str, Any]) -> None:
    if "" in (name, *commands.get(program, ())) and commands.get(program):
        raise ValueError(f"'{program}' is a command itself, and has others beside: one of them needs a name")
    if name in commands.setdefault(program, {}):
        raise ValueError(
            f"'{program} {name}' is declared twice: {commands[program][name]['method']}, {entry['method']}"
        )
    commands[program][name] = entry


def _command(command: Command, key: str, method: Mapping[str, Any]) -> dict[str, Any]:
    parameters = method.get("parameters", {})
    names = [a.removesuffix("...") for a in command.arguments] + list(command.fixed)
    if unknown := [n for n in names if n not in parameters and not method.get("open")]:
        raise ValueError(f"'{command.name}' names {', '.join(unknown)}, which {key} does not take")
    if not known(command.output):
        raise ValueError(
            f"'{command.name}' names the output '{command.output}', which kvorum.cli.output has not"
        )
    entry: dict[str, Any] = {"method": key}
    if command.arguments:
        entry["arguments"] = list(command.arguments)
    if command.output:
        entry["output"] = command.output
    if command.fixed:
        entry["fixed"] = dict(command.fixed)
    return entry


def _method(method: Method) -> dict[str, Any]:
    schema = method.parameters.model_json_schema(by_alias=True, mode="validation")
    required = set(schema.get("required", ()))
    parameters = {
        name: _parameter(_resolved(part, schema), name in required)
        for name, part in schema.get("properties", {}).items()
    }
    entry: dict[str, Any] = {"summary": " ".join(method.summary.split())}
    if parameters:
        entry["parameters"] = fold_families(parameters)
    if method.option_groups:
        entry["groups"] = {
            title: [*map(list, group.items())] for title, group in method.option_groups.items()
        }
    if method.task:
        entry["task"] = True
    if method.affects:
        entry["affects"] = [method.affects.type.value, method.affects.id]
    if schema.get("additionalProperties"):
        entry["open"] = True
    if columns := _columns(method.result):
        entry["columns"] = columns
    return entry


def _resolved(part: Mapping[str, Any], schema: Mapping[str, Any]) -> dict[str, Any]:
    """Simplify a JSON schema property: resolve its ``$ref``, and drop ``null`` from its choices."""
    merged = dict(part)
    if isinstance(reference := merged.get("$ref"), str):
        merged = {**schema["$defs"][reference.rpartition("/")[2]], **merged}
    choices = [_resolved(c, schema) for c in merged.get("anyOf", ()) if c.get("type") != "null"]
    return {**choices[0], **merged} if choices else merged


def _parameter(part: Mapping[str, Any], required: bool) -> dict[str, Any]:
    entry: dict[str, Any] = {}
    kind = part.get("type", "string")
    if kind in ("integer", "number", "boolean", "array"):
        entry["type"] = kind
    if required:
        entry["required"] = True
    for key in ("description", "ask", "ask_again", "confirm", "unless"):
        if part.get(key):
            entry[key] = part[key]
    if isinstance(default := part.get("default"), str | int | float) and default != "":
        entry["default"] = int(default) if isinstance(default, bool) else default
    if choices := part.get("enum") or ([part["const"]] if "const" in part else None):
        entry["enum"] = [str(choice) for choice in choices if choice is not None]
    return entry


def fold_families(parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Fold numbered parameters such as ``net0`` … ``net31`` into one entry ``net[n]`` with ``count`` 32.

    A family is folded only if its numbers run from 0 without gaps, and its members differ in nothing but
    their descriptions.
    """
    families: dict[str, list[int]] = {}
    for name in parameters:
        if match := _NUMBERED.fullmatch(name):
            families.setdefault(match[1], []).append(int(match[2]))
    folded = dict(parameters)
    for stem, numbers in families.items():
        members = [parameters[f"{stem}{n}"] for n in numbers]
        alike = all({**m, "description": ""} == {**members[0], "description": ""} for m in members)
        if len(numbers) > 1 and sorted(numbers) == list(range(len(numbers))) and alike:
            for n in numbers:
                del folded[f"{stem}{n}"]
            folded[f"{stem}[n]"] = {**parameters[f"{stem}0"], "count": len(numbers)}
    return folded


def _columns(result: Any) -> list[str]:
    """Returns the column names for a method's result type.

    Only a list of objects has columns. For other types, the returned list is empty.
    """
    if typing.get_origin(result) is not list:
        return []
    (row,) = typing.get_args(result)
    if isinstance(row, type) and issubclass(row, BaseModel):
        return [field.serialization_alias or field.alias or n for n, field in row.model_fields.items()]
    if dataclasses.is_dataclass(row):
        return [field.name for field in dataclasses.fields(row)]
    return list(typing.get_type_hints(row)) if typing.is_typeddict(row) else []
