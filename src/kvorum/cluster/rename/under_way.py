"""Finds a rename that is running on any node, in the tasks that the nodes publish."""

from __future__ import annotations

import time

from kvorum.core.ids import Upid
from kvorum.store import Store
from kvorum.tasks.cluster_tasks import cluster_rows
from kvorum.tasks.record import kind, record_of

TASK = "noderename"
"""The type of a rename's task. The task's node is the old name, and its id is the new name."""
LONGEST_S = 300
"""Seconds after which a rename without a known result no longer counts as running."""


def running_rename(store: Store) -> Upid | None:
    """Returns the task of a running rename, or ``None``.

    The node's old name goes offline during a rename, so the task list shows an unknown result for the task.
    That row stays in the list. The node publishes the real result under its new name.
    """
    tasks = [record_of(row) for row in cluster_rows(store) if row["type"] == TASK]
    ended = {task.upid for task in tasks if kind(task) not in ("running", "unknown")}
    for task in tasks:
        recent = time.time() - task.upid.starttime < LONGEST_S
        if task.upid not in ended and (task.endtime is None or recent):
            return task.upid
    return None
