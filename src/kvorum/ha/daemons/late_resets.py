"""Keeps a record in the store for each node that is reset later than usual.

The HA manager waits correspondingly longer before it takes over the node's guests. The node arms such a
watchdog, or lengthens its lease, only after the store has acknowledged the record.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from kvorum.core import lenient
from kvorum.ha.daemons import records
from kvorum.ha.daemons.watchdog import MAX_TIMEOUT_S
from kvorum.ha.status.reports import LateReset
from kvorum.store import Delete, Expect, Operation, Store, Write

DETOUR = "Some heartbeats of HA arrive only through Corosync, and not on UDP port 5414."
INHERITED = "It may still have a longer lease from before the restart of pve-ha-lrm."
_PATIENT = "Its lease is longer for 'ha: timing=patient'."
"""Only a node with Kvorum 0.6 gives this reason."""
_UNREADABLE = LateReset(4.0 * MAX_TIMEOUT_S, "Its file ha-watchdog.json is damaged.")
"""Stands in for a record that can't be read. No watchdog that HA accepts is expected to take longer."""


def path(node: str) -> str:
    """Returns the path of a node's record."""
    return f"nodes/{node}/ha-watchdog.json"


def read(store: Store, nodes: Iterable[str]) -> dict[str, LateReset]:
    """Returns the records of those ``nodes`` that have one."""
    found = {}
    for node in nodes:
        if (file := store.read(path(node))) is not None:
            found[node] = lenient.from_json(file.data, LateReset) or _UNREADABLE
    return found


def unwanted(store: Store, nodes: Iterable[str]) -> dict[str, LateReset]:
    """Returns the records that have a cause to mend. The long leases of an upgrade end by themselves."""
    found = read(store, nodes)
    return {node: late for node, late in found.items() if late.reason not in (INHERITED, _PATIENT)}


class OwnRecord:
    """This node's record."""

    def __init__(self, store: Store, announced_s: float) -> None:
        """``announced_s`` is the reset time that the lease of the daemon's previous run allowed.

        That run announced a longer time only after the store had acknowledged it. So a restarted daemon can
        go on while the store has no quorum.
        """
        self._store = store
        stored = self.stored()
        self.acknowledged_s = min(announced_s, stored.watchdog_s) if stored is not None else 0.0
        """The longer reset time that every HA manager will wait for, or 0."""
        self.extension_s = 0.0
        """The extension of the lease that every HA manager will wait for."""

    def usable_extension_s(self) -> float:
        """Returns the acknowledged extension, as far as the store still has it. A rescue may take it back."""
        stored = self.stored() if self.extension_s else None
        return min(self.extension_s, stored.extension_s) if stored is not None else 0.0

    def needs_update(self, wanted: LateReset | None, *, may_shorten: bool) -> bool:
        """Returns whether ``update`` has to be called. ``None`` stands for the usual reset time.

        ``may_shorten`` must be false while a slower watchdog than ``wanted`` may still be armed.
        """
        stored, wanted_s = self.stored(), wanted.watchdog_s if wanted is not None else 0.0
        extension_s = wanted.extension_s if wanted is not None else 0.0
        if stored == wanted and (self.acknowledged_s, self.extension_s) == (wanted_s, extension_s):
            return False
        return stored is None or wanted_s >= stored.watchdog_s or may_shorten

    async def update(self, wanted: LateReset | None) -> None:
        """Write or delete the record. Raises ``KvorumError``."""
        store, wanted_s = self._store, wanted.watchdog_s if wanted is not None else 0.0
        self.acknowledged_s = min(self.acknowledged_s, wanted_s)
        extension_s = wanted.extension_s if wanted is not None else 0.0
        self.extension_s = min(self.extension_s, extension_s)
        operations: list[Operation] = []
        if wanted is not None:
            operations.append(Write(path(store.node), msgspec.json.encode(wanted)))
        elif self.stored() is not None:
            operations.append(Delete(path(store.node)))
        # A manager that is already fencing this node may have read the old record. And a deletion that
        # arrives late must not remove a newer record.
        own = Expect.as_read(path(store.node), store.read(path(store.node)))
        await store.transact(operations, [Expect(records.path(store.node), None), own], who="root@pam")
        self.acknowledged_s, self.extension_s = wanted_s, extension_s

    def stored(self) -> LateReset | None:
        """Returns the record as this node's store shows it."""
        return read(self._store, [self._store.node]).get(self._store.node)
