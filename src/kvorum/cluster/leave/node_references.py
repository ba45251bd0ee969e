"""Removes all references to one node from the cluster's files, and leaves the rest unchanged. Does no I/O.

For example, when n3 is removed, an entry for the nodes ``n1,n3`` keeps ``n1``. An entry for n3 alone is
removed or disabled, because an entry without any node would apply to all nodes.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from kvorum.core import plain_text
from kvorum.core.plain_text import indented, key_and_value, stripped

Notes: TypeAlias = list[str]
_HEADER = re.compile(r"(?P<type>[a-z][a-z0-9-]*):\s*(?P<id>\S+)\s*")


@dataclass(frozen=True, slots=True)
class Names:
    """The name and the addresses by which files refer to a node."""

    node: str
    addresses: Collection[str]


def cleaned(path: str, text: str, names: Names) -> tuple[str, Notes]:
    """Remove all references to ``names.node`` from ``text``. Returns the new text and notes for admins."""
    cleaner = _CLEANERS.get(path)
    return cleaner(text, names) if cleaner else (text, [])


def _storages(text: str, names: Names) -> tuple[str, Notes]:
    return _sections(
        text,
        names.node,
        lambda id: (
            f"storage '{id}' existed only on node '{names.node}'; its definition was "
            "removed, its data was not"
        ),
    )


def _rules(text: str, names: Names) -> tuple[str, Notes]:
    return _sections(
        text, names.node, lambda id: f"HA rule '{id}' was only for node '{names.node}' and was removed"
    )


def _sections(text: str, node: str, removal_note: Callable[[str], str]) -> tuple[str, Notes]:
    """Remove a node from the option ``nodes`` in each section of a configuration file.

    If the option lists only this node, the whole section is removed. Returns the new text and messages for
    admins.
    """
    output, notes = [], Notes()
    for id, lines in _split(text):
        index = next((n for n, line in enumerate(lines) if line.split()[:1] == ["nodes"]), None)
        if id and index is not None:
            _, value = key_and_value(lines[index])
            entries = [entry for entry in re.split(r"[,;\s]+", value) if entry]
            remaining = [entry for entry in entries if entry.partition(":")[0] != node]
            if entries and not remaining:
                notes.append(removal_note(id))
                continue
            if remaining != entries:
                before, _, after = lines[index].rpartition(value)
                lines[index] = before + ",".join(remaining) + after
        output += lines
    return _joined(output, text), notes


def _replication(text: str, names: Names) -> tuple[str, Notes]:
    """Remove the replication jobs to and from the node."""
    output, notes = [], Notes()
    for id, lines in _split(text):
        if id and any(line.split()[:2] in (["target", names.node], ["source", names.node]) for line in lines):
            notes.append(f"replication job '{id}' was to or from node '{names.node}' and was removed")
            continue
        output += lines
    return _joined(output, text), notes


def _fencing(text: str, names: Names) -> tuple[str, Notes]:
    """Remove the fence devices that switch the node off."""
    output, notes = [], Notes()
    for id, lines in _split(text):
        if id and any(line.split()[:2] == ["node", names.node] for line in lines):
            notes.append(f"fence device '{id}' was for node '{names.node}' and was removed")
            continue
        output += lines
    return _joined(output, text), notes


def _jobs(text: str, names: Names) -> tuple[str, Notes]:
    """Disable each job that runs only on ``names.node``, and remove the job's ``node`` option.

    Without that option, an enabled job would run on every node.
    """
    output, notes = [], Notes()
    for id, lines in _split(text):
        if id and any(line.split()[:2] == ["node", names.node] for line in lines):
            notes.append(f"job '{id}' ran only on node '{names.node}' and was disabled")
            lines = [line for line in lines if line.split()[:1] not in (["node"], ["enabled"])]
            lines.insert(1, "\tenabled 0\n")
        output += lines
    return _joined(output, text), notes


def _users(text: str, names: Names) -> tuple[str, Notes]:
    """Remove the node's ACL entries, so that a later node of the same name does not inherit them."""
    removed_count, output = 0, []
    for line in plain_text.lines(text):
        parts = line.split(":")
        path = parts[2].strip() if parts[0] == "acl" and len(parts) > 2 else ""
        if f"{path}/".startswith(f"/nodes/{names.node}/"):
            removed_count += 1
        else:
            output.append(line)
    notes = [f"{removed_count} permissions on /nodes/{names.node} were removed"] if removed_count else []
    return "".join(output), notes


def _known_hosts(text: str, names: Names) -> tuple[str, Notes]:
    identifiers = {names.node, *names.addresses}

    def names_node(line: str) -> bool:
        hosts = line.split()[:1]
        return bool(hosts) and any(
            host.removeprefix("[").partition("]")[0] in identifiers for host in hosts[0].split(",")
        )

    return "".join(line for line in plain_text.lines(text) if not names_node(line)), []


def _authorized_keys(text: str, names: Names) -> tuple[str, Notes]:
    lines = plain_text.lines(text)
    return "".join(line for line in lines if line.split()[-1:] != [f"root@{names.node}"]), []


def _manager_status(text: str, names: Names) -> tuple[str, Notes]:
    try:
        status = json.loads(text)
    except ValueError:
        return text, []
    changed = False
    if isinstance(status, dict):
        for value in status.values():
            if isinstance(value, dict) and value.pop(names.node, None) is not None:
                changed = True
    return (json.dumps(status) if changed else text), []


def _joined(output: list[str], text: str) -> str:
    """Join the lines in ``output``. The result ends with a newline only if the original ``text`` does."""
    new = "".join(output)
    return new if text.endswith("\n") else new.removesuffix("\n")


def _split(text: str) -> list[tuple[str, list[str]]]:
    """Returns an (id, lines) pair for each section. The lines above the first section get an empty id."""
    blocks: list[tuple[str, list[str]]] = [("", [])]
    for line in plain_text.lines(text):
        match = None if indented(line) else _HEADER.fullmatch(stripped(line))
        if match:
            blocks.append((match["id"], []))
        blocks[-1][1].append(line if line.endswith("\n") else line + "\n")
    return blocks


_CLEANERS: Mapping[str, Callable[[str, Names], tuple[str, Notes]]] = {
    "storage.cfg": _storages,
    "replication.cfg": _replication,
    "jobs.cfg": _jobs,
    "user.cfg": _users,
    "ha/rules.cfg": _rules,
    "ha/groups.cfg": _rules,
    "ha/fence.cfg": _fencing,
    "ha/manager_status": _manager_status,
    "priv/known_hosts": _known_hosts,
    "priv/authorized_keys": _authorized_keys,
}

FILES = tuple(_CLEANERS)
"""The files that may refer to a node, apart from those in the node's own folder."""
