"""Generates the web page's types from the OpenAPI document. Does no I/O.

A method whose answer is not fully typed is left out, so the page does not compile if it calls that method.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

Schema = Mapping[str, Any]

_HEAD = "// `make generate` writes this file from the declarations of the API's methods. Don't edit it.\n"
_SCALARS = {"string": "string", "integer": "number", "number": "number", "boolean": "boolean", "null": "null"}
_OF_WARNINGS = ("warnings", "warning_causes")
_EVENT = "Event"


class _Untyped(Exception):
    """A part of a schema allows any value."""


def declarations(document: Schema) -> str:
    """Returns the text of a ``.d.ts`` file with the interfaces ``Answers`` and ``Events``."""
    answers = []
    for path, item in document["paths"].items():
        for verb, operation in sorted(item.items()):
            body = operation["responses"]["200"]["content"]["application/json"]["schema"]
            own = {name: part for name, part in body["properties"].items() if name not in _OF_WARNINGS}
            route = re.sub(r"\{[\w-]+\}", "{}", f"{verb.upper()} {path}")
            try:
                answers.append(f'  "{route}": {_type({**body, "properties": own}, "  ")};\n')
            except _Untyped:
                continue
    events = [
        f"  {name.removesuffix(_EVENT).lower()}: {_type(schema, '  ')};\n"
        for name, schema in document["components"]["schemas"].items()
        if name.endswith(_EVENT)
    ]
    return (
        f"{_HEAD}\n/** The body of each answer, without `warnings`. `{{}}` stands for a parameter. */\n"
        f"export interface Answers {{\n{''.join(answers)}}}\n\n"
        f"/** The data of each event. */\nexport interface Events {{\n{''.join(events)}}}\n"
    )


def _type(schema: Schema, indent: str) -> str:
    if "enum" in schema:
        return " | ".join(json.dumps(value) for value in schema["enum"])
    if "anyOf" in schema:
        return " | ".join(dict.fromkeys(_type(choice, indent) for choice in schema["anyOf"]))
    match schema.get("type"):
        case "array":
            return f"Array<{_type(schema['items'], indent)}>"
        case "object":
            return _object(schema, indent)
        case None:
            raise _Untyped
        case scalar:
            return _SCALARS[scalar]


def _object(schema: Schema, indent: str) -> str:
    required, inner = schema.get("required", ()), f"{indent}  "
    fields = [
        f"{name if name.isidentifier() else json.dumps(name)}{'' if name in required else '?'}: "
        f"{_type(part, inner)}"
        for name, part in schema.get("properties", {}).items()
    ]
    if "additionalProperties" in schema:
        others = schema["additionalProperties"]
        fields.append(f"[key: string]: {'unknown' if others is True else _type(others, inner)}")
    line = f"{{ {'; '.join(fields)} }}"
    if len(line) <= 70 and "\n" not in line:
        return line
    return "{\n" + "".join(f"{inner}{field};\n" for field in fields) + f"{indent}}}"
