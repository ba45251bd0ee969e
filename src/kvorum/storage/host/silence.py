"""Cancels work on files whose file system has stopped answering, such as a dead NFS mount."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Coroutine, Sequence
from pathlib import Path
from typing import Any

from kvorum.core import clock
from kvorum.core.reconciler import until
from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs
from kvorum.storage.host.programs import ProgramFailed, ProgramTimedOut

CHECK_EVERY_S = 10.0
ANSWER_DEADLINE_S = 5.0
UNRESPONSIVE_TIMEOUT_S = 60.0
"""How long a file system may be unresponsive before the work on it is cancelled."""
CLEANUP_TIMEOUT_S = 15.0
"""How long cancelled work may take to clean up."""


async def run_with_watchdog[T](watchdog: Coroutine[Any, Any, str], work: Coroutine[Any, Any, T]) -> T:
    """Await ``work`` and return its result, unless the storage stops answering first.

    ``watchdog`` is a coroutine that watches the storage. If the storage stops answering, ``watchdog`` returns
    an error message. This function then cancels ``work`` and raises ``StorageError`` with that message.
    """
    work_task, watchdog_task = asyncio.ensure_future(work), asyncio.ensure_future(watchdog)
    try:
        await asyncio.wait({work_task, watchdog_task}, return_when=asyncio.FIRST_COMPLETED)
        if work_task.done():
            return work_task.result()
        raise StorageError(await watchdog_task)
    finally:
        for task in (work_task, watchdog_task):
            task.cancel()
        await asyncio.wait({work_task, watchdog_task}, timeout=CLEANUP_TIMEOUT_S)


async def wait_until_unresponsive(paths: Sequence[Path]) -> str:
    """Watch the file systems that contain ``paths``, and return an error message if one stops answering.

    The function returns only when a file system has not answered for ``UNRESPONSIVE_TIMEOUT_S``.
    """
    last_answer_at = dict.fromkeys(paths, time.monotonic())

    async def failure() -> str:
        for path in paths:
            if await asyncio.to_thread(_answers, path):
                last_answer_at[path] = time.monotonic()
            elif time.monotonic() - last_answer_at[path] > UNRESPONSIVE_TIMEOUT_S:
                return f"the file system of '{path}' does not answer; check whether its server is on"
        return ""

    await clock.sleep(CHECK_EVERY_S)
    return await until(failure, every_s=CHECK_EVERY_S)


def _answers(path: Path) -> bool:
    """Returns whether a file system answers. The check runs in a process that can be killed."""
    try:
        programs.run(("stat", "--file-system", "--", str(path)), ANSWER_DEADLINE_S)
    except ProgramTimedOut:
        return False
    except ProgramFailed:
        return True  # an error such as a missing path is still an answer
    return True
