"""Keeps a *waiver* in the store for each node that runs HA guests without an armed watchdog.

The HA manager starts the guests of such a node elsewhere only when the node is known to be off. The module
``ha.fencing.departure`` says when a node writes and deletes its waiver.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence

import msgspec

from kvorum.core import lenient
from kvorum.ha.daemons import records
from kvorum.ha.status.reports import Waiver
from kvorum.store import Delete, Expect, Store, Write


def path(node: str) -> str:
    """Returns the path of a node's waiver."""
    return f"nodes/{node}/ha-waiver.json"


def read(store: Store, nodes: Iterable[str]) -> dict[str, Waiver]:
    """Returns the waivers of those ``nodes`` that have one. A damaged waiver counts too."""
    found = {}
    for node in nodes:
        if (file := store.read(path(node))) is not None:
            found[node] = lenient.from_json(file.data, Waiver) or Waiver(0.0)
    return found


class OwnWaiver:
    """This node's waiver. The caller sends one transaction at a time."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.acknowledged = False
        """Whether every HA manager will see the waiver before it can take over this node's guests."""

    @property
    def stored(self) -> bool:
        """Whether this node's copy of the store shows the waiver."""
        return self._store.read(path(self._store.node)) is not None

    async def write(self, leavers: Sequence[str]) -> None:
        """Write the waiver, because ``leavers`` are leaving. Raises ``KvorumError``."""
        store = self._store
        if not leavers and (earlier := read(store, [store.node]).get(store.node)) is not None:
            leavers = earlier.leavers
        waiver = msgspec.json.encode(Waiver(time.time(), tuple(leavers)))
        # A manager that is already fencing this node may not have seen the waiver.
        not_lost = Expect(records.path(store.node), None)
        await store.transact([Write(path(store.node), waiver)], [not_lost], who="root@pam")
        self.acknowledged = True

    async def delete(self) -> None:
        """Delete the waiver. Raises ``KvorumError``."""
        store, self.acknowledged = self._store, False
        if (file := store.read(path(store.node))) is not None:
            expected = [Expect.of(file), Expect(records.path(store.node), None)]
            await store.transact([Delete(file.path)], expected, who="root@pam")
