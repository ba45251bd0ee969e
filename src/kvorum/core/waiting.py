"""Waits for tasks: for the first of several, or for the end of one."""

from __future__ import annotations

import asyncio
from typing import Any


async def until_first(
    *tasks: asyncio.Future[Any], timeout_s: float | None = None
) -> set[asyncio.Future[Any]]:
    """Wait until a task has finished or ``timeout_s`` seconds have passed, and return the finished tasks.

    The other tasks are cancelled and awaited, even if the caller is cancelled. This function does not raise a
    task's exception; call the task's ``result()`` to get it.
    """
    try:
        done, _ = await asyncio.wait(tasks, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return done


async def until_done(task: asyncio.Future[Any]) -> None:
    """Wait for a task's end in a ``finally`` block. The task goes on if the caller is cancelled.

    The caller's own error may keep it from asking for the result. The task's error is then not logged.
    """
    task.add_done_callback(lambda task: task.cancelled() or task.exception())
    await asyncio.wait({task})
