"""Waits for the first of several tasks, and cancels the others."""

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
