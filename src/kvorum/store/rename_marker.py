"""Lets the store find this node in corosync.conf after an interrupted rename of the node.

If a power failure interrupts the rename, the host name may differ from the node's name in corosync.conf. So
the rename writes the old and the new name to a marker file beside the database. The store uses whichever of
the two names is in corosync.conf.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

RENAMING = "renaming-node"


def marker_text(old: str, new: str) -> str:
    """Returns the content of the marker file for a rename from ``old`` to ``new``."""
    return f"{old} {new}\n"


def listed_name(node: str, listed: Collection[str], marker: Path) -> str:
    """Returns the name under which corosync.conf lists this node.

    ``node`` is the host name, and ``listed`` contains all node names in corosync.conf. The result is normally
    ``node``. It can differ during a rename, when the marker file holds the old and the new name. For example,
    if the host is already called ``new`` but corosync.conf lists only ``old``, the result is ``old``.
    """
    if node in listed:
        return node
    try:
        names = marker.read_text().split()
    except (OSError, UnicodeDecodeError):
        return node
    other_names = [name for name in names if name != node and name in listed]
    return other_names[0] if node in names and other_names else node
