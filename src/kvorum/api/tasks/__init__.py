"""Runs tasks: long operations with an id (UPID), a log that can be followed, and a recorded result."""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr

if TYPE_CHECKING:
    from kvorum.api.tasks.permissions import may_access_task
    from kvorum.api.tasks.record import OK, TaskRecord
    from kvorum.api.tasks.runner import TaskRunner

__all__ = ["OK", "TaskRecord", "TaskRunner", "may_access_task"]

__getattr__ = lazy_getattr(
    __name__, {"permissions": "may_access_task", "record": "OK TaskRecord", "runner": "TaskRunner"}
)
