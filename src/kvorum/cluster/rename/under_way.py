"""Finds out whether any node is being renamed, by searching the task lists that the nodes publish."""

from __future__ import annotations

import time

from kvorum.api.tasks.cluster_tasks import cluster_rows
from kvorum.api.tasks.record import kind, record_of
from kvorum.core.ids import Upid
from kvorum.store import Store

TASK = "noderename"
"""The type of the task that renames a node.

In the task's UPID, ``node`` is the old name and ``id`` is the new name.
"""
MAX_RENAME_S = 300
"""If the result of a rename task is unknown, the task counts as running until it is this many seconds old."""


def running_rename(store: Store) -> Upid | None:
    """Returns the UPID of a task that is renaming a node, or ``None`` if there is none.

    Such a task can appear twice in the cluster's task list, because the node publishes it under both its old
    and its new name. Only the row under the new name gets the task's result.
    """
    tasks = [record_of(row) for row in cluster_rows(store) if row["type"] == TASK]
    ended = {task.upid for task in tasks if kind(task) not in ("running", "unknown")}
    for task in tasks:
        recent = time.time() - task.upid.starttime < MAX_RENAME_S
        if task.upid not in ended and (task.endtime is None or recent):
            return task.upid
    return None
