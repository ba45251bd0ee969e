"""Runs the background tasks that watch the cluster for problems and deliver notifications."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from pathlib import Path

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.lifecycle.manager import GuestManager
from kvorum.notifications import cluster_state, crashes
from kvorum.notifications.conditions import INTERVAL_S, Conditions
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier
from kvorum.notifications.root_mail.spool import RootMail
from kvorum.storage import read_records
from kvorum.store import Store

HOSTS = Path("/etc/hosts")


@asynccontextmanager
async def running(
    manager: GuestManager,
    notifier: Notifier,
    deliveries: Deliveries,
    conditions: Conditions,
    root_mail: RootMail,
) -> AsyncIterator[None]:
    """Watch the cluster and deliver notifications while the context is open."""
    store, lost = manager.store, cluster_state.LostNodes()
    _register(conditions, store, lost)
    tasks = [
        keep_running("notifications", deliveries.run),
        keep_running("conditions of the cluster", conditions.run),
        keep_running("root's mail", root_mail.run),
        keep_running("crashed guests", lambda: crashes.report_forever(manager, notifier.notify)),
        keep_running("lost quorum", lambda: _watch_quorum(store, notifier)),
        keep_running("returning nodes", lambda: _watch_returns(store, lost)),
    ]
    async with cancelled_on_exit(*tasks):
        yield


async def _watch_quorum(store: Store, notifier: Notifier) -> None:
    lost = cluster_state.LostQuorum()
    while True:
        if lost.should_report(store.membership, store.node, time.time()):
            await notifier.notify(cluster_state.quorum_lost(store.node, store.membership))
        # Poll, because no event signals that the quorum has been lost for long enough.
        await asyncio.sleep(INTERVAL_S)


async def _watch_returns(store: Store, lost: cluster_state.LostNodes) -> None:
    """Reset a node's offline timer in ``lost`` when the node comes back online.

    A periodic check looks for lost nodes, but it can miss a node's return. The reason is that only the online
    node with the lowest id runs the check. For example, node 2 stops checking as soon as node 1 is back, and
    so never sees node 1 online.
    """
    async for membership in store.watch_membership():
        lost.forget_online(membership)


def _register(conditions: Conditions, store: Store, lost: cluster_state.LostNodes) -> None:
    async def nodes(reported: Collection[str], now: float) -> Collection[str]:
        return lost.check(store.membership, reported, now)

    async def storages(reported: Collection[str], now: float) -> Collection[str]:
        return cluster_state.full_storages(read_records(store), reported)

    conditions.add(
        "node-lost",
        nodes,
        lambda names: cluster_state.node_lost(names, store.membership),
        node_of=lambda name: name,
    )
    conditions.add(
        "storage-full",
        storages,
        lambda keys: cluster_state.storage_full(keys, read_records(store)),
        node_of=cluster_state.node_of_storage,
    )


def full_name(node: str, hosts: Path = HOSTS) -> str:
    """Returns a node's name with its domain from /etc/hosts. Never asks a name server."""
    try:
        text = hosts.read_text("utf-8", "replace")
    except OSError:
        return node
    words = (word for line in text.splitlines() for word in line.partition("#")[0].split()[1:])
    return next((word for word in words if word.startswith(f"{node}.")), node)
