"""Tells when a snapshot would harm a guest: by a long pause, or by filling its storage."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from kvorum.core.ids import VolumeId
from kvorum.storage.errors import StorageError
from kvorum.storage.images.qcow2_snapshots import table_bytes
from kvorum.storage.space import reserve_bytes
from kvorum.storage.storages import Storages

QUICK_TABLE_BYTES = 512 << 10
"""A guest may wait for a snapshot of a qcow2 image with tables up to this size. They map 4 GiB."""


async def has_slow_snapshots(storages: Storages, volume: str) -> bool:
    """Returns whether no guest should wait while a snapshot of a volume is taken or deleted."""
    with contextlib.suppress(StorageError, OSError):  # the work on the snapshot reports that
        kind = storages.of(id := VolumeId.parse(volume))
        if kind.format(id) == "qcow2":
            return await kind.access(table_bytes, kind.file(id)) > QUICK_TABLE_BYTES
    return False


async def is_short(storages: Storages, volumes: Iterable[str]) -> bool:
    """Returns whether the storage of one of these volumes is down to twice its reserve."""
    wanted = {volume.partition(":")[0] for volume in volumes}
    statuses = await storages.space.look(each.id for each in storages.config().entries if each.id in wanted)
    return any(status.avail < 2 * reserve_bytes(status) for status in statuses.values())
