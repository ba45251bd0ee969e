"""Holds a point in time of directly mounted volumes in snapshots of their storages.

Only a container that has run since 0.6 has such volumes. Such a point has no dirty bitmaps, so its reader
always compares the whole volumes.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.core.intents import IntentLog
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.recovery import Pending
from kvorum.storage import Storages
from kvorum.storage.roles.snapshots import Snapshots


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The snapshots that a point in time may have taken."""

    vmid: int
    name: str
    volumes: tuple[str, ...]


class PointSnapshots:
    """Removes the snapshots of points in time, also after a power cut."""

    def __init__(self, storages: Storages, directory: Path) -> None:
        self._storages = storages
        self._intents = IntentLog(directory, Record)
        self.finisher = self._intents.finisher("snapshots for backups", self._remove, _describe)

    @contextlib.asynccontextmanager
    async def named(self, vmid: int, point: str, volumes: Iterable[VolumeId]) -> AsyncIterator[str]:
        """Yield a name for a snapshot of these volumes. The snapshots are removed after the block."""
        record = Record(vmid=vmid, name=f"point-{point}", volumes=tuple(map(str, volumes)))
        with self._intents.operation() as intent:
            await durable.in_thread(intent.write, record)
            try:
                yield record.name
            finally:
                await self._intents.finish_one(intent, record, self._remove)

    async def _remove(self, record: Record) -> None:
        permit = rules.scratch(Thing.of_snapshot(volume, record.name) for volume in record.volumes)
        for volume in map(VolumeId.parse, record.volumes):
            if await (kind := self._storages.of(volume)).exists(volume):
                await Snapshots.of(kind).delete_snapshot(volume, record.name, permit)


def _describe(record: Record) -> Pending:
    return Pending(f"the temporary snapshot '{record.name}' of CT {record.vmid} was not removed", record.vmid)
