"""Warns of the guests whose configurations, snapshots or replicas have volumes of a storage."""

from __future__ import annotations

import asyncio
import contextlib
import re

from kvorum.access import objects
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.interface import Context, Peers
from kvorum.storage.storages import Storages

COPIES = ("replica", "last-state")


def warnings(ctx: Context, storage: str, effect: str) -> list[str]:
    """Returns a warning that ends with ``effect``, if there are such guests."""
    volume = re.compile(rf"^\w+:(?:.*[ ,=])?{re.escape(storage)}:\S", re.MULTILINE)
    files = ((vmid, ctx.store.read(path)) for vmid, path in ctx.store.guests().items())
    vmids = sorted(int(vmid) for vmid, file in files if file is not None and volume.search(file.text))
    return [f"storage '{storage}' is named by {objects.named_guests(ctx, vmids)}; {effect}"] if vmids else []


def removal_warnings(ctx: Context, storage: str) -> list[str]:
    """Returns the warning for the storage's removal."""
    texts = warnings(ctx, storage, "they would use a later storage with this name")
    return [CodedWarning(text, ErrorCode.STORAGE_HAS_GUESTS.cause(storage=storage)) for text in texts]


async def replica_warnings(ctx: Context, storage: str) -> list[str]:
    """Returns the warning for the replicas on a storage that is removed, as far as their nodes answer."""

    async def ask(node: str) -> list[str]:
        found: object = []
        with contextlib.suppress(KvorumError):
            if node == ctx.store.node:
                found = await ctx.service(Storages).volumes.holders(storage, COPIES)
            else:
                path = f"/kvorum/nodes/{node}/storage/{storage}/copies"
                found = await ctx.service(Peers).call(node, "POST", path, timeout=5.0)
        return [f"{name} on node {node}" for name in found] if isinstance(found, list) else []

    answers = await asyncio.gather(*map(ask, ctx.store.membership.online))
    if not (names := sorted(name for answer in answers for name in answer)):
        return []
    return [
        f"storage '{storage}' has volumes of these replicas: {', '.join(names)}; their "
        "data there is lost, unless you add the storage again before their jobs run"
    ]
