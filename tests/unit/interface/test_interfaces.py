"""Tests that all methods and commands of released versions still exist, so that programs keep working.

``released-VERSION.json.xz`` lists a release's API methods with parameters and results, and its commands with
their arguments. At a release, ``python tests/unit/interface/test_interfaces.py VERSION`` writes the new list.
"""

from __future__ import annotations

import copy
import json
import lzma
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from kvorum import __version__
from kvorum.core.features import OLDEST_PEER, version_key

HERE = Path(__file__).parent
SOURCE = HERE.parents[2] / "src" / "kvorum"
RELEASED = sorted(HERE.glob("released-*.json.xz"))
VERBS = ("get", "put", "post", "delete")
DEPTH = 3
"""The number of levels of nested result fields that are listed."""

Interfaces = dict[str, Any]


def current_interfaces() -> Interfaces:
    """Returns the interfaces of this checkout, from its generated descriptions."""
    described = json.loads((SOURCE / "interface" / "openapi.json").read_text())
    commands = json.loads((SOURCE / "cli" / "commands.json").read_text())
    return {
        "methods": {
            f"{verb.upper()} {path}": {"parameters": parameters(method), "result": result(method)}
            for path, verbs in described["paths"].items()
            for verb, method in verbs.items()
            if verb in VERBS
        },
        "aliases": commands["aliases"],
        "commands": {
            tool: {name: command.get("arguments", []) for name, command in subcommands.items()}
            for tool, subcommands in commands["commands"].items()
        },
    }


def parameters(method: dict[str, Any]) -> dict[str, dict[str, object]]:
    """Returns a method's path, query and body parameters.

    Each entry says whether the parameter is required, and which values it allows.
    """
    by_name = {
        parameter["name"]: {
            "required": parameter.get("required", False),
            "values": parameter.get("schema", {}).get("enum"),
        }
        for parameter in method.get("parameters", [])
    }
    body = schema_of(method.get("requestBody", {}))
    for name, schema in (body.get("properties") or {}).items():
        by_name[name] = {"required": name in body.get("required", []), "values": schema.get("enum")}
    return by_name


def result(method: dict[str, Any]) -> dict[str, str]:
    """Returns the names and types of the fields in a method's answer."""
    return fields(schema_of(method["responses"].get("200", {})))


def schema_of(part: dict[str, Any]) -> dict[str, Any]:
    """Returns the schema of the first media type of a request or an answer."""
    schema: dict[str, Any] = next(iter(part.get("content", {}).values()), {}).get("schema", {})
    return schema


def fields(schema: dict[str, Any], prefix: str = "", depth: int = 0) -> dict[str, str]:
    """Returns the type of each field in a schema.

    A nested field is named like ``a.b``, and a field of a list's items like ``[].a``.
    """
    types: dict[str, str] = {}
    for name, part in (schema.get("properties") or {}).items():
        types[prefix + name] = part.get("type") or "any"
        if depth < DEPTH:
            types |= fields(part, f"{prefix}{name}.", depth + 1)
    if schema.get("items"):
        types |= fields(schema["items"], f"{prefix}[].", depth + 1)
    return types


def missing(old: Interfaces, new: Interfaces) -> Iterator[str]:
    """Yields one line for each part of ``old`` that is missing in ``new``."""
    for name, method in old["methods"].items():
        if name in new["methods"]:
            yield from (f"{name}: {problem}" for problem in missing_in_method(method, new["methods"][name]))
        else:
            yield f"{name}: gone"
    for tool, subcommands in old["commands"].items():
        for name, arguments in subcommands.items():
            now = new["commands"].get(tool, {}).get(name)
            if now is None:
                yield f"{tool} {name}: gone"
            elif now[: len(arguments)] != arguments:
                yield f"{tool} {name}: its arguments were {arguments} and are {now}"
    for tool, aliases in old["aliases"].items():
        available = new["aliases"].get(tool, {}).keys() | new["commands"].get(tool, {}).keys()
        yield from (f"{tool} {alias}: alias gone" for alias in aliases if alias not in available)


def missing_in_method(old: dict[str, Any], new: dict[str, Any]) -> Iterator[str]:
    """Like ``missing``, for one method."""
    for name, old_parameter in old["parameters"].items():
        now = new["parameters"].get(name)
        if now is None:
            yield f"parameter '{name}' is gone"
        elif (
            old_parameter["values"]
            and now["values"]
            and (gone := set(old_parameter["values"]) - set(now["values"]))
        ):
            yield f"parameter '{name}' no longer takes {sorted(gone)}"
        elif now["required"] and not old_parameter["required"]:
            yield f"parameter '{name}' is required now"
    for name, now in new["parameters"].items():
        if now["required"] and name not in old["parameters"]:
            yield f"the new parameter '{name}' is required"
    yield from (f"the result lacks '{name}'" for name in old["result"] if name not in new["result"])


def read(path: Path) -> Interfaces:
    """Returns the interfaces of a release, from its file ``released-VERSION.json.xz``."""
    listed: Interfaces = json.loads(lzma.decompress(path.read_bytes()))
    return listed


@pytest.mark.parametrize("released", RELEASED, ids=lambda path: path.name.removesuffix(".json.xz"))
def test_all_methods_and_commands_of_a_release_are_still_there(released: Path) -> None:
    assert list(missing(read(released), current_interfaces())) == []


def test_the_previous_release_has_a_list_and_no_list_is_empty() -> None:
    major, minor, *_ = version_key(__version__)
    assert minor == 0 or version_key(OLDEST_PEER) == (major, minor - 1)
    assert HERE / f"released-{OLDEST_PEER}.0.json.xz" in RELEASED
    assert all(len(read(path)["methods"]) > 300 and read(path)["commands"]["qm"] for path in RELEASED)


def drop_method(interfaces: Interfaces) -> None:
    del interfaces["methods"]["GET /nodes"]


def drop_parameter(interfaces: Interfaces) -> None:
    del interfaces["methods"]["GET /cluster/resources"]["parameters"]["type"]


def drop_value(interfaces: Interfaces) -> None:
    interfaces["methods"]["GET /cluster/resources"]["parameters"]["type"]["values"].remove("vm")


def require_parameter(interfaces: Interfaces) -> None:
    interfaces["methods"]["GET /cluster/resources"]["parameters"]["type"]["required"] = True


def add_required_parameter(interfaces: Interfaces) -> None:
    interfaces["methods"]["GET /cluster/resources"]["parameters"]["new"] = {"required": True, "values": None}


def drop_field(interfaces: Interfaces) -> None:
    del interfaces["methods"]["GET /cluster/status"]["result"]["data.[].online"]


def drop_command(interfaces: Interfaces) -> None:
    del interfaces["commands"]["qm"]["start"]


def change_arguments(interfaces: Interfaces) -> None:
    interfaces["commands"]["qm"]["migrate"].reverse()


def drop_alias(interfaces: Interfaces) -> None:
    tool = next(tool for tool, aliases in interfaces["aliases"].items() if aliases)
    interfaces["aliases"][tool].popitem()


@pytest.mark.parametrize(
    "change",
    [
        drop_method, drop_parameter, drop_value, require_parameter, add_required_parameter, drop_field,
        drop_command, change_arguments, drop_alias,
    ],
    ids=lambda change: change.__name__,
)  # fmt: skip
def test_each_kind_of_loss_is_named_once(change: Callable[[Interfaces], None]) -> None:
    released = read(RELEASED[0])
    changed = copy.deepcopy(released)
    change(changed)
    assert len(list(missing(released, changed))) == 1


def test_additions_are_not_reported_as_losses() -> None:
    now = current_interfaces()
    grown = copy.deepcopy(now)
    grown["methods"]["GET /new"] = {"parameters": {}, "result": {}}
    grown["methods"]["GET /cluster/status"]["result"]["data.[].new"] = "string"
    grown["methods"]["GET /cluster/status"]["parameters"]["new"] = {"required": False, "values": None}
    grown["commands"]["qm"]["new"] = ["vmid"]
    assert list(missing(now, grown)) == []


if __name__ == "__main__":
    listed = json.dumps(current_interfaces(), separators=(",", ":"), sort_keys=True).encode()
    (HERE / f"released-{sys.argv[1]}.json.xz").write_bytes(lzma.compress(listed, preset=9))
