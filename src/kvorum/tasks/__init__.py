"""Runs tasks: long operations with an id (UPID), a log that can be followed, and a recorded result."""

from kvorum.tasks.permissions import may_access_task
from kvorum.tasks.record import OK, TaskRecord
from kvorum.tasks.runner import TaskRunner

__all__ = ["OK", "TaskRecord", "TaskRunner", "may_access_task"]
