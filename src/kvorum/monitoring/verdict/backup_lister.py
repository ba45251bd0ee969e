"""Lists the backups on this node's storages in the background, and publishes the lists.

A node lists its local storages. Of the nodes that reach a shared storage, only one lists it. A storage is
listed again at once after a backup, and after any node has removed or tested a backup. Changes from outside
show with the next periodic listing.

The record of a guest's last backup says which disks it holds. Any other newest backup is opened once for
that. This waits for a periodic listing, because a backup server deletes no backup that is being read.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping

import msgspec
from msgspec.structs import replace

from kvorum.backup.jobs import overdue
from kvorum.core import clock, lenient
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.memo import Memo
from kvorum.core.problems import Problem
from kvorum.core.reconciler import Reconciler, Signal, running
from kvorum.monitoring.verdict import backup_lists, unpruned
from kvorum.monitoring.verdict.backup_lists import KEYS, BackupList, Entry
from kvorum.storage import StorageEntry, Storages, Volume, backup_news, identities, pins, statistics
from kvorum.storage.backup_news import News
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.host.probe import Probe
from kvorum.storage.kind import StorageKind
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
_DEVICES_S = 5.0
_READING_S = 15.0
"""After a listing, backups are opened for this long. The others wait for the next listing."""
_UNREADABLE_S = 600.0
"""After this time, a backup that could not be read is tried again."""

_Listed = list[tuple[Entry, str]]
"""Each entry with the volume id of its newest backup."""


class _Watch:
    """The state of one storage that this node lists."""

    def __init__(self, storages: Storages, entry: StorageEntry) -> None:
        self.entry = entry
        self.probe: Probe[_Listed] = Probe(f"storage '{entry.id}'", self._list)
        self.devices = Probe(f"devices of storage '{entry.id}'", self._beside)
        self.neighbours: list[StorageKind] = []
        """The other storages for disks. ``devices`` compares them with this one."""
        self.volumes: list[Volume] = []
        """The backups in the last listing."""
        self.disks: dict[str, tuple[str, ...]] = {}
        """The disks of the newest backups, by volume id."""
        self.unreadable_until: dict[str, float] = {}
        self._kind = storages.open(entry)
        self.is_folder = not isinstance(self._kind, BackupStorage)
        self.result: BackupList | None = None
        self.changes: object = None
        """The changes that the last listing has seen."""
        self.owed: Mapping[str, News] = {}
        """The news for the storage, when the lister last looked."""
        self.task: asyncio.Task[None] | None = None
        self.rests_until = self.due_at = 0.0

    def _list(self) -> _Listed:
        volumes = self._kind.list_blocking(None, ("backup",))
        self.volumes = volumes
        ids = {(v.vmid, backup_lists.owner_of(v.identity), v.ctime): v.volid for v in volumes}
        return [(each, ids[each.vmid, each.owner, each.time]) for each in backup_lists.entries_of(volumes)]

    def _beside(self) -> tuple[str, ...]:
        own = self._kind.devices_blocking("backup")
        return tuple(each.id for each in self.neighbours if own and own & each.devices_blocking("images"))

    def recall(self, listed: _Listed, records: Mapping[int, overdue.BackupState]) -> None:
        """Take the disks from the records, and forget the backups that are no longer the newest."""
        before, self.disks = self.disks, {}
        for entry, id in listed:
            recorded = records[entry.vmid].disks_of(entry.time) if entry.vmid in records else None
            if (disks := before.get(id, recorded)) is not None:
                self.disks[id] = disks
        unknown = {id for _, id in listed} - self.disks.keys()
        self.unreadable_until = {id: at for id, at in self.unreadable_until.items() if id in unknown}

    async def read_disks(self, id: str, vmid: int) -> None:
        """Read the disks from a backup itself."""
        from kvorum.monitoring.verdict import held_disks  # most nodes never need this code

        try:
            async with asyncio.timeout(DEADLINE_S):
                self.disks[id] = await held_disks.read(self._kind, VolumeId.parse(id), vmid)
            self.unreadable_until.pop(id, None)
        except (KvorumError, OSError, ValueError):
            self.unreadable_until[id] = clock.now() + _UNREADABLE_S

    def entries(self, listed: _Listed) -> tuple[Entry, ...]:
        """Returns the entries with what is known about their disks."""
        failed = self.unreadable_until
        return tuple(replace(each, disks=self.disks.get(id), unreadable=id in failed) for each, id in listed)


class BackupLister:
    """Keeps this node's lists up to date. ``on_change`` is called after they were published anew."""

    def __init__(self, store: Store, storages: Storages, on_change: Callable[[], None]) -> None:
        self._store, self._storages, self._on_change = store, storages, on_change
        self._watches: dict[str, _Watch] = {}
        self._made = Memo(_backups_made)
        self._news = Memo(backup_news.decode)
        self.listed = Signal()
        """Tells that ``problems`` may have changed."""
        self._values = Memo(backup_lists.encode)
        self._sent: dict[str, bytes] = {}
        changes = [
            storages.volumes.backups_changed.watch,
            store.on_files(overdue.FILE, backup_news.FILE, "storage.cfg"),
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
            self.listed.notify()
            if (task := self._watches.pop(id).task) is not None:
                task.cancel()
        for id, entry in wanted.items():
            if id not in self._watches:
                with contextlib.suppress(KvorumError):  # the list of problems has invalid settings
                    self._watches[id] = _Watch(self._storages, entry)
            if (watch := self._watches.get(id)) is None or watch.task is not None:
                continue
            changes = self._changes(entry)
            if self._has_news(watch) or changes != watch.changes:
                watch.due_at = watch.rests_until
            if now >= watch.due_at:
                is_quiet = watch.changes in (None, changes)
                watch.changes, watch.task = changes, asyncio.create_task(self._list(watch, is_quiet))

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

    def _has_news(self, watch: _Watch) -> bool:
        """Returns whether a place is owed something new about one of its guests. Other news can wait."""
        owed, seen = self._owed(watch.entry), watch.owed
        watch.owed = owed
        vmids = {key.split("-")[1] for key in owed if owed[key] != seen.get(key) and "-" in key}
        return bool(vmids) and any(str(each.vmid) in vmids for each in watch.volumes)

    async def _list(self, watch: _Watch, is_quiet: bool) -> None:
        began, started = time.time(), clock.now()
        is_late = watch.probe.is_running
        owed, had_backups = self._owed(watch.entry), bool(watch.volumes)
        result = await watch.probe.ask(DEADLINE_S)
        ended = clock.now()
        if result.error:
            watch.result = BackupList(watch.entry.id, began, None)
        elif not is_late:  # a listing that hung is of an unknown time
            listed, records = result.value or [], self._store.read(overdue.FILE)
            watch.recall(listed, overdue.decode(records.data) if records and listed else {})
            beside = await self._beside(watch) if listed else ()
            watch.result = BackupList(watch.entry.id, began, watch.entries(listed), beside)
            await self._note_pins(watch)
            await self._apply_news(watch, owed)
            if had_backups or watch.volumes:
                self.listed.notify()
            if is_quiet and await self._read_disks(watch, listed):
                watch.result = replace(watch.result, entries=watch.entries(listed))
        watch.rests_until = ended + min(REST * (ended - started), _MAX_REST_S)
        every_s = FOLDER_EVERY_S if watch.is_folder else SERVER_EVERY_S
        watch.due_at = watch.rests_until + (RETRY_S if result.error or is_late else every_s)
        watch.task = None
        self._reconciler.wake()

    async def _note_pins(self, watch: _Watch) -> None:
        if self._changes(watch.entry) == watch.changes:  # otherwise the listing may lack a new pin
            with contextlib.suppress(KvorumError):  # the next listing tries again
                pinned = {
                    each.volid: bool(each.protected)
                    for each in watch.volumes
                    if each.protected or not each.unreadable
                }
                await pins.note_all(self._store, watch.entry, pinned)

    async def _apply_news(self, watch: _Watch, owed: Mapping[str, News]) -> None:
        """Write the other places' pins and test results beside the listed backups."""
        passed = dict.fromkeys(pins.of_removed_nodes(self._store), News(is_pinned=True))
        if not (owed or passed):
            return
        done = dict(owed)
        for volume in watch.volumes:
            key = pins.key_of(volume.volid)
            # A user may have changed the pin here since the listing began.
            if key in owed and self._owed(watch.entry).get(key) != owed[key]:
                continue
            try:
                if news := owed.get(key) or passed.get(key):
                    self._storages.volumes.check_unfrozen(VolumeId.parse(volume.volid), "changed")
                    async with asyncio.timeout(DEADLINE_S):
                        if await backup_news.apply(self._storages.get(watch.entry.id), volume, news):
                            self._storages.volumes.note_changed_backups(watch.entry.id)
            except (KvorumError, TimeoutError):
                done.pop(key, None)  # the next listing tries again
        if not any(each.unreadable == "place" for each in watch.volumes):  # or a backup may be missing here
            with contextlib.suppress(KvorumError):
                await backup_news.settle(self._store, watch.entry, done)

    def _owed(self, entry: StorageEntry) -> Mapping[str, News]:
        by_place = self._news.of(self._store.read(backup_news.FILE))
        return by_place.get(pins.place_of(entry, self._store.node), {})

    async def problems(self) -> list[Problem]:
        """Returns the problems that the last listings show."""
        listed = {id: watch.volumes for id, watch in self._watches.items()}
        found, failed = unpruned.find_problems(self._store, listed, time.time()), {}
        for id in listed:
            with contextlib.suppress(KvorumError):  # the list of problems has a storage that can't be opened
                if isinstance(kind := self._storages.get(id), BackupStorage):
                    failed[id] = await kind.failed_reclaims()
        return found + unpruned.space_problems(self._store.node, failed)

    async def _beside(self, watch: _Watch) -> tuple[str, ...]:
        own, neighbours = watch.entry, []
        with contextlib.suppress(KvorumError):  # the list of problems has invalid settings
            for entry in self._storages.config().entries:
                has_disks = not {"images", "rootdir"}.isdisjoint(entry.content) and entry.id != own.id
                if has_disks and entry.shared == own.shared and entry.available_on(self._store.node):
                    with contextlib.suppress(KvorumError):
                        neighbours.append(self._storages.open(entry))
        watch.neighbours = neighbours
        return ((await watch.devices.ask(_DEVICES_S)).value or ()) if neighbours else ()

    async def _read_disks(self, watch: _Watch, listed: _Listed) -> bool:
        """Open those backups of existing guests whose disks are unknown. Returns whether there were any."""
        started, has_read, guests = clock.now(), False, self._store.guests() if listed else {}
        for entry, id in sorted(listed, key=lambda each: watch.unreadable_until.get(each[1], 0)):
            if (
                id in watch.disks
                or watch.unreadable_until.get(id, 0) > started
                or str(entry.vmid) not in guests
            ):
                continue
            if clock.now() > started + _READING_S or self._changes(watch.entry) != watch.changes:
                break
            if entry.owner == backup_lists.owner_of(identities.of_existing(self._store, entry.vmid).token):
                self._reconciler.wake()  # the list itself does not wait
                await watch.read_disks(id, entry.vmid)
                has_read = True
        return has_read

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
    """Returns the starts of the guests' last backups, by storage and node. A record may lack both."""
    made: dict[tuple[str, str], set[float]] = {}
    for state in overdue.decode(file.data).values() if file is not None else ():
        if state.last_success:
            made.setdefault((state.storage, state.node), set()).add(state.last_success)
    return made


def _decode_changes(data: bytes) -> Mapping[str, float]:
    return lenient.from_msgpack(data, dict[str, float]) or {}
