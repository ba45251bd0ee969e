"""Checks an answer against the table of the clients' types, as strictly as Go's JSON decoder does."""

from __future__ import annotations

import re
import string
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from client_table import TABLE, Type


class Field(NamedTuple):
    """A field of the table. ``steps`` lead to it from the top of an answer, or from one of its rows."""

    steps: tuple[str, ...]
    type: Type


FIELDS = {
    ("GET", path): [
        Field(tuple(re.findall(r"\[\]|[^.\[]+", name)), type)
        for type, names in answers.fields.items()
        for name in names.split()
    ]
    for answers in TABLE
    for path in answers.paths.split()
}
"""Maps a method's verb and path to its fields."""
ACCEPTS: dict[Type, Callable[[Any], object]] = {
    Type.TEXT: lambda value: type(value) is str,
    Type.NOTES: lambda value: type(value) is str and not value.endswith("\n"),
    Type.TEXTS: lambda value: type(value) is list and all(type(item) is str for item in value),
    Type.INTEGER: lambda value: type(value) is int and -(2**63) <= value < 2**63,
    Type.COUNT: lambda value: type(value) is int and 0 <= value < 2**63,
    Type.NUMERAL: lambda value: type(value) in (int, str) and re.fullmatch("[0-9]+", str(value)),
    Type.NUMBER: lambda value: type(value) in (int, float),
    Type.BOOLEAN: lambda value: type(value) is bool,
    Type.FLAG: lambda value: type(value) is int and value in (0, 1),
}


def type_faults(verb: str, template: str, answer: Any) -> Iterator[str]:
    """Yields a line for each value that a client would refuse. ``answer`` is decoded JSON."""
    for field in FIELDS.get((verb, template), ()):
        for depth in range(1, len(field.steps) + 1):
            steps, rest = field.steps[:depth], field.steps[depth:]
            for value in _values(template, answer, steps):
                holder = list if rest[:1] == ("[]",) else dict
                if not (type(value) is holder if rest else ACCEPTS[field.type](value)):
                    wanted = holder.__name__ if rest else field.type.name
                    yield f"{verb} {template}: {'.'.join(steps)} is {value!r}, and no {wanted}"


def _values(template: str, answer: Any, steps: tuple[str, ...]) -> Iterator[Any]:
    """Yields each value that an answer has of a field."""
    for row in answer if isinstance(answer, list) else [answer]:
        if not template.endswith("/pending"):
            yield from _below(row, steps)
        elif steps in ((_numbered(row["key"]),), (row["key"],)):
            yield from (row[key] for key in ("value", "pending") if key in row)


def _below(parent: Any, steps: tuple[str, ...]) -> Iterator[Any]:
    step, rest = steps[0], steps[1:]
    values = []
    if isinstance(parent, list) and step == "[]":
        values = parent
    elif isinstance(parent, dict):
        values = [value for key, value in parent.items() if step in (key, _numbered(key))]
    for value in values:
        yield from _below(value, rest) if rest else [value]


def _numbered(key: str) -> str:
    return key.rstrip(string.digits) + "#" if key[-1:].isdigit() else key
