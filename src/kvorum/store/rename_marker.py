"""A marker for a node that is being renamed.

If a power failure interrupts the rename, the host name may differ from the node's name in corosync.conf. A
marker beside the database lists both names, and the store uses the one that is in corosync.conf.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

RENAMING = "renaming-node"


def naming_text(old: str, new: str) -> str:
    """Returns the marker's text."""
    return f"{old} {new}\n"


def listed_name(node: str, listed: Collection[str], marker: Path) -> str:
    """Returns the name under which corosync.conf lists this node; ``listed`` contains all names there.

    The result is ``node``, unless only the node's other name from the marker file is listed.
    """
    if node in listed:
        return node
    try:
        names = marker.read_text().split()
    except (OSError, UnicodeDecodeError):
        return node
    other = [name for name in names if name != node and name in listed]
    return other[0] if node in names and other else node
