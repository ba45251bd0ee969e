"""Keeps a backup from taking the space that guests and replicas need."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

from kvorum.core.errors import KvorumError
from kvorum.storage import StorageKind, Storages, space
from kvorum.storage.errors import NoSpace
from kvorum.storage.host.probe import Probe
from kvorum.storage.space import BESIDE_DISKS, Need

_DEVICES_S = 5.0


async def shortage(storages: Storages, storage: str, size_bytes: int) -> str:
    """Returns why a backup of this size does not fit on a storage, as a clause, or ""."""
    reserves = await _reserves(storages, storages.get(storage))
    if (status := (await storages.space.look([storage])).get(storage)) is None:
        return ""
    promised = storages.space.promised.get(storage, 0)
    return space.shortage(
        status,
        size_bytes,
        storage=storage,
        node=storages.space.node(),
        promised_bytes=promised,
        reserves=reserves,
    )


def refusal(reason: str) -> NoSpace:
    """Returns the error for a result of ``shortage``."""
    return NoSpace(f"not enough space: {reason}; lower the job's retention, or free some space there")


async def guarded[T](storages: Storages, need: Need, write: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Write a backup, and abort if its storage stops answering or gets full. Raises ``KvorumError``."""
    kind = storages.get(need.storage)
    if not (reserves := await _reserves(storages, kind) or bool(need.size_bytes)):
        return await kind.run_with_watchdog(write())
    if reserves > 1 and (reason := await shortage(storages, need.storage, need.size_bytes)):
        raise refusal(reason)
    async with storages.space.reserve([need]) as room:
        return await kind.run_with_watchdog(room.guard(write(), reserves=reserves))


async def _reserves(storages: Storages, kind: StorageKind) -> int:
    """Returns how many times its reserve a backup leaves on a storage. One for backups alone may fill up."""
    if kind.entry.holds_disks:
        return BESIDE_DISKS
    neighbours = []
    for entry in storages.with_disks(("images", "rootdir")):
        with contextlib.suppress(KvorumError):  # the list of problems has invalid settings
            neighbours += [storages.open(entry)] if entry.shared == kind.entry.shared else []

    def is_beside_disks() -> bool:
        own = kind.devices_blocking("backup")
        return bool(own) and any(own & each.devices_blocking("images") for each in neighbours)

    if neighbours and (await Probe(f"devices of storage '{kind.id}'", is_beside_disks).ask(_DEVICES_S)).value:
        return BESIDE_DISKS
    return int(set(kind.entry.content) != {"backup"})
