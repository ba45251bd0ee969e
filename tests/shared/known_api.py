"""Loads the schema of the Proxmox VE API from ``shared/pve-apidoc.json`` next to the repository."""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

Facts = dict[str, Any]
NAME = "shared/pve-apidoc.json"
SCHEMA = next((parent / NAME for parent in Path(__file__).parents if (parent / NAME).exists()), None)
needs_schema = pytest.mark.skipif(SCHEMA is None, reason=f"../{NAME} is missing")
_AS_OBSERVED = re.compile(
    r"GET /cluster/nextid is no integer: '\d+'|.*/pending\[\]\.(value|pending) is no string: \d"
)
"""Matches where Proxmox VE's answers differ from its own schema. Clients read what it really sends."""
_TEXT_FOR_CLIENTS = re.compile(
    r".*/network\[\d*\]\.(mtu|netmask6|vlan-id|ovs_tag)|.*/lxc/.*/config\.cpulimit|.*/firewall/.*[\d}]\.pos"
)
"""Matches the numbers of the schema that Terraform's providers can read only as texts (client_table.py)."""
_TYPES = {"array": list, "object": dict, "integer": int, "number": int | float, "boolean": int, "string": str}


@functools.cache
def known_methods() -> dict[tuple[str, str], Facts]:
    """Returns each method's schema by verb and path. The result is empty if the file is missing."""
    methods = json.loads(SCHEMA.read_text())["methods"] if SCHEMA else []
    return {(method["method"], method["path"]): method for method in methods}


def allowed_values(facts: Facts) -> list[str]:
    """Returns valid values for a parameter; none if the schema describes its format only in prose."""
    if facts.get("enum"):
        return [str(value) for value in facts["enum"]]
    if facts.get("type") == "boolean":
        return ["0", "1"]
    bounds = [str(facts[name]) for name in ("default", "minimum", "maximum") if name in facts]
    if facts.get("type") in ("integer", "number"):
        return [value for value in bounds if re.fullmatch(r"-?\d+(\.\d+)?", value)]
    return [value for value in bounds[:1] if " " not in value]


def is_text_for_clients(value: object, where: str) -> bool:
    """Returns whether a value is a number's text, in a field in which the clients overrule the schema."""
    is_numeral = isinstance(value, str) and re.fullmatch(r"\d+(\.\d+)?", value)
    return bool(is_numeral and _TEXT_FOR_CLIENTS.fullmatch(where))


def shape_faults(value: Any, schema: Facts, where: str) -> Iterator[str]:
    """Yields a line for each value that has the wrong type, lacks a field, or is not a known value."""
    kind = schema.get("type")
    if value is None or kind not in _TYPES or is_text_for_clients(value, where):
        return
    if not isinstance(value, _TYPES[kind]) or (kind == "boolean" and value not in (0, 1)):
        if not _AS_OBSERVED.match(fault := f"{where} is no {kind}: {value!r}"):
            yield fault
    elif kind == "array":
        for item in value:
            yield from shape_faults(item, schema.get("items", {}), f"{where}[]")
    elif kind == "object":
        for key, facts in schema.get("properties", {}).items():
            if key in value:
                yield from shape_faults(value[key], facts, f"{where}.{key}")
            elif not (facts.get("optional") or key.startswith("{") or key.endswith("[n]")):
                yield f"{where} lacks {key}"
    elif schema.get("enum") and value not in schema["enum"]:
        yield f"{where} has the unknown value {value!r}"


def schema_cases(cases: list[Any]) -> list[Any]:
    """Returns test cases that come from the schema. Without the file, one skipped case says so."""
    return cases if SCHEMA else [pytest.param(None, marks=needs_schema, id="no-schema")]
