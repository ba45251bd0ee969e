"""Defines options that exist only on the command line, and translates them for the API method.

``OPTIONS`` has the format of ``commands.json``. An option in it overrides the method's parameter of the same
name.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping

from kvorum.cli.arguments import ParsedArguments
from kvorum.cli.table import Entry, Table

_FLAGS = frozenset(("mail", "use_ssh"))
_KEEP = ("hourly", "daily", "weekly", "monthly", "yearly", "last")
_WITHOUT_EFFECT: Mapping[str, Mapping[str, str]] = {
    "pvecm add": {"use_ssh": "nodes join over the API"},
    "pvecm qdevice setup": {"network": "the node's routes lead to the server"},
    "pvesr run": {"mail": "the notifications of the cluster report failures"},
    "vzdump ": dict.fromkeys(
        ("notification-policy", "notification-target"), "the matchers of the cluster choose who is notified"
    ),
}
"""Options that are accepted and do nothing, with the reason."""
OPTIONS: Mapping[str, Mapping[str, Mapping[str, object]]] = {
    **{
        name: {
            option: {
                "description": f"Has no effect: {why}.",
                **({"type": "boolean"} if option in _FLAGS else {}),
            }
            for option, why in options.items()
        }
        for name, options in _WITHOUT_EFFECT.items()
    },
    "pvesm prune-backups": {
        "dry-run": {"type": "boolean", "description": "Only show what would be removed."},
        "keep-all": {"type": "boolean", "description": "Remove nothing."},
        **{f"keep-{each}": {"type": "integer", "description": "Keep this many backups."} for each in _KEEP},
    },
    "pveum user tfa list": {"userid": {"description": "Without a user, all users are listed."}},
    "qm guest exec": {
        "pass-stdin": {"type": "boolean", "description": "Pass the command's standard input to the program."}
    },
    "qm terminal": {
        "iface": {
            "enum": ["serial0", "serial1", "serial2", "serial3"],
            "description": "The serial port. By default, the first one is used.",
        },
        "escape": {"description": "The character that ends the terminal, as in ^O, or 'none'."},
    },
}


def _prune(table: Table, entry: Entry, given: ParsedArguments) -> Entry:
    kept = [f"keep-{each}" for each in ("all", *_KEEP)]
    rules = [f"{name}={given.parameters.pop(name)}" for name in kept if name in given.parameters]
    if rules:
        given.parameters["prune-backups"] = ",".join(rules)
    if given.parameters.pop("dry-run", "0") == "0":
        return entry
    return entry._replace(method=table.method("GET", entry.method.path))


def _factors(table: Table, entry: Entry, given: ParsedArguments) -> Entry:
    return (
        entry if "userid" in given.parameters else entry._replace(method=table.method("GET", "/access/tfa"))
    )


def _execute(table: Table, entry: Entry, given: ParsedArguments) -> Entry:
    if given.parameters.pop("pass-stdin", "0") == "1":
        given.parameters["input-data"] = sys.stdin.read()
    return entry


def _terminal(table: Table, entry: Entry, given: ParsedArguments) -> Entry:
    if port := given.parameters.pop("iface", None):
        given.parameters["serial"] = port
    return entry


_CONVERTERS: Mapping[str, Callable[[Table, Entry, ParsedArguments], Entry]] = {
    "pvesm prune-backups": _prune,
    "pveum user tfa list": _factors,
    "qm guest exec": _execute,
    "qm terminal": _terminal,
}


def converted(table: Table, entry: Entry, given: ParsedArguments) -> Entry:
    """Translate the command-line-only options in ``given`` to API parameters, in place.

    Returns the entry of the command to run. An option can change the entry's API method. For example, ``pvesm
    prune-backups --dry-run`` sends a GET, which only lists what would be removed.
    """
    name = f"{entry.program} {entry.name}"
    for option, why in _WITHOUT_EFFECT.get(name, {}).items():
        if given.parameters.pop(option, "0") != "0":
            print(f"WARN: --{option} has no effect: {why}", file=sys.stderr)
    convert = _CONVERTERS.get(name)
    return convert(table, entry, given) if convert else entry
