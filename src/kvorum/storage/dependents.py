"""Names the storages and the replicas that depend on a storage or a node."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable

from kvorum.api.declaration import Context, Peers
from kvorum.core.dependents import Dependent, Effect, Subject, SubjectType
from kvorum.core.errors import KvorumError
from kvorum.storage.named_by import COPIES
from kvorum.storage.storages import Storages


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in storage.cfg, and the replicas on a storage as far as their nodes answer."""
    if subject.type not in (SubjectType.STORAGE, SubjectType.NODE):
        return ()
    entries = ctx.service(Storages).config().entries
    if subject.type is SubjectType.NODE:
        return [_storage(Effect.STORAGE_GOES, each.id) for each in entries if {*each.nodes} == {subject.id}]
    based = [each.id for each in entries if each.base is not None and each.base.storage == subject.id]
    replicas = await asyncio.gather(
        *(_replicas(ctx, node, subject.id) for node in ctx.store.membership.online)
    )
    return [
        *(_storage(Effect.STORAGE_BREAKS, id) for id in based),
        *sorted((each for found in replicas for each in found), key=lambda each: each.name),
    ]


def _storage(effect: Effect, id: str) -> Dependent:
    return Dependent(effect, id, ((f"/storage/{id}", "Datastore.Audit"),))


async def _replicas(ctx: Context, node: str, storage: str) -> list[Dependent]:
    holders: object = []
    with contextlib.suppress(KvorumError):
        if node == ctx.store.node:
            holders = await ctx.service(Storages).volumes.holders(storage, COPIES)
        else:
            path = f"/kvorum/nodes/{node}/storage/{storage}/copies"
            holders = await ctx.service(Peers).call(node, "POST", path, timeout=5.0)
    readers = ((f"/storage/{storage}", "Datastore.Allocate"),)  # this right lists the volumes anyway
    names = holders if isinstance(holders, list) else []
    return [Dependent(Effect.REPLICA_LOST, f"{name} ({node})", readers) for name in names]
