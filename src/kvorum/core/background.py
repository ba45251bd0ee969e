"""Keeps hold of tasks that run beside their caller. For lasting work, use a ``Reconciler``."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Coroutine

from kvorum.core.waiting import until_done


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


async def to_its_end[T](work: Awaitable[T]) -> T:
    """Like ``asyncio.shield``, but a cancelled caller first waits for the work, and drops its result."""
    future = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        await until_done(future)
        raise


@contextlib.asynccontextmanager
async def cancelled_on_exit(*tasks: asyncio.Task[object]) -> AsyncIterator[None]:
    """Cancel the tasks when the block ends, and wait until they have ended."""
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
