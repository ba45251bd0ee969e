"""Defines options that exist only on the command line, and translates them for the API method.

``OPTIONS`` has the format of ``commands.json``. If an option has the same name as a parameter of the API
method, the command line uses the option's definition.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping

from kvorum.cli.arguments import ParsedArguments
from kvorum.cli.client import Client
from kvorum.cli.failures import UsageFailure
from kvorum.cli.table import Entry, Table
from kvorum.core.paths import node_paths

_FLAGS = frozenset(("mail", "use_ssh"))
_KEEP = {
    "hourly": "Keep each guest's newest backup in each of this many hours that have backups.",
    "daily": "Keep each guest's newest backup in each of this many days that have backups.",
    "weekly": "Keep each guest's newest backup in each of this many weeks that have backups.",
    "monthly": "Keep each guest's newest backup in each of this many months that have backups.",
    "yearly": "Keep each guest's newest backup in each of this many years that have backups.",
    "last": "Keep this many of each guest's newest backups.",
}
_WITHOUT_EFFECT: Mapping[str, Mapping[str, str]] = {
    "pvecm add": {"use_ssh": "nodes join over the API"},
    "pvecm qdevice setup": {"network": "the node's routes lead to the server"},
    "pvesr run": {"mail": "the notifications of the cluster report failures"},
    "vzdump ": dict.fromkeys(
        ("notification-policy", "notification-target"), "the matchers of the cluster choose who is notified"
    ),
}
"""Options that are accepted and do nothing, with the reason."""
_DETACH = {"type": "boolean", "description": "Return at once, instead of following the update."}
_TIMELINE = {
    "go-back": {"description": "Go back to the entry with this id. A running guest is shut down first."},
    "clone": {"description": "Make a new guest from the entry with this id."},
    "delete": {"description": "Delete the entry with this id."},
    "pin": {"description": "Keep the backup with this id from being deleted."},
    "unpin": {"description": "Let the backup with this id be deleted again."},
    "place": {"description": "Act on a backup only on this node or storage."},
    "newid": {"type": "integer", "description": "The clone's id. Default: the next free one."},
    "storage": {"description": "The storage for the disks of a backup, or of a snapshot's clone."},
    "start": {
        "type": "boolean",
        "description": "Start it afterwards. Default: if it ran, or its node is lost.",
    },
    "keep": {"type": "boolean", "description": "Keep the present state for a day. Default: if possible."},
    "source-is-off": {"type": "boolean", "description": "Confirm that the guest's lost node is off."},
    "force": {"type": "boolean", "description": "Delete a replica even if it may be all that is left."},
    "yes": {"type": "boolean", "description": "Don't ask before going back or deleting."},
}
OPTIONS: Mapping[str, Mapping[str, Mapping[str, object]]] = {
    "qm timeline": _TIMELINE,
    "pct timeline": _TIMELINE,
    **{
        name: {
            option: {
                "description": f"Has no effect: {reason}.",
                **({"type": "boolean"} if option in _FLAGS else {}),
            }
            for option, reason in options.items()
        }
        for name, options in _WITHOUT_EFFECT.items()
    },
    "pvesm prune-backups": {
        "dry-run": {
            "type": "boolean",
            "description": "List which backups would be kept or removed, and remove none.",
        },
        "keep-all": {
            "type": "boolean",
            "description": "Keep all backups. Refused together with another keep option.",
        },
        **{
            f"keep-{period}": {"type": "integer", "description": description}
            for period, description in _KEEP.items()
        },
    },
    "pvecm upgrade start": {
        "yes": {"type": "boolean", "description": "Don't ask whether to carry out the plan."},
        "refresh": {"type": "boolean", "default": 1, "description": "Refresh the lists of packages first."},
        "package": {"description": "A package file of Kvorum, which all nodes get first."},
        "detach": _DETACH,
    },
    "pvecm upgrade continue": {"detach": _DETACH},
    "pvecm upgrade status": {
        "follow": {"type": "boolean", "description": "Print the log for as long as the update runs."}
    },
    "pveum user tfa list": {
        "userid": {
            "description": "The user, such as anna@pve. Without it, all users' second factors are listed."
        }
    },
    "qm guest exec": {
        "pass-stdin": {
            "type": "boolean",
            "description": "Read standard input to its end, and pass it to the program in the guest.",
        }
    },
    "qm terminal": {
        "iface": {
            "enum": ["serial0", "serial1", "serial2", "serial3"],
            "description": "The VM's serial port to connect to. Default: its first one.",
        },
        "escape": {
            "description": "The control character that ends the session, or 'none'. Default: ^O (Ctrl+O)."
        },
    },
}


def _prune(table: Table, entry: Entry, parsed: ParsedArguments) -> Entry:
    keep_options = [f"keep-{period}" for period in ("all", *_KEEP)]
    rules = [f"{name}={parsed.parameters.pop(name)}" for name in keep_options if name in parsed.parameters]
    if rules and "prune-backups" in parsed.parameters:
        raise UsageFailure("400 give either --prune-backups or the --keep options, not both", entry.name)
    if rules:
        parsed.parameters["prune-backups"] = ",".join(rules)
    if parsed.parameters.pop("dry-run", "0") == "0":
        return entry
    return entry._replace(method=table.method("GET", entry.method.path))


def _factors(table: Table, entry: Entry, parsed: ParsedArguments) -> Entry:
    return (
        entry if "userid" in parsed.parameters else entry._replace(method=table.method("GET", "/access/tfa"))
    )


def _execute(table: Table, entry: Entry, parsed: ParsedArguments) -> Entry:
    if parsed.parameters.pop("pass-stdin", "0") == "1":
        parsed.parameters["input-data"] = sys.stdin.read()
    return entry


def _terminal(table: Table, entry: Entry, parsed: ParsedArguments) -> Entry:
    if port := parsed.parameters.pop("iface", None):
        parsed.parameters["serial"] = port
    return entry


def _account(table: Table, entry: Entry, parsed: ParsedArguments) -> Entry:
    parsed.parameters.setdefault("name", "default")
    return entry


def _registration(table: Table, entry: Entry, parsed: ParsedArguments) -> Entry:
    from kvorum.cli.acme_account import complete_registration

    complete_registration(Client(node_paths().daemon_socket), parsed.parameters)
    return entry


_CONVERTERS: Mapping[str, Callable[[Table, Entry, ParsedArguments], Entry]] = {
    **{f"pvenode acme account {verb}": _account for verb in ("deactivate", "info", "update")},
    "pvenode acme account register": _registration,
    "pvesm prune-backups": _prune,
    "pveum user tfa list": _factors,
    "qm guest exec": _execute,
    "qm terminal": _terminal,
}


def converted(table: Table, entry: Entry, parsed: ParsedArguments) -> Entry:
    """Translate the command-line-only options in ``parsed`` to API parameters, in place.

    Returns the command to run. This is usually ``entry``, but an option can select another API method. For
    example, ``pvesm prune-backups --dry-run`` sends a GET, which only lists what would be removed.
    """
    name = f"{entry.program} {entry.name}"
    for option, reason in _WITHOUT_EFFECT.get(name, {}).items():
        if parsed.parameters.pop(option, "0") != "0":
            print(f"WARN: --{option} has no effect: {reason}", file=sys.stderr)
    convert = _CONVERTERS.get(name)
    return convert(table, entry, parsed) if convert else entry
