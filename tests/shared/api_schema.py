"""Checks requests, answers and events against ``openapi.json``.

    assert answer_faults("GET", "/nodes/n1/status", {"data": answer}) == []

The check is stricter than the document: a field that the document does not declare is a fault. The document
itself allows such fields, because later versions may add some.
"""

from __future__ import annotations

import contextlib
import functools
import json
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import jsonschema_rs

Schema = dict[str, Any]
DOCUMENT = Path(__file__).parents[2] / "src/kvorum/api/declaration/openapi.json"
_BOOLEANS = {"0": False, "1": True}


def answer_faults(verb: str, path: str, body: object, status: int = 200) -> list[str]:
    """Returns one line for each difference between the JSON body of an answer and its schema.

    ``path`` is the request's path after ``/api2/json``.
    """
    template = template_of(verb, path)
    if template is None:
        return [] if status >= 400 else [f"{verb} {path}: the API has no such method"]
    validator = _answer_validator(verb, template) if status == 200 else _component_validator("Failure")
    return _faults(f"{verb} {template}", validator, body)


def result_schema(verb: str, template: str) -> Schema:
    """Returns the schema of a method's ``data``."""
    answer = _document()["paths"][template][verb.lower()]["responses"]["200"]
    schema: Schema = answer["content"]["application/json"]["schema"]["properties"]["data"]
    return schema


def event_faults(name: str, data: object) -> list[str]:
    """Returns one line for each difference between the data of an event and its schema."""
    component = f"{name.capitalize()}Event"
    if component not in _document()["components"]["schemas"]:
        return [f"event {name}: the API has no such event"]
    return _faults(f"event {name}", _component_validator(component), data)


def request_faults(verb: str, path: str, fields: Iterable[tuple[str, str]]) -> list[str]:
    """Returns one line for each unknown, missing or invalid field of a request's query or form."""
    template = template_of(verb, path)
    if template is None:
        return [f"{verb} {path}: the API has no such method"]
    if template == "/kvorum/nodes/{node}/qemu/{vmid}/import":  # the page uses the name that 0.6 knows too
        fields = (("source" if name == "manifest" else name, text) for name, text in fields)
    form, given, faults = _form(verb, template), list(fields), []
    for name, text in given:
        families = (part for key, part in form.get("patternProperties", {}).items() if re.search(key, name))
        schema = form["properties"].get(name) or next(families, None)
        if schema is None:
            faults += [] if form.get("additionalProperties") else [f"'{name}' is not a parameter"]
        elif not any(jsonschema_rs.is_valid(schema, value) for value in _readings(text)):
            faults.append(f"'{text[:80]}' is not a valid value of '{name}'")
    faults += [f"'{name}' is missing" for name in form["required"] if name not in dict(given)]
    return [f"request {verb} {template}: {fault}" for fault in faults]


def template_of(verb: str, path: str) -> str | None:
    """Returns the path under which the document lists a request's method, such as ``/nodes/{node}``."""
    return next((template for pattern, template in _routes(verb) if pattern.fullmatch(path)), None)


@functools.cache
def _document() -> Schema:
    document: Schema = json.loads(DOCUMENT.read_bytes())
    return document


@functools.cache
def _routes(verb: str) -> list[tuple[re.Pattern[str], str]]:
    """Returns the verb's paths with their patterns. Fixed names come before parameters."""
    templates = [path for path, item in _document()["paths"].items() if verb.lower() in item]
    templates.sort(key=lambda path: [part.startswith("{") for part in path.split("/")])
    return [
        (re.compile(re.sub(r"\{[\w-]+\}", "[^/]+", re.sub(r"\{(volume|cidr)\}", ".+", path))), path)
        for path in templates
    ]


@functools.cache
def _form(verb: str, template: str) -> Schema:
    """Returns the schema of a method's query and body together."""
    operation = _document()["paths"][template][verb.lower()]
    query = [parameter for parameter in operation["parameters"] if parameter["in"] == "query"]
    body = next(iter(operation.get("requestBody", {}).get("content", {}).values()), {}).get("schema", {})
    return {
        **body,
        "properties": {one["name"]: one["schema"] for one in query} | body.get("properties", {}),
        "required": [one["name"] for one in query if one["required"]] + body.get("required", []),
    }


def _readings(text: str) -> Iterator[object]:
    """Yields the JSON values for which a field's text can stand. A list is sent one item at a time.

    A list of numbers may also be sent at once, with commas.
    """
    if re.fullmatch(r"\d+(,\d+)+", text):
        yield [int(item) for item in text.split(",")]
    values: list[object] = [text, *([_BOOLEANS[text]] if text in _BOOLEANS else [])]
    with contextlib.suppress(ValueError):
        values.append(int(text) if text.lstrip("-").isdecimal() else float(text))
    yield from values
    yield from ([value] for value in values)


@functools.cache
def _answer_validator(verb: str, template: str) -> jsonschema_rs.Validator:
    answer = _document()["paths"][template][verb.lower()]["responses"]["200"]
    return jsonschema_rs.validator_for(_closed(answer["content"]["application/json"]["schema"]))


@functools.cache
def _component_validator(name: str) -> jsonschema_rs.Validator:
    return jsonschema_rs.validator_for(_closed(_document()["components"]["schemas"][name]))


def _closed(schema: Schema) -> Schema:
    """Returns the schema with undeclared fields forbidden at every level."""
    if "$ref" in schema:
        return _closed(_document()["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
    closed = dict(schema)
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            closed[key] = _closed(schema[key])
    if "anyOf" in schema:
        closed["anyOf"] = [_closed(choice) for choice in schema["anyOf"]]
    if "properties" in schema:
        closed["properties"] = {name: _closed(part) for name, part in schema["properties"].items()}
        closed.setdefault("additionalProperties", False)
    return closed


def _faults(subject: str, validator: jsonschema_rs.Validator, value: Any) -> list[str]:
    """Returns the validator's errors. An error that repeats in the rows of a list is returned once."""
    lines = (
        f"{subject}: {'.'.join('[]' if isinstance(key, int) else key for key in error.instance_path)}: "
        f"{error.message[:400]}"
        for error in validator.iter_errors(value)
    )
    return list(dict.fromkeys(lines))
