"""Lock directories under priv/lock. Creating one takes the lock, removing it releases the lock.

A lock that was not renewed for ``LOCK_SECONDS`` has expired, and anyone may break it. Renewals are published
in memory only, in the group's total order, so a held lock causes no writes to disk. Each node measures a
lock's age on its own clock, starting when it learns of the lock or its renewal. After a restart, or after
it was read-only or out of the group, the node starts counting from zero again.
So no node breaks a lock early.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.core.errors import Conflict
from kvorum.store.api import Change
from kvorum.store.protocol import Changed, Published, Status, StatusChanged
from kvorum.store.replica_driver import Heard, ReplicaDriver

LOCK_SECONDS = 120.0
_PARENT = "priv/lock"
_KEY = "lock:"


def is_lock(path: str) -> bool:
    """Returns whether a directory at ``path`` is a lock."""
    return path.rpartition("/")[0] == _PARENT


@dataclass(slots=True)
class _Held:
    until: float
    """The loop's time at which the lock expires."""
    holder: str = ""
    """The node that took or last renewed the lock; empty if unknown, for example after this node has
    restarted."""


class Locks:
    """The remaining time of each lock, as far as this node knows."""

    def __init__(self, driver: ReplicaDriver) -> None:
        self._driver = driver
        self._loop = asyncio.get_running_loop()
        self._held = {
            f"{_PARENT}/{name}": self._new_hold()
            for name in driver.tree.names(_PARENT)
            if driver.tree.is_directory(f"{_PARENT}/{name}")
        }
        self._away = not driver.status.writable
        """True while this node is read-only or out of the group. It can then miss changes of locks."""
        self.close = driver.listen(self._heard)

    def expired(self, path: str) -> bool:
        """Returns whether the lock at ``path`` has expired."""
        held = self._held.get(path)
        return held is None or (not self._away and held.until <= self._loop.time())

    def renew(self, path: str) -> None:
        """Renew the lock for 120 s. Raises ``Conflict`` if another node holds it."""
        held = self._held.get(path)
        if held is not None and held.holder not in ("", self._driver.node) and not self.expired(path):
            raise Conflict(f"'{path}' is held by {held.holder}, and only that node can renew it")
        self._driver.publish(_KEY + path, b"", LOCK_SECONDS)

    def _new_hold(self, holder: str = "") -> _Held:
        return _Held(self._loop.time() + LOCK_SECONDS, holder)

    def _heard(self, heard: Heard) -> None:
        match heard:
            case Changed(_, changes, _, node):
                self._changed([change for change in changes if is_lock(change.path)], node)
            case Published(node, key, _, ttl) if key.startswith(_KEY):
                path = key.removeprefix(_KEY)
                until = self._loop.time() + ttl
                # Nodes repeat their values for a new member, even the renewal of a lock that they released.
                if path in self._held and until >= self._held[path].until:
                    self._held[path] = _Held(until, node)
            case StatusChanged(status):
                self._status_changed(status)

    def _status_changed(self, status: Status) -> None:
        """Restart the time of all locks when this node is back.

        A lock that was released and taken again in the meantime looks unchanged.
        """
        if not status.writable:
            self._away = self._away or not status.changing or not status.members
        elif self._away:
            self._away = False
            self._held = {path: self._new_hold(held.holder) for path, held in self._held.items()}

    def _changed(self, changes: Sequence[Change], node: str) -> None:
        """Apply changes of lock directories.

        The node that created a lock is its holder. After a rename, the holder is unknown.
        """
        holder = node if all(change.directory for change in changes) else ""
        for change in changes:
            if change.directory:
                self._held[change.path] = self._new_hold(holder)
            else:
                self._held.pop(change.path, None)
