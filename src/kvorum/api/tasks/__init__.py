"""Runs tasks: long operations with an id (UPID), a log that can be followed, and a recorded result.

An API method with ``task=True`` only returns its ``Work``. Background work starts a task itself::

    base.tasks.start(Work("vzdump", "100", run), "root@pam")

A task ends with the daemon, so it must be safe to interrupt (``core/recovery.py``).
"""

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
