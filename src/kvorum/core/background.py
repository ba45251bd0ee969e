"""Runs tasks in the background, and starts a daemon's endless loop again after an unexpected error.

A plain asyncio task ends silently when it fails. Without these restarts, one error such as a full disk could
stop scheduled backups or replication until the daemon's next start.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine

log = logging.getLogger(__name__)

RESTART_S = 10.0
"""How long to wait before restarting a background loop that has failed, in seconds."""


def start_task(
    work: Coroutine[object, None, None], *, keep_in: set[asyncio.Task[None]], name: str | None = None
) -> asyncio.Task[None]:
    """Run ``work`` in a new task, and keep the task in the set ``keep_in`` until the task ends.

    The event loop holds only weak references to tasks, so the set protects the task from the garbage
    collector. The caller can also use the set to cancel or await its unfinished tasks.
    """
    task = asyncio.create_task(work, name=name)
    keep_in.add(task)
    task.add_done_callback(keep_in.discard)
    return task


def keep_running(name: str, loop: Callable[[], Awaitable[object]]) -> asyncio.Task[None]:
    """Run ``loop`` in a new task until it returns or the task is cancelled.

    If ``loop`` raises an exception, log it, and start ``loop`` again after ``RESTART_S`` seconds.
    """

    async def run() -> None:
        while True:
            try:
                await loop()
                return
            except Exception:
                log.exception("'%s' failed and starts again in %g s", name, RESTART_S)
            await asyncio.sleep(RESTART_S)

    return asyncio.create_task(run(), name=name)


@contextlib.asynccontextmanager
async def cancelled_on_exit(*tasks: asyncio.Task[object]) -> AsyncIterator[None]:
    """Cancel the tasks when the block ends, and wait until they have ended."""
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
