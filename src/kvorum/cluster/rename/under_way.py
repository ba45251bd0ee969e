"""Finds out whether any node is being renamed, by searching the task lists that the nodes publish."""

from __future__ import annotations

import time

from kvorum.core.ids import Upid
from kvorum.store import Store
from kvorum.tasks.cluster_tasks import cluster_rows
from kvorum.tasks.record import kind, record_of

TASK = "noderename"
"""The task type of a rename. In the task's UPID, ``node`` is the old name and ``id`` is the new name."""
MAX_RENAME_S = 300
"""If the result of a rename task is unknown, the task counts as running until it is this many seconds old."""


def running_rename(store: Store) -> Upid | None:
    """Returns the task of a running rename, or ``None``.

    The task list can have two rows for one rename. The node publishes the first row under its old name, and
    the result in that row stays unknown. It publishes the real result in a second row, under its new name.
    """
    tasks = [record_of(row) for row in cluster_rows(store) if row["type"] == TASK]
    ended = {task.upid for task in tasks if kind(task) not in ("running", "unknown")}
    for task in tasks:
        recent = time.time() - task.upid.starttime < MAX_RENAME_S
        if task.upid not in ended and (task.endtime is None or recent):
            return task.upid
    return None
