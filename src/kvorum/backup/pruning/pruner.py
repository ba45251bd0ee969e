"""Removes backups in their places, on this node and on others."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import time
from collections.abc import Collection, Iterable, Mapping

from kvorum.api.declaration import Peers, TaskLog
from kvorum.backup.jobs import backup_jobs, keepers, owners
from kvorum.backup.jobs.overdue import BackupState
from kvorum.backup.jobs.watch import last_backups
from kvorum.backup.options import BackupOptions
from kvorum.backup.place import Copy, Place, copies_of
from kvorum.backup.pruning.lister import ANSWER_S, PATH, Lister
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import backups
from kvorum.core.keep.backups import Rules, Run, Side
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.task_lines import detail
from kvorum.storage import StorageError, Storages, Volume, backup_news, pins, prune
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.identities import ORIGINAL
from kvorum.storage.roles.backups import Backups, reclaim
from kvorum.store import Store, rescue_marker


def ready_nodes(store: Store) -> set[str]:
    """Returns the nodes that can take, list and remove copies now."""
    return {store.node, *store.membership.online}


class Pruner:
    """Applies retention rules. The methods raise ``KvorumError``."""

    def __init__(self, store: Store, storages: Storages, peers: Peers) -> None:
        self._store, self._storages, self._peers = store, storages, peers
        self._lister = Lister(store, storages, peers)

    def copies(self, place: Place, volumes: Iterable[Volume]) -> list[Copy]:
        """Returns the copies among a place's volumes, with the pins and test results of all places."""
        config = self._storages.config()
        owed = backup_news.owed_to(self._store, config.get(place.storage), place.node)
        pinned = pins.pinned(self._store, config.entries) | {key for key in owed if owed[key].is_pinned}
        return copies_of(place, backup_news.overlaid(volumes, owed), pinned)

    def is_being_read(self, copy: Copy) -> bool:
        """Returns whether a copy must stay for now."""
        readers = self._storages.volumes.backup_readers
        return bool(readers.node_of(VolumeId.parse(copy.name), copy.place.node))

    async def remove(self, copy: Copy, permit: Permit) -> None:
        """Remove a copy. ``reclaim`` frees its space."""
        permit.check(Thing.of_volume(copy.name))  # another node takes the call for its permit
        if copy.place.node == self._store.node:
            await self._storages.volumes.remove(VolumeId.parse(copy.name), permit)
        else:
            await self._call(copy.place, "DELETE", {"volume": copy.name})

    async def reclaim(self, place: Place, log: TaskLog) -> None:
        """Free the space of the removed backups. Another node does that in a task of its own."""
        entry = self._storages.config().get(place.storage)
        if place.node == self._store.node:
            await reclaim(self._storages.get(place.storage), log.line)
        elif issubclass(entry.kind, BackupStorage):
            await self._call(place, "POST", {"storage": place.storage}, "/reclaim")

    async def prune_guest(
        self, subject: tuple[str, int, str], options: BackupOptions, log: TaskLog, *, made: str | None
    ) -> None:
        """Prune a run's own backups of one guest in all places that answer. ``subject`` is its series.

        ``made`` is the volume that the run has just written, if any, or ``None`` if it is about to write one.
        A later run prunes a place that does not answer, so only the first place causes an error.
        """
        first = Place(options.storage, self._store.node)
        scopes = self._scopes(first, options)
        if not any(rules for _, _, rules in scopes):
            return
        if options.rules:
            rules = ", ".join(f"{name}={count}" for name, count in options.rules.items())
            log.line(detail(f"prune older backups with retention: {rules}"))
        found = await self._of_sides([places for _, places, _ in scopes], subject, first, options, made)
        sides = [
            Side(copies, rules, self._heirs(subject[1], storage, options))
            for copies, (storage, _, rules) in zip(found, scopes, strict=True)
        ]
        beforehand = made is None
        state = (
            last_backups(self._store).get(subject[1], BackupState()).jobs.get(options.job_id, BackupState())
        )
        run = Run(
            options.owner,
            made=next((each.backup for each in found[0] if each.name == made), None),
            coming=datetime.datetime.fromtimestamp(time.time()) if beforehand else None,
            keeps_tested=options.keeps_tested,
            leaps=state.leaps,
            was_late=bool(state.late),
        )
        if rescue := rescue_marker.pending(self._store):
            absent = ", ".join(rescue.absent)
            log.line(
                f"the backups from before the rescue stay until these nodes are back or removed: {absent}"
            )
        removed = 0
        for copy, permit in backups.of_run(sides, run, rescue.time if rescue else 0).items():
            where = f" on {copy.place.node}" * (copy.place.node != first.node)
            if self.is_being_read(copy):
                log.line(f"keeping backup '{copy.name}'{where} for now, because its files are being read")
                continue
            log.line(f"removing backup '{copy.name}'{where}")
            try:
                await self.remove(copy, permit)
                removed += 1
            except KvorumError as error:
                if beforehand:
                    log.warn(f"an older backup was not pruned: {error}")
                elif len(scopes) > 1:
                    log.warn(f"the new backup is good, but an older one was not pruned: {error}")
                else:
                    message = f"the new backup is good, but the older ones were not pruned: {error}"
                    raise StorageError(message).with_cause(error.cause) from error
        log.line(detail(f"pruned {removed} backup(s) not covered by keep-retention policy"))

    def rules_in(self, storage: str, options: BackupOptions) -> Mapping[str, int]:
        """Returns the rules that a job applies on one of its storages."""
        if not options.removes:
            return {}
        with contextlib.suppress(KvorumError, ValueError):  # an unusable storage is not pruned
            entry = self._storages.config().get(storage)
            if isinstance(kind := self._storages.open(entry), Backups) and kind.keeps_all:
                return {}
            if options.offsite is not None and storage == options.offsite.storage:
                rules = prune.parse(entry.options.get("prune-backups", ""))
                return {} if rules.get("keep-all") else rules
            has_own = options.second_rules is not None and storage != options.storage
            return options.second_rules or {} if has_own else options.rules
        return {}

    def _heirs(self, vmid: int, storage: str, options: BackupOptions) -> dict[str, Rules]:
        """Returns ``Side.heirs``, or none if the run is not among them."""
        titles = owners.titles(self._store.read(owners.FILE))
        own = titles.get(options.job_id)
        if own is None or not own.inherits(vmid, options.storage, storage):
            return {}
        heirs, entries = {}, self._storages.config().entries
        for id, job in backup_jobs(self._store).items():
            if id in titles and vmid in titles[id].guests:
                rules = keepers.keeper(job, (), entries, {"storage": titles[id].first}).rules
                if storage in rules:
                    heirs[owners.owner_of(id, titles[id])] = rules[storage]
        return heirs

    def _scopes(self, first: Place, options: BackupOptions) -> list[tuple[str, set[Place], Rules]]:
        """Returns the storage, the places and the rules of each side."""
        second, offsite = options.second, options.offsite
        sides = [{first}]
        if second is not None and second.storage == first.storage:
            sides.append(self._places(first.storage, on_all_nodes=True) - {first})
        elif second is not None:
            sides = [self._places(each, bool(second.node)) for each in (first.storage, second.storage)]
            sides[0].add(first)
        if offsite is not None:
            sides.append(self._places(offsite.storage, on_all_nodes=False))
        storages = [first.storage, *(each.storage for each in (second, offsite) if each is not None)]
        pairs = zip(storages, sides, strict=True)
        return [(name, places, self.rules_in(name, options)) for name, places in pairs]

    def _places(self, storage: str, on_all_nodes: bool) -> set[Place]:
        """A local folder counts on all nodes, and a local repository only with ``on_all_nodes``."""
        places = set()
        for entry in (each for each in self._storages.config().entries if each.id == storage):
            is_spread = not entry.shared and (on_all_nodes or not issubclass(entry.kind, BackupStorage))
            nodes = ready_nodes(self._store) if is_spread else {self._store.node}
            places |= {Place(storage, node) for node in nodes if entry.available_on(node)}
        return places

    async def _of_sides(
        self,
        sides: Collection[Collection[Place]],
        subject: tuple[str, int, str],
        first: Place,
        options: BackupOptions,
        made: str | None,
    ) -> list[list[Copy]]:
        """A listing has only seconds. A line that the new backup has outlasted must not fail its run here."""

        async def listed() -> list[list[Copy]]:
            return await asyncio.gather(*(self._of_guest(each, subject, first, options) for each in sides))

        try:
            return await listed()
        except StorageError:
            kind = self._storages.get(first.storage)
            if not (made and isinstance(kind, BackupStorage) and await kind.wait_for_server()):
                raise
        return await listed()

    async def _of_guest(
        self, places: Collection[Place], subject: tuple[str, int, str], first: Place, options: BackupOptions
    ) -> list[Copy]:
        type, vmid, identity = subject

        async def in_one(place: Place) -> list[Copy]:
            try:
                listed = await self._lister.listed(place, vmid, first.storage)
                if place.storage in options.unmanaged and options.owner == backups.BY_HAND:
                    listed = [
                        each
                        for each in listed
                        if each.unreadable or (each.made and each.made.is_by(options.user))
                    ]
                copies = self.copies(place, listed)
            except KvorumError:
                if place == first:
                    raise
                return []
            series = (type, vmid, identity or ORIGINAL)
            return [each for each in copies if each.backup.series == series or each.unreadable]

        return [each for part in await asyncio.gather(*map(in_one, sorted(places))) for each in part]

    async def _call(
        self, place: Place, verb: str, parameters: Mapping[str, object], below: str = ""
    ) -> object:
        path = PATH.format(node=place.node) + below
        return await self._peers.call(place.node, verb, path, parameters, timeout=ANSWER_S)
