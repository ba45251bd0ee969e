"""Publishes the guest ids that have disks but no configuration, so that nobody offers them as free.

Such a disk may be a former container's. A new VM with its id would seem to own it. Each node lists its
storages in the background, so ``read`` waits for no storage and no node.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

from kvorum.core.reconciler import Reconciler
from kvorum.storage.config import FILE
from kvorum.store import VALUE_BYTES, Store

if TYPE_CHECKING:
    from kvorum.storage.storages import Storages

KEY = "stray-ids"
INTERVAL_S = 30.0
PAUSE_S = 2.0
"""The least time between two listings."""
TTL_S = 600.0
_MAX_IDS = VALUE_BYTES // 6


def read(store: Store) -> dict[int, str]:
    """Maps each id that has only disks to a node that sees them."""
    nodes: dict[int, str] = {}
    for node, value in sorted(store.published(KEY).items(), reverse=True):
        with contextlib.suppress(msgspec.MsgspecError):
            nodes |= dict.fromkeys(msgspec.msgpack.decode(value, type=list[int]), node)
    return nodes


async def publish(storages: Storages, store: Store) -> list[int]:
    """List this node's storages, and publish and return the ids. Raises ``KvorumError``."""

    def accounted_for() -> set[int]:
        return {*map(int, store.guests()), *storages.volumes.in_change}

    before = accounted_for()  # a guest that is destroyed meanwhile leaves a listing that is out of date
    ids = sorted(await storages.disk_owners() - before - accounted_for())[:_MAX_IDS]
    store.keep_published(KEY, msgspec.msgpack.encode(ids) if ids else None, TTL_S)
    return ids


def publisher(storages: Storages, store: Store) -> Reconciler:
    """Returns the reconciler that calls ``publish``. No event tells about a disk that was made by hand."""
    ids: list[int] = []

    async def step() -> float | None:
        nonlocal ids
        earlier, ids = ids, await publish(storages, store)
        return None if ids == earlier else 0.0  # another node may just be destroying a new id's guest

    changes = [storages.volumes.changed.watch, store.on_files(FILE)]
    return Reconciler("stray ids", step, on=changes, every_s=INTERVAL_S, pause_s=PAUSE_S)
