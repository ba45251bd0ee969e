"""Replaces a node's name in the cluster's files, without changing any other text. Does no I/O.

Task ids, bookmarks and scripts may still use a node's former name. So ``renamed-nodes.json`` records the
former names. A former name keeps working until another node takes it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass

from kvorum.core.plain_text import lines
from kvorum.replication import failover

FORMER = "renamed-nodes.json"
MAX_FORMER_NAMES = 100
"""The maximum number of former node names in ``renamed-nodes.json``. Beyond that, the oldest are dropped."""
_HOST = re.compile(r"[^\s,]+")
_BY_NODE = ("node_status", "node_request")
"""The JSON fields that hold an object with node names as its keys."""
_NODE_FIELDS = (
    "node",
    "source",
    "target",
    "master_node",
    "maintenance_node",
    "failed_nodes",
    "avoided_nodes",
)
"""The JSON fields whose values are node names."""


@dataclass(frozen=True, slots=True)
class FormerName:
    """The record of one renaming of a node."""

    old: str
    new: str
    time: int
    """When the node was renamed, in Unix seconds."""
    by: str


def read_former(text: str) -> tuple[FormerName, ...]:
    """Parses ``renamed-nodes.json`` into its entries, the oldest first. An invalid text counts as empty."""
    try:
        return tuple(FormerName(r["old"], r["new"], int(r["time"]), r["by"]) for r in json.loads(text))
    except (ValueError, KeyError, TypeError):
        return ()


def with_former(text: str, former: FormerName) -> str:
    """Returns the text of ``renamed-nodes.json`` with the entry ``former`` added.

    Existing entries are dropped if their old name is ``former.old`` or ``former.new``. For example, renaming
    a node back from b to a drops the entry for the rename from a to b.
    """
    rows = [row for row in read_former(text) if row.old not in (former.old, former.new)]
    return json.dumps([asdict(row) for row in [*rows, former][-MAX_FORMER_NAMES:]], indent=1) + "\n"


def present_name(text: str, name: str) -> str:
    """Returns the current name of the node that was once called ``name``.

    ``text`` is the content of ``renamed-nodes.json``, which lists the former names. If ``name`` is not listed
    there, it is returned unchanged.
    """
    new_names = {row.old: row.new for row in read_former(text)}
    for _ in new_names:
        name = new_names.get(name, name)
    return name


def renamed(path: str, text: str, old: str, new: str) -> str:
    """Returns a file's text with the node's new name."""
    if path.startswith(f"{failover.FOLDER}/"):
        return _json(text, old, new)
    return _RENAMERS[path](text, old, new) if path in _RENAMERS else text


def hosts(text: str, old: str, new: str) -> str:
    """Returns the text of /etc/hosts (hosts(5)) with the node's new name.

    The name is replaced both alone and in front of a domain. Comments stay unchanged.
    """

    def rename_host(match: re.Match[str]) -> str:
        name, dot, domain = match[0].partition(".")
        return f"{new}{dot}{domain}" if name == old else match[0]

    output = []
    for line in lines(text):
        entry, hash, comment = line.partition("#")
        address = re.match(r"\s*\S+", entry)
        start = address.end() if address else 0
        output.append(entry[:start] + re.sub(r"[^\s]+", rename_host, entry[start:]) + hash + comment)
    return "".join(output)


def _lists(text: str, old: str, new: str) -> str:
    """Rename the node in lines that list nodes, such as ``nodes a,b:2``."""

    def rename_line(line_text: str) -> str:
        match = re.fullmatch(r"(\s+nodes\s+)(.*?)(\s*)", line_text, re.DOTALL)
        if match is None:
            return line_text
        names = re.sub(r"[^,;\s:]+(?=:\d|[,;\s]|$)", lambda m: new if m[0] == old else m[0], match[2])
        return match[1] + names + match[3]

    return _map_lines(text, rename_line)


def _values(*keys: str) -> Callable[[str, str, str], str]:
    """Returns a function that renames the node in lines of the form ``KEY NODE``, for the given ``keys``."""

    def change(text: str, old: str, new: str) -> str:
        pattern = re.compile(rf"(\s+(?:{'|'.join(keys)})\s+){re.escape(old)}(\s*)", re.DOTALL)

        def rename_line(line_text: str) -> str:
            match = pattern.fullmatch(line_text)
            return f"{match[1]}{new}{match[2]}" if match else line_text

        return _map_lines(text, rename_line)

    return change


def _users(text: str, old: str, new: str) -> str:
    """Rename the node in the ACL entries for ``/nodes/NODE`` and the paths below it."""

    def rename_line(line_text: str) -> str:
        parts = line_text.split(":")
        if parts[0] != "acl" or len(parts) < 3:
            return line_text
        path = parts[2].strip()
        if path == f"/nodes/{old}" or path.startswith(f"/nodes/{old}/"):
            parts[2] = f"/nodes/{new}{path.removeprefix(f'/nodes/{old}')}"
        return ":".join(parts)

    return _map_lines(text, rename_line)


def _known_hosts(text: str, old: str, new: str) -> str:
    def rename_line(line_text: str) -> str:
        first, blank, rest = line_text.partition(" ")
        names = [
            new if host == old else f"[{new}]{host[len(old) + 2 :]}" if host.startswith(f"[{old}]") else host
            for host in first.split(",")
        ]
        return ",".join(names) + blank + rest

    return _map_lines(text, rename_line)


def _authorized_keys(text: str, old: str, new: str) -> str:
    return _map_lines(
        text, lambda line: re.sub(rf"(?<=\s)root@{re.escape(old)}(?=\s*$)", f"root@{new}", line)
    )


def _json(text: str, old: str, new: str) -> str:
    """Rename the node in a JSON file, such as HA's state, a failover record or the list of join tokens."""
    try:
        value = json.loads(text)
    except ValueError:
        return text
    changed = _rename_in_json(value, old, new)
    return text if changed == value else json.dumps(changed, indent=1) + "\n"


def _rename_in_json(value: object, old: str, new: str, field: str = "") -> object:
    """Rename the node in a JSON value, but only in fields that are known to hold node names.

    Replacing every occurrence could damage other data. For example, if the node is called ``online``, every
    status ``online`` would be replaced too.
    """
    if isinstance(value, dict) and field in _BY_NODE:
        return {new if key == old else key: item for key, item in value.items()}
    if isinstance(value, dict):
        return {key: _rename_in_json(item, old, new, key) for key, item in value.items()}
    if isinstance(value, list):
        return [_rename_in_json(item, old, new, field) for item in value]
    if isinstance(value, str) and field == "cmd":
        return re.sub(rf"^((?:migrate|relocate) \S+ ){re.escape(old)}$", rf"\g<1>{new}", value)
    return new if value == old and field in _NODE_FIELDS else value


def _map_lines(text: str, change: Callable[[str], str]) -> str:
    return "".join(change(line) for line in lines(text))


_RENAMERS: Mapping[str, Callable[[str, str, str], str]] = {
    "storage.cfg": _lists,
    "ha/rules.cfg": _lists,
    "ha/groups.cfg": _lists,
    "ha/fence.cfg": _values("node"),
    "ha/manager_status": _json,
    "replication.cfg": _values("target", "source"),
    "jobs.cfg": _values("node"),
    "user.cfg": _users,
    "priv/known_hosts": _known_hosts,
    "priv/authorized_keys": _authorized_keys,
    "priv/join-tokens.json": _json,
}
FILES = tuple(_RENAMERS)
"""The files that may refer to a node, apart from those in the node's own folder."""
