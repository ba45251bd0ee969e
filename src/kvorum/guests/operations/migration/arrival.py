"""Finds out whether a migrating guest has arrived on this node, by asking the store and the guest's QEMU.

The source commits a migration with one transaction, which moves the guest's configuration to this node and
removes the lock ``migrate``. So if the configuration arrives here and is still locked, the source has not
committed. Instead, an administrator or high availability has moved the configuration. In that case, the
source may still run the guest, and the memory on this node may be incomplete.

HA and a take-over also remove or replace that lock. The store's history tells them from the source, because
it has the node that made each change.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from enum import Enum, auto

from kvorum.core import plain_text
from kvorum.core.errors import DeadlineExceeded
from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.stale_locks import was_fenced
from kvorum.guests.model.registry import lock_of, path_on
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.store import Change, Store

ARRIVE_S = 10.0
"""How long QEMU may take to load the remaining memory after the source has sent everything."""
POLL_S = 0.05
LOCK = "migrate"
FAILOVER_LOCK = "rollback"


class Ending(Enum):
    """How a migration to this node has ended, judging by the guest's configuration in the store."""

    COMMITTED = auto()
    """The source has completed the migration.

    In a single transaction, it has moved the guest's configuration here and removed the lock ``migrate``.
    Nobody else does both in one transaction.
    """
    UNLOCKED = auto()
    """The guest's configuration is on this node and no longer has the lock ``migrate``.

    Either the source has completed the migration, or somebody else has moved the configuration and then
    removed the lock.
    """
    MOVED = auto()
    """The guest's configuration has arrived on this node, but still has the lock ``migrate``.

    The source would have removed the lock, so somebody else must have moved the configuration.
    """
    TAKEN = auto()
    """HA or an administrator has taken the guest over from the source, which counts as lost.

    The source may have run the guest after it sent the memory, so what has arrived here is worthless.
    """
    CANCELLED = auto()
    """The source has cancelled the migration.

    It has kept the guest's configuration and removed the lock ``migrate``. The source also does this when its
    daemon restarts during a migration.
    """
    GONE = auto()
    """The migrating guest's configuration was removed, or somebody has moved it to a third node."""


def ending_of(store: Store, vmid: int) -> Ending | None:
    """Returns how the migration has ended, or ``None`` if the guest's configuration is not on this node.

    The ending is ``MOVED`` if the configuration still has the lock ``migrate``, and ``UNLOCKED`` otherwise.
    """
    file = store.read(path_on(store, store.node, vmid))
    if file is None:
        return None
    return Ending.MOVED if lock_of(file.text) == LOCK else Ending.UNLOCKED


async def wait_for_ending(store: Store, vmid: int, source: str, *, locked: bool) -> Ending:
    """Wait until the store shows how the migration has ended, and return that ending.

    The source locks the guest's configuration when a migration begins, and unlocks it to cancel. But this
    node's store may show the lock late, so a missing lock does not prove a cancellation. This function
    therefore reports a cancellation only after it has seen the lock appear and disappear. Set ``locked`` if
    the lock is known to have appeared already.
    """
    source_path = path_on(store, source, vmid)
    detector = _CommitDetector(source_path, path_on(store, store.node, vmid))

    async def find() -> Ending | None:
        nonlocal locked
        ending, file = ending_of(store, vmid), store.read(source_path)
        lock = "" if file is None else lock_of(file.text)
        if ending is Ending.MOVED and store.membership.is_online(source):
            ending = None  # the source may still run the guest; wait until it calls or goes offline
        elif ending is None and locked and lock != LOCK:
            ending = Ending.GONE if file is None else Ending.CANCELLED
        if ending in (Ending.UNLOCKED, Ending.GONE):
            is_commit = ending is Ending.UNLOCKED and detector.is_commit
            # Skipping the history keeps the pause of a normal migration short.
            is_plain = is_commit and store.membership.is_online(source) and not was_fenced(store, vmid)
            if not is_plain and await taken_at(store, vmid, source):
                return Ending.TAKEN
            return Ending.COMMITTED if is_commit else ending
        locked = locked or lock == LOCK
        return ending

    return await until(find, on=[lambda: _recorded(store.watch("nodes"), detector), store.watch_membership])


async def taken_at(store: Store, vmid: int, source: str) -> int:
    """Returns the store's version at which another node than ``source`` took the guest over, or 0.

    A guest that has arrived with the lock ``migrate`` was only moved. Raises ``KvorumError``.
    """
    path = store.guests().get(str(vmid), "")
    if not path or (file := store.read(path)) is None or lock_of(file.text) == LOCK:
        return 0
    if path != (own := path_on(store, store.node, vmid)):
        left = {change.version for change in await store.history(path_on(store, source, vmid), 1)}
        if any(change.version in left and change.node == source for change in await store.history(own)):
            return 0  # the source has committed, and the guest has moved on from this node
    changes = await store.history(path)
    arrival = next((change for change in changes if change.size is None), None)
    if arrival is None or arrival.node in ("", source):
        return 0
    if later := [change for change in changes if change.version > arrival.version]:
        arrived = (await store.revision(path, later[-1].number)).before or b""
        if lock_of(plain_text.decode(arrived)) == LOCK:
            return 0
    return arrival.version


class _CommitDetector:
    """Detects a migration's commit: one store change that both moves a configuration and unlocks it."""

    def __init__(self, source: str, target: str) -> None:
        self._source = source
        self._target = target
        self._removed_version = self._unlocked_version = 0

    def note(self, change: Change) -> None:
        """Record the next change of the store."""
        if change.path == self._source and change.file is None:
            self._removed_version = change.version
        elif change.path == self._target and change.file and lock_of(change.file.text) != LOCK:
            self._unlocked_version = change.version

    @property
    def is_commit(self) -> bool:
        """Whether the guest's configuration was moved and unlocked in the same store transaction."""
        return bool(self._removed_version) and self._removed_version == self._unlocked_version


async def _recorded(changes: AsyncIterator[Change], detector: _CommitDetector) -> AsyncIterator[Change]:
    async for change in changes:
        detector.note(change)
        yield change


async def is_memory_complete(guest: RunningGuest) -> bool:
    """Returns whether all of the guest's memory has arrived. Waits up to ``ARRIVE_S`` for the rest of it."""
    async with guest.monitor.listen("MIGRATION") as events:
        try:
            async with asyncio.timeout(ARRIVE_S):
                while await guest.refresh() == "inmigrate":
                    with contextlib.suppress(TimeoutError):
                        await events.next(POLL_S)  # the event may come shortly before the new status
        except (TimeoutError, GuestError, DeadlineExceeded):
            return False
    return True


async def are_disks_complete(guest: RunningGuest) -> bool:
    """Returns whether the guest's disks were copied completely.

    The source sends memory only after the disks, so this checks whether the memory transfer has begun.
    """
    try:
        status = (await guest.monitor.execute("query-migrate")).get("status", "none")
    except GuestError:
        return False
    return status not in ("none", "setup")
