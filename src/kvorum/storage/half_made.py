"""Tracks volumes and files while they are being created, and removes those that were left incomplete.

Before an allocation, a copy, an upload or a download begins, a record is written to this node's disk. The
record is deleted when the operation succeeds. So a record that remains after a failure or a restart of the
daemon marks an incomplete volume or file, which is then removed.

This module does not track volumes that are created for a guest's configuration. ``operations.volumes`` tracks
those, and uses the configuration to decide whether to keep them.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec

from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent, IntentLog, ReportError
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.recovery import Finisher, Pending, Urgency
from kvorum.storage.claims import VolumeNeeded
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import OnReserve
from kvorum.storage.storages import Storages

log = logging.getLogger(__name__)

REMOVE_DEADLINE_S = 30.0


class Note(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a volume or a file that is being created.

    Later versions of Kvorum must be able to read it. Add fields, but never rename or remove one.
    """

    volume: str = ""
    file: str = ""


class IncompleteVolumes:
    """Tracks the volumes and files that this node is creating, with one record each in ``directory``."""

    def __init__(self, storages: Storages, directory: Path) -> None:
        self._storages = storages
        self._intents = IntentLog(directory, Note)
        self.finisher = Finisher(
            "interrupted volume operations",
            lambda task_log: self.remove_leftovers(task_log.line if task_log is not None else None),
            lambda: self._intents.pending(_describe),
            self._intents.needs_recovery,
            Urgency.BEFORE_REQUESTS,
        )

    @contextlib.asynccontextmanager
    async def tracking(self) -> AsyncIterator[OnReserve]:
        """Yield a callback that records new volumes. If the block raises, those volumes are removed."""
        intents: list[Intent[Note]] = []

        def on_reserve(volume: VolumeId | None) -> None:
            if volume is None:
                self.delete_record(intents.pop())
            else:
                self._storages.volumes.check_name(volume)
                intents.append(self.begin_record(volume=str(volume)))

        def reserved() -> list[str]:
            return [record.volume for intent in tuple(intents) if (record := intent.record) is not None]

        try:
            with self._storages.volumes.claiming("the creation of a volume", reserved):
                yield on_reserve
        except BaseException:
            for intent in intents:
                await asyncio.shield(self._undo(intent))
            raise
        for intent in intents:
            await asyncio.shield(asyncio.to_thread(self.delete_record, intent))

    def begin_record(self, *, volume: str = "", file: Path | None = None) -> Intent[Note]:
        """Record a volume or a file before it is created. This call blocks. Raises ``OSError``."""
        intent = self._intents.begin()
        try:
            intent.write(Note(volume=volume, file=str(file or "")))
        except OSError:
            self._intents.end(intent)
            raise
        return intent

    def delete_record(self, intent: Intent[Note]) -> None:
        """Delete the record of a volume or file that is now complete or has been removed. This call blocks.

        The deletion must be durable. If the record reappeared after a power failure, ``remove_leftovers``
        would remove a complete volume.
        """
        intent.remove()
        self._intents.end(intent)

    def defer_removal(self, intent: Intent[Note]) -> None:
        """Leave an incomplete volume or file for ``remove_leftovers`` to remove later.

        Call this if the volume or file can't be removed now. Its record ``intent`` stays on disk, so that
        ``remove_leftovers`` finds it.
        """
        self._intents.end(intent)

    async def remove_leftovers(self, report: ReportError | None = None) -> None:
        """Remove the volumes and files that were left incomplete by a failure or a restart of the daemon.

        Each removal and each failure is reported to ``report``, or logged if ``report`` is not given. If a
        volume or file can't be removed now, its record is kept for the next call.
        """
        await self._intents.finish(lambda record: self._remove(record, report or log.info), report)

    async def _undo(self, intent: Intent[Note]) -> None:
        try:
            if intent.record is not None:
                await self._intents.finish_one(
                    intent, intent.record, lambda record: self._remove(record, log.info)
                )
        finally:
            self._intents.end(intent)

    async def _remove(self, record: Note, report: ReportError) -> None:
        name = f"'{record.volume or record.file}'"
        try:
            async with asyncio.timeout(REMOVE_DEADLINE_S):
                if await self._free(record):
                    report(f"removed {name}, which was incomplete")
        except TimeoutError:
            raise StorageError(
                f"{name} is incomplete, and its storage did not answer within {REMOVE_DEADLINE_S:g} s"
            ) from None

    async def _free(self, record: Note) -> bool:
        """Remove a volume or a file; returns whether it existed."""
        if record.volume:
            try:
                permit = rules.scratch([Thing.of_volume(record.volume)])
                return await self._storages.volumes.remove(VolumeId.parse(record.volume), permit)
            except VolumeNeeded as error:
                if error.is_kept:  # somebody has attached the volume, or has reused its name
                    return False
                raise
        file = Path(record.file)
        kind = self._storages.find_by_path(file)
        return await (kind.access(_remove, file) if kind else asyncio.to_thread(_remove, file))


def _describe(record: Note) -> list[Pending]:
    name = record.volume or record.file
    return [Pending(f"'{name}' was not completed", volume=name)]


def _remove(file: Path) -> bool:
    try:
        file.unlink()
    except FileNotFoundError:
        return False
    return True
