"""Publishes the state of this node's storages to the cluster."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core import reconciler
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.storage import statistics, stray_ids
from kvorum.storage.config import FILE
from kvorum.storage.kinds.lvm import archive
from kvorum.storage.storages import Storages
from kvorum.store import Store, viewers


@asynccontextmanager
async def running(storages: Storages, store: Store) -> AsyncIterator[None]:
    """Keep publishing the storages' state, and trimming LVM's archive, while the context is open."""

    def uses_lvm() -> bool:
        return any("vgname" in entry.options for entry in storages.config().entries)

    async def publish() -> float | None:
        records = None
        with contextlib.suppress(KvorumError):  # the list of problems shows an invalid storage.cfg
            records = await statistics.collect(storages, store.node)
        store.keep_published(statistics.KEY, None if records is None else statistics.encode(records))
        await storages.release_mounts()
        storages.publish_mounts()
        is_awaited = viewers.exist(store) or not all(record.available for record in records or ())
        return TICK_S / 2 if is_awaited else None

    settings = store.on_files(FILE)
    async with reconciler.running(
        Reconciler("state of storages", publish, on=[settings], every_s=TICK_S),
        stray_ids.publisher(storages, store),
        archive.trimmer(uses_lvm, settings),
    ):
        yield
