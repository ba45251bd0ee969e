"""Names the marks that tell a lost node which of its guests HA has taken over: ``nodes/NODE/ha-taken/VMID``.

The node may have only paused these guests. It can't tell from the configurations alone, because one may leave
and come back. The manager writes a mark in the takeover's transaction. The node's pvedaemon deletes it when
nothing of the paused guest remains.
"""

from __future__ import annotations

from kvorum.store import Store, Write


def folder(node: str) -> str:
    """Returns the folder with a node's marks."""
    return f"nodes/{node}/ha-taken"


def path(node: str, vmid: int | str) -> str:
    """Returns the path of a guest's mark."""
    return f"{folder(node)}/{vmid}"


def mark(node: str, vmid: int, target: str) -> Write:
    """Returns the operation that marks a guest which ``target`` takes over from ``node``."""
    return Write.of(path(node, vmid), f"{target}\n")


def marked(store: Store) -> list[int]:
    """Returns the guests that have a mark on this node."""
    return [int(name) for name in store.names(folder(store.node)) if name.isdecimal()]
