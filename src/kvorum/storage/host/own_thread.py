"""Runs a call that may hang in a thread of its own, so that it takes none of the daemon's shared threads."""

from __future__ import annotations

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable


async def in_own_thread[T](function: Callable[[], T]) -> T:
    """Returns the function's result. After a cancellation, the thread runs on and its result is dropped."""
    future = concurrent.futures.Future[T]()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, name="own", daemon=True).start()
    return await asyncio.wrap_future(future)
