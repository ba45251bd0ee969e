"""Opens and closes this node's volumes. Code outside this package reaches a disk only in this way::

async with (
    storages.volumes.reading(old, "a disk move") as source,
    storages.volumes.writing(new, "a disk move") as target,
):
    await convert(source.path, source.format, target.as_target(is_zero=True))
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from kvorum.core.ids import VolumeId
from kvorum.storage.images.operations import make_durable
from kvorum.storage.kind import StorageKind
from kvorum.storage.model import Source
from kvorum.storage.opened import OpenVolume, OpenVolumes


class Volumes:
    """The volumes of this node's storages.

    The argument ``user`` says who opens a volume, as the subject of a sentence: "VM 100", or "a clone". All
    methods raise ``StorageError``.
    """

    def __init__(self, storage: Callable[[str], StorageKind], opened: OpenVolumes) -> None:
        self._storage = storage
        self.opened = opened

    @contextlib.asynccontextmanager
    async def open(self, volume: VolumeId, user: str) -> AsyncIterator[OpenVolume]:
        """Keep a volume open while the ``with`` block runs. A linked clone's backing file is open too."""
        kind = self._storage(volume.storage)
        async with contextlib.AsyncExitStack() as stack:
            if (base := kind.backing_volume(volume)) is not None:
                await stack.enter_async_context(self.opened.using(kind, base, user))
            yield await stack.enter_async_context(self.opened.using(kind, volume, user))

    @contextlib.asynccontextmanager
    async def writing(self, volume: VolumeId, user: str) -> AsyncIterator[OpenVolume]:
        """Open a volume. If the ``with`` block succeeds, sync the volume to its disk before closing it."""
        async with self.open(volume, user) as use:
            yield use
            await asyncio.to_thread(make_durable, use.path)

    @contextlib.asynccontextmanager
    async def reading(
        self, volume: VolumeId, user: str, snapshot: str | None = None
    ) -> AsyncIterator[Source]:
        """Open a volume or one of its snapshots for copying; see ``StorageKind.reading``."""
        async with self.open(volume, user), self._storage(volume.storage).reading(volume, snapshot) as source:
            yield source
