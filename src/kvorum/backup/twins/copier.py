"""Copies this node's backups to their second place, and prunes a guest's backups in all places."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Mapping
from dataclasses import replace

import msgspec

from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.restore.remote import Exports
from kvorum.backup.twins import retention
from kvorum.backup.twins.places import Place, has_files, ready_nodes
from kvorum.backup.twins.retention import Held
from kvorum.backup.twins.writer import Order, Writer
from kvorum.backup.vzdump.options import BackupOptions
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.interface import Peers, TaskLog
from kvorum.storage import Storages, Volume
from kvorum.storage.identities import ORIGINAL
from kvorum.store import Store
from kvorum.tasks.remote import Report, ask_patiently

PATH = "/kvorum/nodes/{node}/backup-copies"
TASK = "backupcopy"
_ANSWER_S = 60.0


class Copier:
    """Reaches the places of backups, on this node and on others."""

    def __init__(
        self, store: Store, storages: Storages, peers: Peers, writer: Writer, exports: Exports
    ) -> None:
        self._store, self._storages, self._peers = store, storages, peers
        self._writer, self._exports = writer, exports

    async def copy(self, original: Volume, options: BackupOptions, place: Place, log: TaskLog) -> None:
        """Copy a backup that was made with ``options``. Raises like ``Writer.write``."""
        options = replace(options, storage=place.storage, protected=bool(original.protected))
        order = Order(original=original, options=options)
        if place.node == self._store.node:
            await self._writer.write(order, log)
            return
        id, source = secrets.token_hex(6), self._storages.of(order.volume)
        try:
            endpoint = await self._exports.open(id, source.file(order.volume))
            order = msgspec.structs.replace(order, endpoint=endpoint)
            report = await source.run_with_watchdog(self._follow(place.node, order, id, log))
        finally:
            await self._exports.close(id)
        if report.error:
            is_damaged = report.cause == ErrorCode.BACKUP_DAMAGED.cause()
            raise (DamagedSource if is_damaged else BackupError)(report.error).with_cause(report.cause)

    async def _follow(self, node: str, order: Order, export: str, log: TaskLog) -> Report:
        task = {"upid": await self._call(node, "POST", {"order": msgspec.json.encode(order).decode()})}

        async def ask() -> Report:
            self._exports.renew(export)
            if not self._store.membership.is_online(node):
                return Report(has_ended=True, error=f"node '{node}' is offline")
            return msgspec.convert(await self._call(node, "GET", task, "/task"), Report, strict=False)

        try:
            while not (report := await ask_patiently(ask)).has_ended:
                log.progress(report.progress, report.activity)
        except BaseException:
            with contextlib.suppress(KvorumError):  # then that task ends with the export
                await self._peers.call(node, "DELETE", f"{PATH.format(node=node)}/task", task)
            raise
        return report

    async def prune(self, vmid: int, identity: str, options: BackupOptions, log: TaskLog) -> None:
        """Apply the retention to a guest's backups in all places that answer. One that is being read stays.

        Raises ``KvorumError`` only for the first place. A later run prunes any other one.
        """
        if not options.rules or options.second is None:
            return
        first = Place(options.storage, self._store.node)

        async def held(place: Place) -> list[Held]:
            try:
                volumes = await self._listed(place, vmid, first.storage)
            except KvorumError:
                if place == first:
                    raise
                return []
            return [Held(place, each) for each in volumes if (each.identity or ORIGINAL) == identity]

        places = self._places(first.storage) | self._places(options.second.storage) | {first}
        own = {first} if options.second.storage == first.storage else self._places(first.storage)
        found = [each for part in await asyncio.gather(*map(held, sorted(places))) for each in part]
        sides = [[each for each in found if (each.place in own) == is_first] for is_first in (True, False)]
        for place, volume in retention.expired(sides, options.rules):
            if self._storages.volumes.backup_readers.node_of(VolumeId.parse(volume.volid), place.node):
                continue
            log.line(f"removing backup '{volume.volid}'" + f" on {place.node}" * (place.node != first.node))
            try:
                await self._remove(place, volume.volid)
            except KvorumError as error:
                log.warn(f"the new backup is good, but an older one was not pruned: {error}")

    def _places(self, storage: str) -> set[Place]:
        entries = (each for each in self._storages.config().entries if each.id == storage)
        return {
            Place(storage, node)
            for entry in entries
            for node in (
                {self._store.node} if entry.shared or not has_files(entry) else ready_nodes(self._store)
            )
            if entry.available_on(node)
        }

    async def _listed(self, place: Place, vmid: int, first: str) -> list[Volume]:
        if place.node == self._store.node:
            return await self._writer.listed(place.storage, vmid, first)
        answer = await self._call(place.node, "GET", {"storage": place.storage, "vmid": vmid, "first": first})
        return msgspec.convert(answer, list[Volume], strict=False)

    async def _remove(self, place: Place, volume: str) -> None:
        if place.node == self._store.node:
            await self._storages.volumes.remove(VolumeId.parse(volume))
        else:
            await self._call(place.node, "DELETE", {"volume": volume})

    async def _call(self, node: str, verb: str, parameters: Mapping[str, object], below: str = "") -> object:
        return await self._peers.call(
            node, verb, PATH.format(node=node) + below, parameters, timeout=_ANSWER_S
        )
