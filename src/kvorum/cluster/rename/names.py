"""Records the former names of nodes, and replaces a node's name in /etc/hosts. Does no I/O.

Task ids, bookmarks and scripts may still use a node's former name. So ``renamed-nodes.json`` records the
former names. A former name keeps working until another node takes it.
"""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass

from kvorum.core.plain_text import lines

FORMER = "renamed-nodes.json"
MAX_FORMER_NAMES = 100
"""The maximum number of former node names in ``renamed-nodes.json``. Beyond that, the oldest are dropped."""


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
