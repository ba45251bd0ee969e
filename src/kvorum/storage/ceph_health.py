"""Asks the Ceph clusters behind this node's storages for their health."""

from __future__ import annotations

import asyncio

from kvorum.core.problems import Problem
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.rbd import health
from kvorum.storage.kinds.rbd.connection import OnCeph
from kvorum.storage.storages import Storages


def on_ceph(storages: Storages, node: str) -> list[OnCeph]:
    """Returns a node's usable storages in Ceph."""
    entries = (each for each in storages.config().entries if each.available_on(node) and not each.error)
    return [OnCeph.of(storages.open(each)) for each in entries if issubclass(each.kind, OnCeph)]


async def find_problems(storages: Storages, node: str) -> list[Problem]:
    """Returns one entry for each unhealthy cluster. Another check reports the storages that don't answer."""

    async def ask(storage: OnCeph) -> tuple[str, Problem | None]:
        try:
            status = await storage.cluster_status()
        except StorageError:
            return "", None
        return status["fsid"], health.health_problem(storage.id, status)

    try:
        answers = await asyncio.gather(*map(ask, on_ceph(storages, node)))
    except StorageError:
        return []
    return [problem for problem in dict(reversed(answers)).values() if problem is not None]
