"""Lists the removed nodes (``removed-nodes.json``), so that the cluster recognizes one that comes back.

A node is identified by its certificate's fingerprint, because a later node may have the same name.

Does no I/O.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from kvorum.store import File

FILE = "removed-nodes.json"
MAX_ENTRIES = 100
"""The maximum number of nodes in the list. Beyond that, the oldest entries are dropped."""


@dataclass(frozen=True, slots=True)
class Removed:
    """A node that left or was removed."""

    node: str
    fingerprint: str
    """SHA-256 of the node's ``pve-ssl.pem``."""
    time: int
    """When the node was removed, in Unix seconds."""
    by: str


def read(text: str) -> tuple[Removed, ...]:
    """Parses ``removed-nodes.json`` into its entries, the oldest first. An invalid text counts as empty."""
    try:
        rows = json.loads(text)
        return tuple(Removed(r["node"], r["fingerprint"], int(r["time"]), r["by"]) for r in rows)
    except (ValueError, KeyError, TypeError):
        return ()


def added(text: str, removed: Removed) -> str:
    """Returns the text of ``removed-nodes.json`` with an entry for ``removed`` appended."""
    rows = [*read(text), removed][-MAX_ENTRIES:]
    return json.dumps([asdict(row) for row in rows], indent=1) + "\n"


def find(text: str, fingerprint: str) -> Removed | None:
    """Returns the removed node with this certificate, or ``None``."""
    return next((row for row in reversed(read(text)) if row.fingerprint == fingerprint.upper()), None)


def names(file: File | None) -> frozenset[str]:
    """Returns the names of the removed nodes. ``file`` is ``removed-nodes.json``, if it exists."""
    return frozenset(row.node for row in read(file.text)) if file is not None else frozenset()
