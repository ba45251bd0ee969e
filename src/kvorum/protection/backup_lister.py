"""Lists the backups on this node's storages in the background, and publishes the lists.

A node lists its local storages. Of the nodes that reach a shared storage, only one lists it. A storage is
listed again at once after a backup, and after any node has removed or tested a backup. Changes from outside
show with the next periodic listing.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping

import msgspec

from kvorum.backup.jobs import overdue
from kvorum.core import clock, lenient
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo
from kvorum.core.reconciler import Reconciler, running
from kvorum.protection import backup_lists
from kvorum.protection.backup_lists import KEYS, BackupList, Entry
from kvorum.storage import StorageEntry, Storages, statistics
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.host.probe import Probe
from kvorum.store import File, Store

CHANGES_KEY = "backup-changes"
"""The key under which a node publishes when it last changed the backups of each storage."""
FOLDER_EVERY_S, SERVER_EVERY_S = 60.0, 600.0
"""The pause between two periodic listings: of a folder, and of a repository or a backup server."""
RETRY_S = 15.0
DEADLINE_S = 120.0
TTL_S = 90.0
REST = 5
"""After a listing, a storage is left alone for this many times its duration, whatever changes."""
_MAX_REST_S = 60.0


class _Watch:
    """The state of one storage that this node lists."""

    def __init__(self, storages: Storages, entry: StorageEntry) -> None:
        self.entry = entry
        self.probe: Probe[tuple[Entry, ...]] = Probe(f"storage '{entry.id}'", self._list)
        self._kind = storages.open(entry)
        self.is_folder = not isinstance(self._kind, BackupStorage)
        self.result: BackupList | None = None
        self.changes: object = None
        """The changes that the last listing has seen."""
        self.task: asyncio.Task[None] | None = None
        self.rests_until = self.due_at = 0.0

    def _list(self) -> tuple[Entry, ...]:
        return backup_lists.entries_of(self._kind.list_blocking(None, ("backup",)))


class BackupLister:
    """Keeps this node's lists up to date. ``on_change`` is called after they were published anew."""

    def __init__(self, store: Store, storages: Storages, on_change: Callable[[], None]) -> None:
        self._store, self._storages, self._on_change = store, storages, on_change
        self._watches: dict[str, _Watch] = {}
        self._made = Memo(_backups_made)
        self._values = Memo(backup_lists.encode)
        self._sent: dict[str, bytes] = {}
        changes = [
            storages.volumes.backups_changed.watch,
            store.on_files(overdue.FILE, "storage.cfg"),
            store.watch_membership,
            *map(store.on_published, (statistics.KEY, KEYS[0], CHANGES_KEY)),
        ]
        self._reconciler = Reconciler("lists of backups", self._step, on=changes)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """List and publish while the context is open."""
        try:
            async with running(self._reconciler):
                yield
        finally:
            async with cancelled_on_exit(*(watch.task for watch in self._watches.values() if watch.task)):
                self._watches = {}

    async def _step(self) -> float | None:
        self._forget_removed_storages()
        self._start_listings()
        self._publish()
        idle = (watch for watch in self._watches.values() if watch.task is None)
        return min((watch.due_at - clock.now() for watch in idle), default=None)

    def _forget_removed_storages(self) -> None:
        changes = self._storages.volumes.backup_changes
        for id in changes.keys() - {entry.id for entry in self._storages.config().entries}:
            del changes[id]

    def _start_listings(self) -> None:
        wanted, now = self._own_storages(), clock.now()
        for id in [id for id, watch in self._watches.items() if wanted.get(id) != watch.entry]:
            if (task := self._watches.pop(id).task) is not None:
                task.cancel()
        for id, entry in wanted.items():
            if id not in self._watches:
                with contextlib.suppress(KvorumError):  # the list of problems has invalid settings
                    self._watches[id] = _Watch(self._storages, entry)
            if (watch := self._watches.get(id)) is None or watch.task is not None:
                continue
            if (changes := self._changes(entry)) != watch.changes:
                watch.due_at = watch.rests_until
            if now >= watch.due_at:
                watch.changes, watch.task = changes, asyncio.create_task(self._list(watch))

    def _own_storages(self) -> dict[str, StorageEntry]:
        """Returns the storages that answer here, and that no other node lists."""
        store, node = self._store, self._store.node
        entries = [
            e for e in self._storages.config().entries if "backup" in e.content and e.available_on(node)
        ]
        records = statistics.read_records(store, "" if any(entry.shared for entry in entries) else node)
        listers = {node, *(store.published(KEYS[0]).keys() & store.membership.online)}

        def lister(entry: StorageEntry) -> str:
            nodes = listers if entry.shared else {node}
            reaching = (n for n in nodes for r in records.get(n, ()) if r.storage == entry.id and r.available)
            return backup_lists.lister_of(entry.id, reaching)

        return {entry.id: entry for entry in entries if lister(entry) == node}

    def _changes(self, entry: StorageEntry) -> object:
        """Returns a value that differs after any node has changed the storage's backups."""
        made = self._made.of(self._store.read(overdue.FILE))
        others = self._store.published(CHANGES_KEY) if entry.shared else {}
        by_node = {node: _decode_changes(data).get(entry.id) for node, data in others.items()}
        by_node[self._store.node] = self._storages.volumes.backup_changes.get(entry.id)
        own = {key: at for key, at in made.items() if key[0] in ("", entry.id)}
        if not entry.shared:
            own = {key: at for key, at in own.items() if key[1] in ("", self._store.node)}
        return own, {node: at for node, at in by_node.items() if at}

    async def _list(self, watch: _Watch) -> None:
        began, started = time.time(), clock.now()
        is_late = watch.probe.is_running
        result = await watch.probe.ask(DEADLINE_S)
        ended = clock.now()
        if result.error or not is_late:  # a listing that hung is of an unknown time
            watch.result = BackupList(watch.entry.id, began, None if result.error else result.value)
        watch.rests_until = ended + min(REST * (ended - started), _MAX_REST_S)
        every_s = FOLDER_EVERY_S if watch.is_folder else SERVER_EVERY_S
        watch.due_at = watch.rests_until + (RETRY_S if result.error or is_late else every_s)
        watch.task = None
        self._reconciler.wake()

    def _publish(self) -> None:
        results = tuple(watch.result for watch in self._watches.values() if watch.result is not None)
        values = dict(zip(KEYS, self._values.of(results), strict=False))
        if changes := self._storages.volumes.backup_changes:
            values[CHANGES_KEY] = msgspec.msgpack.encode(changes)
        # The first key says how many parts count, so it follows the new parts, and precedes withdrawals.
        for key in (*reversed(values), *(self._sent.keys() - values.keys())):
            self._store.keep_published(key, values.get(key), TTL_S)
        if values != self._sent:
            self._sent = values
            self._on_change()


def _backups_made(file: File | None) -> Mapping[tuple[str, str], Collection[float]]:
    """Returns the starts of the guests' last backups, by storage and node. Kvorum 0.3 records neither."""
    made: dict[tuple[str, str], set[float]] = {}
    for state in overdue.decode(file.data).values() if file is not None else ():
        if state.last_success:
            made.setdefault((state.storage, state.node), set()).add(state.last_success)
    return made


def _decode_changes(data: bytes) -> Mapping[str, float]:
    return lenient.from_msgpack(data, dict[str, float]) or {}
