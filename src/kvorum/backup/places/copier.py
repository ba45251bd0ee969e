"""Copies this node's backups to their second place."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Mapping
from dataclasses import replace

import msgspec

from kvorum.api.declaration import Peers, TaskLog
from kvorum.api.tasks.remote import Report, ask_patiently
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.options import BackupOptions
from kvorum.backup.place import Place
from kvorum.backup.places.writer import Order, Writer
from kvorum.backup.pruning.lister import ANSWER_S, PATH
from kvorum.backup.restore.remote import Exports
from kvorum.backup.worker import client
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.storage import Storages, Volume
from kvorum.storage.kinds.restic.storage import ResticStorage
from kvorum.store import Store

TASK = "backupcopy"


class Copier:
    """Has this node or another one write a copy."""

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
            if isinstance(source, ResticStorage):
                snapshot = await source.snapshot_of(order.volume)
                order = msgspec.structs.replace(order, content=await client.inspect_backup(snapshot))
                endpoint = await self._exports.open(id, snapshot)
            else:
                endpoint = await self._exports.open(id, source.file(order.volume))
            order = msgspec.structs.replace(order, endpoint=endpoint)
            report = await source.run_with_watchdog(self._follow(place.node, order, id, log))
            if report.error and (damage := self._exports.damage(id)) is not None:
                raise damage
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

    async def _call(self, node: str, verb: str, parameters: Mapping[str, object], below: str = "") -> object:
        return await self._peers.call(
            node, verb, PATH.format(node=node) + below, parameters, timeout=ANSWER_S
        )
