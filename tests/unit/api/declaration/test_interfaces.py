"""Tests that each method and command of the last release still exists, unless the changelog names it.

``released-VERSION.json.xz`` lists that release's API methods with parameters and results, and its commands
with their arguments. At a release, ``python tests/unit/api/declaration/test_interfaces.py VERSION``
replaces it.
"""

from __future__ import annotations

import copy
import json
import lzma
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from kvorum import __version__
from kvorum.core.features import OLDEST_PEER, version_key

HERE = Path(__file__).parent
REPOSITORY = HERE.parents[3]
SOURCE = REPOSITORY / "src" / "kvorum"
RELEASED = HERE / f"released-{OLDEST_PEER}.0.json.xz"
VERBS = ("get", "put", "post", "delete")
DEPTH = 3
"""The number of levels of nested result fields that are listed."""

Interfaces = dict[str, Any]


def current_interfaces() -> Interfaces:
    """Returns the interfaces of this checkout, from its generated descriptions."""
    described = json.loads((SOURCE / "api/declaration/openapi.json").read_text())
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


@dataclass(frozen=True)
class Loss:
    """Something that a program may have used, and that has gone."""

    subject: str
    """The method, such as ``GET /nodes``, or the command."""
    problem: str
    name: str = ""
    """The parameter, value or field, if the method itself has stayed."""


def missing(old: Interfaces, new: Interfaces) -> Iterator[Loss]:
    """Yields each part of ``old`` that is missing in ``new``."""
    for name, method in old["methods"].items():
        if name in new["methods"]:
            yield from missing_in_method(name, method, new["methods"][name])
        else:
            yield Loss(name, "gone")
    for tool, subcommands in old["commands"].items():
        for name, arguments in subcommands.items():
            now = new["commands"].get(tool, {}).get(name)
            if now is None:
                yield Loss(f"{tool} {name}", "gone")
            elif now[: len(arguments)] != arguments:
                yield Loss(f"{tool} {name}", f"its arguments were {arguments} and are {now}")
    for tool, aliases in old["aliases"].items():
        available = new["aliases"].get(tool, {}).keys() | new["commands"].get(tool, {}).keys()
        yield from (Loss(f"{tool} {alias}", "alias gone") for alias in aliases if alias not in available)


def missing_in_method(method: str, old: dict[str, Any], new: dict[str, Any]) -> Iterator[Loss]:
    """Like ``missing``, for one method. A field that has gone stands for the fields inside it."""
    for name, before in old["parameters"].items():
        now = new["parameters"].get(name)
        if now is None:
            yield Loss(method, "parameter gone", name)
        elif before["values"] and now["values"]:
            gone = [value for value in before["values"] if value not in now["values"]]
            yield from (Loss(method, f"no longer a value of '{name}'", str(value)) for value in gone)
    for name, now in new["parameters"].items():
        if now["required"] and not old["parameters"].get(name, {}).get("required"):
            yield Loss(method, "parameter required now", name)
    lost = [name for name in old["result"] if name not in new["result"]]
    for name in lost:
        if not name.startswith(tuple(f"{outer}." for outer in lost)):
            yield Loss(method, f"the result lacks '{name}'", name.rpartition(".")[2])


def unnamed(old: Interfaces, new: Interfaces, changelog: str) -> list[Loss]:
    """Returns the losses that the changelog's section for the present version does not name in code spans.

    A method is named by its path, and a command with its program. A parameter, value or field that
    the API still has elsewhere counts only in an item that also names the method.
    """
    section = changelog.partition(f"\n## {__version__}\n")[2].partition("\n## ")[0]
    items = [re.findall(r"`([^`]+)`", item) for item in re.split(r"\n(?=- |\d+\. |\||\n)", section)]
    in_use = names_in(new)

    def is_named(loss: Loss, spans: list[str]) -> bool:
        has_subject = any(names_subject(span, loss.subject) for span in spans)
        if not loss.name:
            return has_subject
        has_name = any(loss.name in re.split(r"[\s:=]+", span.removeprefix("--")) for span in spans)
        return has_name and (has_subject or loss.name not in in_use)

    return [loss for loss in missing(old, new) if not any(is_named(loss, spans) for spans in items)]


def names_subject(span: str, subject: str) -> bool:
    """Returns whether a code span is this command or method. ``VMID`` in a path is the same as ``{vmid}``."""
    words, wanted = (re.sub(r"/(\{[^}]+\}|[A-Z]+\b)", "/*", text).split() for text in (span, subject))
    is_method = wanted[0].lower() in VERBS
    return words[: len(wanted)] == wanted or (is_method and words == wanted[1:])


def names_in(interfaces: Interfaces) -> set[str]:
    """Returns the names of all parameters, values and fields."""
    names: set[str] = set()
    for method in interfaces["methods"].values():
        names.update(name.rpartition(".")[2] for name in method["result"])
        for name, parameter in method["parameters"].items():
            names.update([name, *map(str, parameter["values"] or ())])
    return names


def released() -> Interfaces:
    """Returns the interfaces of the last release."""
    listed: Interfaces = json.loads(lzma.decompress(RELEASED.read_bytes()))
    return listed


def test_the_changelog_names_all_that_has_gone_since_the_last_release() -> None:
    changelog = (REPOSITORY / "CHANGELOG.md").read_text()
    assert re.findall(r"(?m)^## (.*)", changelog)[0] == __version__
    assert unnamed(released(), current_interfaces(), changelog) == []


def test_only_the_previous_release_has_a_list() -> None:
    major, minor, *_ = version_key(__version__)
    assert minor == 0 or version_key(OLDEST_PEER) == (major, minor - 1)
    assert list(HERE.glob("released-*")) == [RELEASED]
    assert len(released()["methods"]) > 300 and released()["commands"]["qm"]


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
    changed = released()
    change(changed)
    assert len(list(missing(released(), changed))) == 1


def drop_unique_field(interfaces: Interfaces) -> None:
    for method in interfaces["methods"].values():
        method["result"].pop("data.repoid", None)


def drop_method_with_variables(interfaces: Interfaces) -> None:
    del interfaces["methods"]["GET /nodes/{node}/qemu/{vmid}/pending"]


@pytest.mark.parametrize(
    ("change", "text", "is_enough"),
    [
        (drop_method, "`GET /nodes` has gone.", True),
        (drop_method, "`/nodes` has gone.", True),
        (drop_method, "Use `GET /nodes/NODE` or `POST /nodes`, not /nodes.", False),
        (drop_method, "Nothing.\n\n## 0.0.1\n\n`GET /nodes` has gone.", False),
        (drop_method_with_variables, "`/nodes/NODE/qemu/{vmid}/pending` has gone.", True),
        (drop_command, "- Replace `qm\n  start VMID`.", True),
        (drop_command, "Use `qm start-all` or `pct start`, and not `start`.", False),
        (drop_parameter, "- `GET /cluster/resources` no longer takes\n  `type`.", True),
        (drop_parameter, "- `type` has gone.\n- `GET /cluster/resources` is quicker.", False),
        (drop_parameter, "- `GET /cluster/resources` has another type of `ostype`.", False),
        (drop_value, "| `/cluster/resources` | `--type vm` |", True),
        (drop_value, "| `/cluster/resources` | `type` |", False),
        (drop_unique_field, "`repoid` has gone.", True),
        (drop_unique_field, "The repoid has gone.", False),
    ],
)
def test_only_a_precise_name_excuses_a_loss(
    change: Callable[[Interfaces], None], text: str, is_enough: bool
) -> None:
    changed = released()
    change(changed)
    changelog = f"# Changelog\n\n## {__version__}\n\n{text}\n"
    assert (unnamed(released(), changed, changelog) == []) == is_enough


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
    RELEASED.unlink(missing_ok=True)
    (HERE / f"released-{sys.argv[1]}.json.xz").write_bytes(lzma.compress(listed, preset=9))
