"""Copies a volume that nothing writes to into a new volume."""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.core.ids import VolumeId
from kvorum.storage import Source, Storages
from kvorum.storage.images import operations
from kvorum.storage.images.operations import Progress
from kvorum.storage.roles.snapshots import Snapshots


async def fill(
    storages: Storages,
    old: VolumeId,
    new: VolumeId,
    user: str,
    *,
    snapshots: Sequence[str] = (),
    as_raw: bool = False,
    rate_bytes_s: int = 0,
    progress: Progress = lambda fraction: None,
) -> None:
    """Copy ``old`` to the empty volume ``new``, which first gets copies of the ``snapshots``.

    ``as_raw`` reads ``old`` as raw data, whatever its name says. Raises ``StorageError``.
    """
    volumes = storages.volumes
    for number, snapshot in enumerate((*snapshots, None)):
        reading = volumes.open(old, user, None) if as_raw else volumes.reading(old, user, snapshot)
        async with reading as opened, volumes.writing(new, user) as target:
            source = opened if isinstance(opened, Source) else Source(opened.path, "raw")
            await operations.convert(
                source.path, source.format, target.as_target(is_zero=not number), snapshot=source.snapshot,
                rate_bytes_s=rate_bytes_s, progress=progress,
            )  # fmt: skip
        if snapshot is not None:
            await Snapshots.of(storages.of(new)).snapshot(new, snapshot)
