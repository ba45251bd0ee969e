"""Runs a daemon's endless loops, and starts a loop again after an unexpected error.

A plain asyncio task ends silently when it fails. Without these restarts, one error such as a full disk could
stop scheduled backups or replication until the daemon's next start.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable

log = logging.getLogger(__name__)

RESTART_S = 10.0
"""How long to wait before restarting a background loop that has failed, in seconds."""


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
