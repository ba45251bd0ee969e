"""Records which lost nodes are known to run no guest, in the store's file ``ha/off/NODE``.

The HA manager writes the record when an administrator confirms that a node is off, when a fence agent has
switched it off, or when it has fenced a guest there. A node starts no guest without quorum, so the record
stays true until the node is a member again. Every node then deletes it, and the node itself does so before it
starts a guest.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from kvorum.core import lenient
from kvorum.store import Edit, Store, Write, edit_files

FOLDER = "ha/off"


class Off(msgspec.Struct, frozen=True, kw_only=True):
    """What is known about one lost node. Other versions of Kvorum read it, so fields may only be added."""

    whole: bool = False
    """Whether the node was switched off."""
    guests: frozenset[int] = frozenset()
    """The guests that HA has fenced there. The node's other guests may still be running."""


def path(node: str) -> str:
    """Returns the path of a node's record."""
    return f"{FOLDER}/{node}"


def read(store: Store, node: str) -> Off:
    """Returns a node's record. A missing or invalid one proves nothing."""
    file = store.read(path(node))
    return Off() if file is None else lenient.from_json(file.data, Off) or Off()


def writes(store: Store, node: str, *, whole: bool, guests: Collection[int]) -> list[Write]:
    """Returns the operation that adds these facts to a lost node's record, if they are new."""
    old = read(store, node)
    new = Off(whole=old.whole or whole, guests=old.guests.union(guests))
    if new == old or store.membership.is_online(node):
        return []
    return [Write(path(node), msgspec.json.encode(new, order="deterministic"))]


def may_run(store: Store, vmid: int) -> list[str]:
    """Returns the offline nodes on which a guest may be running. A removed node does not count."""
    membership = store.membership
    records = {node: read(store, node) for node in membership.nodes if not membership.is_online(node)}
    return sorted(node for node, off in records.items() if not (off.whole or vmid in off.guests))


async def forget(store: Store, nodes: Collection[str]) -> None:
    """Delete the records of nodes that are members again. Raises ``KvorumError``."""

    def change(edit: Edit) -> None:
        for node in nodes:
            edit.delete(path(node))

    await edit_files(store, change, who="root@pam")
