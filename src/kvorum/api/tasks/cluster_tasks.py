"""Provides the cluster-wide task list.

Each node publishes its running and recently ended tasks through the store, which keeps them in memory only.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import msgspec

from kvorum.api.tasks.record import UNKNOWN, TaskRow, row
from kvorum.core.reconciler import Reconciler, Signal
from kvorum.store import Store

if TYPE_CHECKING:
    from kvorum.api.tasks.runner import TaskRunner

log = logging.getLogger(__name__)

KEY = "tasks"
TTL_S = 30 * 86400.0
"""How long an offline node's tasks stay in the cluster-wide task list, in seconds.

The store keeps the list in memory only.
"""
SETTLE_S = 0.05
"""The shortest pause between two publications."""


def publisher(store: Store, runner: TaskRunner, changed: Signal) -> Reconciler:
    """Returns the reconciler that publishes this node's latest tasks."""

    async def publish() -> None:
        store.keep_published(KEY, msgspec.json.encode([row(record) for record in runner.latest()]), TTL_S)

    return Reconciler("the list of tasks", publish, on=[changed.watch], pause_s=SETTLE_S)


def cluster_rows(store: Store) -> list[TaskRow]:
    """Returns the recent tasks of all nodes, newest first.

    Offline nodes are included. Their running tasks are shown as ended with an unknown result.
    """
    rows: list[TaskRow] = []
    online = store.membership.online
    for node, data in store.published(KEY).items():
        try:
            node_rows = msgspec.json.decode(data, type=list[TaskRow])
        except msgspec.DecodeError as error:
            log.warning("node '%s' publishes tasks that this version can't read: %s", node, error)
            continue
        rows += node_rows if node in online else [_as_offline(row) for row in node_rows]
    return sorted(rows, key=lambda r: (r["starttime"], r["pstart"]), reverse=True)


def _as_offline(row: TaskRow) -> TaskRow:
    if "endtime" in row:
        return row
    return {**row, "endtime": row["starttime"], "status": f"{UNKNOWN}node '{row['node']}' is offline"}
