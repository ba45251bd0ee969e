"""Provides the cluster-wide task list.

Each node publishes its running and recently ended tasks through the store, which keeps them in memory only.
"""

from __future__ import annotations

import asyncio
import logging

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.store import Store
from kvorum.tasks.record import UNKNOWN, TaskRow, row
from kvorum.tasks.runner import TaskRunner

log = logging.getLogger(__name__)

KEY = "tasks"
REPEAT_S = 20.0
TTL_S = 30 * 86400.0
"""How long an offline node's tasks stay in the cluster-wide task list, in seconds.

The store keeps the list in memory only.
"""
SETTLE_S = 0.05
"""Seconds to wait after a change, so that several changes are published together."""


class TaskPublisher:
    """Publishes this node's latest tasks whenever they change, and at least every ``REPEAT_S`` seconds."""

    def __init__(self, store: Store, runner: TaskRunner, changed: asyncio.Event) -> None:
        self._store = store
        self._runner = runner
        self._changed = changed

    async def run(self) -> None:
        """Publish the tasks until cancelled. If the store is not available, try again in the next round."""
        while True:
            self._changed.clear()
            rows = [row(record) for record in self._runner.latest()]
            try:
                await self._store.publish(KEY, msgspec.json.encode(rows), TTL_S)
            except KvorumError as error:
                log.info("can't publish the tasks: %s", error)
            try:
                async with asyncio.timeout(REPEAT_S):
                    await self._changed.wait()
            except TimeoutError:
                continue
            await asyncio.sleep(SETTLE_S)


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
