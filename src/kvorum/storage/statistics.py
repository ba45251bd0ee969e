"""Collects, encodes and decodes the storage statistics that the nodes share with each other.

Each node publishes a list of ``StorageRecord`` under the key ``storages``, encoded in
MessagePack. ``read_records`` decodes the lists of all nodes. Each storage is queried with its own deadline,
so a dead storage is reported as unavailable and does not delay the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec

from kvorum.store import Store

if TYPE_CHECKING:
    from kvorum.storage.storages import Storages, StorageState

KEY = "storages"


class StorageRecord(msgspec.Struct, frozen=True, kw_only=True):
    """One storage on one node. ``disk`` (the used space) and ``maxdisk`` are in bytes."""

    storage: str
    plugintype: str
    content: str = ""
    shared: bool = False
    available: bool = False
    """Whether the storage answered the latest probe."""
    disk: int = 0
    maxdisk: int = 0
    folder: str = ""
    """See ``StorageStatus.folder``."""
    avail: int | None = None
    """The bytes that guests can still use. A file system may keep further ones for root."""

    @property
    def free(self) -> int:
        """``avail``, or all that is unused if the node does not tell it."""
        return max(0, self.maxdisk - self.disk) if self.avail is None else self.avail

    @property
    def usage(self) -> float:
        """How full the storage is for guests, from 0 to 1, as df(1) computes it."""
        return self.disk / max(1, self.disk + self.free)


async def collect(storages: Storages, node: str) -> list[StorageRecord]:
    """Query all storages of ``node`` in parallel. Raises ``StorageError`` for an invalid storage.cfg."""
    entries = [entry for entry in storages.config().entries if entry.available_on(node)]
    return [_record(state) for state in await asyncio.gather(*map(storages.state, entries))]


def encode(records: list[StorageRecord]) -> bytes:
    """Encode the records for publishing."""
    return msgspec.msgpack.encode(records)


def read_records(store: Store, only_node: str = "") -> Mapping[str, list[StorageRecord]]:
    """Returns a mapping from node name to the storage records that the node last published.

    Nodes whose data is invalid are left out. If ``only_node`` is given, the result is limited to that node.
    """
    result: dict[str, list[StorageRecord]] = {}
    for node, value in store.published(KEY).items():
        if only_node not in ("", node):
            continue
        try:
            result[node] = msgspec.msgpack.decode(value, type=list[StorageRecord])
        except msgspec.MsgspecError:
            continue
    return result


def unshared(records: Mapping[str, Sequence[StorageRecord]]) -> dict[str, tuple[str, ...]]:
    """Returns the storages that are called shared, each with the nodes that see different files in it."""
    folders: dict[str, dict[str, str]] = {}
    for node, own in records.items():
        for record in (each for each in own if each.shared and each.folder):
            folders.setdefault(record.storage, {})[node] = record.folder
    return {name: tuple(sorted(seen)) for name, seen in folders.items() if len({*seen.values()}) > 1}


def _record(state: StorageState) -> StorageRecord:
    entry, space = state.entry, state.status
    return StorageRecord(
        storage=entry.id,
        plugintype=entry.type,
        content=",".join(entry.content),
        shared=entry.shared,
        available=space is not None and not state.error,
        disk=space.used if space else 0,
        maxdisk=space.total if space else 0,
        folder=space.folder if space else "",
        avail=space.avail if space else None,
    )
