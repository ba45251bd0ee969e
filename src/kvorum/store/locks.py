"""Tracks when the cluster-wide locks expire. A lock is a directory under priv/lock.

A program takes a lock by creating the directory, and releases the lock by removing it. A lock expires if it
is not renewed for ``LOCK_SECONDS``, and anyone may then remove (*break*) it. Renewals reach all nodes in the
same order and are kept in memory only, so holding a lock causes no writes to disk.

Each node measures a lock's age on its own clock, from the moment when it learns of the lock or its renewal. A
node can miss renewals while it is stopped, read-only or disconnected from the other nodes. The node then
resets the age of all locks to zero, so that no lock is broken early.

Two nodes may try to break the same lock at once. The slower node could then delete the faster node's new
lock, because directories have no version numbers. The empty file ``_MARKER`` prevents this. Breaking a lock
rewrites the file, and fails if another node has rewritten the file first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.core.errors import Conflict
from kvorum.store.api import Change, Delete, Expect, Operation, Write
from kvorum.store.protocol.events import Changed, Published, Status, StatusChanged
from kvorum.store.replica_driver import ListenerEvent, ReplicaDriver

LOCK_SECONDS = 120.0
_PARENT = "priv/lock"
_KEY = "lock:"
_MARKER = f"{_PARENT}/.last-broken"


def is_lock(path: str) -> bool:
    """Returns whether a directory at ``path`` is a lock."""
    return path.rpartition("/")[0] == _PARENT


@dataclass(slots=True)
class _Lock:
    until: float
    """When the lock expires, by the event loop's clock."""
    holder: str = ""
    """The node that took or last renewed the lock; empty if unknown, for example after this node has
    restarted."""


class Locks:
    """Tracks when each cluster-wide lock expires, as far as this node knows."""

    def __init__(self, driver: ReplicaDriver) -> None:
        self._driver = driver
        self._loop = asyncio.get_running_loop()
        self._held = {
            f"{_PARENT}/{name}": self._new_lock()
            for name in driver.tree.names(_PARENT)
            if driver.tree.is_directory(f"{_PARENT}/{name}")
        }
        self._may_miss_changes = not driver.status.writable
        """Whether this node may miss changes to locks, because it is read-only or disconnected."""
        self.close = driver.listen(self._on_event)

    def expired(self, path: str) -> bool:
        """Returns whether the lock at ``path`` has expired."""
        lock = self._held.get(path)
        return lock is None or (not self._may_miss_changes and lock.until <= self._loop.time())

    def renew(self, path: str) -> None:
        """Renew the lock for 120 s. Raises ``Conflict`` if another node holds it."""
        lock = self._held.get(path)
        if lock is not None and lock.holder not in ("", self._driver.node) and not self.expired(path):
            raise Conflict(f"'{path}' is held by {lock.holder}, and only that node can renew it")
        self._driver.publish(_KEY + path, b"", LOCK_SECONDS)

    def removal(self, path: str) -> list[Operation]:
        """Returns the operations that remove the directory ``path``.

        If the directory is an expired lock, they also rewrite ``_MARKER`` (see the module's docstring).
        """
        if is_lock(path) and self.expired(path):
            return [Delete(path), Write(_MARKER, b"")]
        return [Delete(path)]

    def break_precondition(self) -> Expect:
        """Returns the precondition for breaking an expired lock: ``_MARKER`` must be unchanged.

        This protects a new lock that a faster node has taken meanwhile (see the module's docstring).
        """
        return Expect.as_read(_MARKER, self._driver.tree.read(_MARKER))

    def _new_lock(self, holder: str = "") -> _Lock:
        return _Lock(self._loop.time() + LOCK_SECONDS, holder)

    def _on_event(self, event: ListenerEvent) -> None:
        match event:
            case Changed(_, changes, _, node):
                self._on_changes([change for change in changes if is_lock(change.path)], node)
            case Published(node, key, _, ttl) if key.startswith(_KEY):
                path = key.removeprefix(_KEY)
                until = self._loop.time() + ttl
                # When a member joins, each node publishes its values again. These may include the old renewal
                # of a lock that the node has since released, so ignore a renewal that would expire earlier.
                if path in self._held and until >= self._held[path].until:
                    self._held[path] = _Lock(until, node)
            case StatusChanged(status):
                self._on_status(status)

    def _on_status(self, status: Status) -> None:
        """Reset the age of all locks when this node becomes writable again.

        While the node was read-only or disconnected, a lock may have been released and taken again. The
        lock's directory would look the same, so the node can't tell how old the lock is.
        """
        if not status.writable:
            self._may_miss_changes = self._may_miss_changes or not status.changing or not status.members
        elif self._may_miss_changes:
            self._may_miss_changes = False
            self._held = {path: self._new_lock(lock.holder) for path, lock in self._held.items()}

    def _on_changes(self, changes: Sequence[Change], node: str) -> None:
        """Update the table of locks after ``node`` has created, removed or renamed lock directories.

        The node that created a lock is its holder. After a rename, the holder is unknown.
        """
        holder = node if all(change.directory for change in changes) else ""
        for change in changes:
            if change.directory:
                self._held[change.path] = self._new_lock(holder)
            else:
                self._held.pop(change.path, None)
