"""Implements ``pvesh``, which calls any API method by its path: ``get|set|create|delete|ls|usage <path>``."""

from __future__ import annotations

from pathlib import Path

from kvorum.cli.arguments import PASSWORDS, PROMPT, Presentation, parse_options
from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CallRefused, CommandFailure, UsageFailure
from kvorum.cli.table import Entry, MethodEntry, Parameter, Table
from kvorum.cli.usage import command_help, synopsis

OPENAPI = Path(__file__).parents[1] / "api" / "declaration" / "openapi.json"

VERBS = {"get": "GET", "set": "PUT", "create": "POST", "delete": "DELETE"}
USAGE = """USAGE: pvesh <COMMAND> [ARGS] [OPTIONS]

       pvesh get <api_path> [OPTIONS] [FORMAT_OPTIONS]
       pvesh set <api_path> [OPTIONS] [FORMAT_OPTIONS]
       pvesh create <api_path> [OPTIONS] [FORMAT_OPTIONS]
       pvesh delete <api_path> [OPTIONS] [FORMAT_OPTIONS]
       pvesh ls <api_path>
       pvesh usage <api_path> [--command <get | set | create | delete>] [--returns] [--verbose]

       FORMAT_OPTIONS: --output-format <text | json | json-pretty | yaml> --noborder --noheader --quiet
"""
ABOUT = {
    "get": "Show what is at a path.",
    "set": "Change settings at a path.",
    "create": "Create something below a path, or start an operation.",
    "delete": "Remove what is at a path.",
    "ls": "List the paths below a path, with the commands that they support.",
    "usage": "Show the parameters of the commands for a path.",
}
"""The description of each command for the man page."""


class NoSuchHandler(CommandFailure):
    """The path has no method for this verb."""

    exit_status = 1


def segments(path: str) -> list[str]:
    """Returns the parts of a path. Repeated slashes count as one."""
    return [part for part in path.split("/") if part]


def resolve(table: Table, verb: str, path: str) -> tuple[MethodEntry, dict[str, str]] | None:
    """Find the API method for an HTTP verb and a path.

    Returns (method, placeholder values), or ``None`` if no method matches. A literal path segment wins over a
    placeholder. For example, "current" in ``/cluster/ha/status/current`` is not taken as a resource's name.
    """
    path_parts, best = segments(path), None
    for method_verb, template in table.templates():
        parts = segments(template)
        if method_verb == verb and (bound := _bind(parts, path_parts)) is not None:
            rank = [part.startswith("{") for part in parts]
            if best is None or rank < best[0]:
                best = (rank, template, bound)
    return (table.method(verb, best[1]), best[2]) if best else None


def _bind(template: list[str], parts: list[str]) -> dict[str, str] | None:
    """Match an API path against a template such as ``/nodes/{node}``. Both are given as lists of segments.

    Returns the value of each placeholder, or ``None`` if the path does not match. Volume ids and networks
    contain slashes, so a final ``{volume}`` or ``{cidr}`` takes the rest of the path.
    """
    if template[-1:] in (["{volume}"], ["{cidr}"]) and len(parts) > len(template):
        parts = [*parts[: len(template) - 1], "/".join(parts[len(template) - 1 :])]
    if len(template) != len(parts):
        return None
    bound = {}
    for pattern, part in zip(template, parts, strict=True):
        if pattern.startswith("{"):
            bound[pattern[1:-1]] = part
        elif pattern != part:
            return None
    return bound


def call(
    table: Table, client: Client, command: str, words: list[str], node: str
) -> tuple[MethodEntry, object, Presentation]:
    """Run ``pvesh get``, ``set``, ``create`` or ``delete``.

    Returns the API method, its answer and the output settings. Raises ``NoSuchHandler`` if the path has no
    method for the command, and ``UsageFailure`` for invalid arguments. Errors of ``Client.call`` propagate.
    """
    if not words or words[0].startswith("-"):
        raise UsageFailure("400 not enough arguments", command)
    match = resolve(table, VERBS[command], words[0])
    if match is None:
        raise NoSuchHandler(f"No '{command}' handler defined for '{words[0]}'")
    method, bound = match
    parsed = parse_options(
        method, [word for word in words[1:] if word not in ("--noproxy", "-noproxy")], command
    )
    if parsed.positionals:
        raise UsageFailure("400 too many arguments", command)
    for name in (name for name in PASSWORDS if parsed.parameters.get(name) == PROMPT):
        from kvorum.cli.ask import typed_password

        parsed.parameters[name] = typed_password(name)
    if "kvorum-pos" in method.parameters and "pos" in parsed.parameters:
        # The API ignores a new firewall rule's 'pos', because Ansible expects that. A user does not.
        parsed.parameters.setdefault("kvorum-pos", parsed.parameters["pos"])
    if bound.get("node") == "localhost":
        bound["node"] = node
    path = "".join(f"/{quote(bound.get(p[1:-1], p))}" for p in segments(method.path))
    answer = client.call(method.verb, path, parsed.parameters)
    return method, answer, parsed.presentation._replace(columns=method.columns)


def listing(table: Table, client: Client, path: str) -> str:
    """Returns the output of ``pvesh ls``, which lists the children of a path.

    Each line shows a child's flags and name. ``D`` means that the child has children itself. ``r``, ``w``,
    ``c`` and ``d`` stand for GET, PUT, POST and DELETE.

    Raises ``NoSuchHandler`` if the path does not exist.
    """
    path_parts = segments(path)
    children: dict[str, set[str]] = {}
    with_children: set[str] = set()
    for verb, template in table.templates():
        parts = segments(template)
        if len(parts) > len(path_parts) and _bind(parts[: len(path_parts)], path_parts) is not None:
            child = parts[len(path_parts)]
            if len(parts) == len(path_parts) + 1:
                children.setdefault(child, set()).add(verb)
            else:
                children.setdefault(child, set())
                with_children.add(child)
    if not children and resolve(table, "GET", path) is None:
        raise NoSuchHandler(f"No 'ls' handler defined for '{path}'")
    rows: dict[str, str] = {}
    for child, verbs in children.items():
        flags = ("D" if child in with_children else "-") + "".join(
            letter if verb in verbs else "-"
            for verb, letter in (("GET", "r"), ("PUT", "w"), ("POST", "c"), ("DELETE", "d"))
        )
        for name in _instances(client, path, child[1:-1]) if child.startswith("{") else [child]:
            rows.setdefault(name, flags)
    return "".join(f"{flags}  {name}\n" for name, flags in sorted(rows.items()))


_LISTED_AS = {"volume": "volid"}
"""Placeholders that have a different name in the API's listings.

For example, ``pvesh ls`` finds the values of ``{volume}`` in the field ``volid``.
"""


def _instances(client: Client, path: str, key: str) -> list[str]:
    """Ask the API for the items under ``path``, and return their ids.

    ``key`` is the name of the placeholder that follows ``path``, such as ``vmid``.
    """
    try:
        rows = client.call("GET", "".join(f"/{quote(part)}" for part in segments(path)))
    except CallRefused as refusal:
        if refusal.code in (400, 501):
            return []
        raise
    if not isinstance(rows, list):
        return []
    keys = (key, "name", _LISTED_AS.get(key, key))
    names = (next((row[k] for k in keys if k in row), "") for row in rows if isinstance(row, dict))
    return [str(name) for name in names if name != ""]


def usage(table: Table, words: list[str]) -> str:
    """Returns the output of ``pvesh usage``, which has one line for each method of a path.

    ``--verbose`` adds the descriptions of the parameters. ``--command`` selects one method, and implies
    ``--verbose``. ``--returns`` adds the JSON schema of the answer. Raises ``UsageFailure`` for invalid
    arguments, and ``NoSuchHandler`` if no method matches.
    """
    parsed = parse_options(_USAGE, words, "usage")
    if len(parsed.positionals) != 1:
        raise UsageFailure(f"400 {'not enough' if not parsed.positionals else 'too many'} arguments", "usage")
    path, only_command = parsed.positionals[0], parsed.parameters.get("command")
    commands = [str(only_command)] if only_command else list(VERBS)
    if unknown := [command for command in commands if command not in VERBS]:
        raise UsageFailure(f"400 command: '{unknown[0]}' is not one of {', '.join(VERBS)}", "usage")
    texts = []
    for command in commands:
        if match := resolve(table, VERBS[command], path):
            method = match[0]
            parameters = {n: p for n, p in method.parameters.items() if f"{{{n}}}" not in method.path}
            entry = Entry("pvesh", f"{command} {path}", method._replace(parameters=parameters))
            verbose = parsed.presentation.verbose or only_command is not None
            text = command_help(entry) if verbose else f"USAGE: {synopsis(entry)}\n"
            if parsed.parameters.get("returns") == "1":
                text += f"\nReturns: {_response_schema(method)}\n"
            texts.append(text)
    if not texts:
        raise NoSuchHandler(f"No '{commands[0]}' handler defined for '{path}'")
    return "\n".join(texts)


_USAGE = MethodEntry(
    "GET", "/", parameters={"command": Parameter("command"), "returns": Parameter("returns", "boolean")}
)


def _response_schema(method: MethodEntry) -> str:
    """Returns a method's response schema, as the OpenAPI document defines it."""
    import json

    document = json.loads(OPENAPI.read_bytes())
    answer = document["paths"][method.path][method.verb.lower()]["responses"]["200"]
    schema = answer["content"]["application/json"]["schema"]["properties"]["data"]
    return json.dumps(schema, indent=3, sort_keys=True, ensure_ascii=False)
