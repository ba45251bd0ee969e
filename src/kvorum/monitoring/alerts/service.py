"""Sets up the notifications about lost nodes, lost quorum, full storages and crashed guests."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection

from kvorum.api.wiring import Base
from kvorum.core import clock, reconciler
from kvorum.core.reconciler import Reconciler
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.monitoring.alerts import cluster_state, crashes
from kvorum.notifications.conditions import INTERVAL_S, NODE_BACK, Conditions
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier
from kvorum.storage.statistics import read_records
from kvorum.store import Store, absences

LATE_NODE_S = 75.0
"""How long the all-clear after a loss of quorum may wait for a node whose return makes it needless."""


def set_up(base: Base) -> None:
    """Watch the cluster and this node's guests."""
    store, conditions, notifier = base.store, base.get(Conditions), base.get(Notifier)
    lost = cluster_state.LostNodes()
    _register(conditions, store, lost)
    members = _members(store, lost, notifier, base.get(Deliveries), conditions.tells_outage)
    base.run("alerts", reconciler.running(crashes.reporter(base.get(GuestManager), notifier.notify), members))


def _members(
    store: Store,
    lost: cluster_state.LostNodes,
    notifier: Notifier,
    deliveries: Deliveries,
    tells_outage: Callable[[], bool | None],
) -> Reconciler:
    quorum = cluster_state.LostQuorum()
    back_at: float | None = None  # set while this node owes an all-clear

    async def look() -> float | None:
        nonlocal back_at
        # The condition "node-lost" can miss a return: node 2 stops checking as soon as node 1 is back.
        lost.forget_online(store.membership)
        if quorum.is_reported and store.membership.quorate:
            back_at = clock.now()
        if quorum.should_report(store.membership, store.node, time.time()):
            await notifier.notify(cluster_state.quorum_lost(store.node, store.membership))
        if not store.membership.quorate:
            return INTERVAL_S
        if back_at is None:
            return None
        if (is_told := tells_outage()) is None and clock.now() - back_at < LATE_NODE_S:
            return 1.0
        back_at = None
        if is_told:  # one message for the cluster replaces those of its partitions
            await deliveries.withdraw("quorum-lost")
        else:
            await notifier.notify(cluster_state.quorum_back(store.node, store.membership))
        return None

    return Reconciler("lost quorum", look, on=[store.watch_membership])


def _register(conditions: Conditions, store: Store, lost: cluster_state.LostNodes) -> None:
    async def nodes(reported: Collection[str], now: float) -> Collection[str]:
        return lost.check(store.membership, reported, now) - absences.planned(store).keys()

    def told(node: str) -> str:
        """``NODE_BACK`` alone may be left from an earlier loss, and ``fencing`` alone is a planned one."""
        return node if all(node in conditions.reported(name) for name in ("fencing", NODE_BACK)) else ""

    async def storages(reported: Collection[str], now: float) -> Collection[str]:
        return cluster_state.full_storages(read_records(store), reported)

    conditions.add(
        "node-lost",
        nodes,
        lambda names: cluster_state.node_lost(names, store.membership),
        node_of=lambda name: name,
        follows=told,
        while_=lambda: store.membership.online != store.membership.nodes,
    )
    conditions.add(
        "storage-full",
        storages,
        lambda keys: cluster_state.storage_full(keys, read_records(store)),
        node_of=cluster_state.node_of_storage,
    )
