"""Loads the schema of the Proxmox VE API from ``shared/pve-apidoc.json`` next to the repository."""

from __future__ import annotations

import functools
import json
import re
from pathlib import Path
from typing import Any

import pytest

Facts = dict[str, Any]
NAME = "shared/pve-apidoc.json"
SCHEMA = next((parent / NAME for parent in Path(__file__).parents if (parent / NAME).exists()), None)
needs_schema = pytest.mark.skipif(SCHEMA is None, reason=f"there is no {NAME} beside the repository")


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
