"""Calls fdatasync in a thread, so that a slow disk does not block the event loop."""

from __future__ import annotations

import asyncio
import logging
import os
import queue
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable

log = logging.getLogger(__name__)

OnDone = Callable[[OSError | None], None]
"""A callback that gets the error of a sync, or ``None`` on success. It runs in the event loop."""


class Flusher(ABC):
    """Syncs files to disk in the background, one at a time. Call all methods from the event loop's thread."""

    @abstractmethod
    def start(self, descriptor: int, on_done: OnDone) -> None:
        """Sync everything that was written to ``descriptor`` before this call.

        Only one sync may run at a time.
        """

    @abstractmethod
    def close(self) -> None:
        """Stop calling callbacks. This does not wait for a sync that is still running."""


class ThreadFlusher(Flusher):
    """Calls fdatasync(2) in a thread."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._queue: queue.SimpleQueue[tuple[int, OnDone] | None] = queue.SimpleQueue()
        self._closed = False
        threading.Thread(target=self._run, name="store-sync", daemon=True).start()

    def start(self, descriptor: int, on_done: OnDone) -> None:
        self._queue.put((descriptor, on_done))

    def close(self) -> None:
        self._closed = True
        self._queue.put(None)

    def _run(self) -> None:
        while (request := self._queue.get()) is not None:
            descriptor, on_done = request
            failure: OSError | None = None
            try:
                os.fdatasync(descriptor)
            except OSError as error:
                failure = error
            try:
                self._loop.call_soon_threadsafe(self._call_done, on_done, failure)
            except RuntimeError:
                log.debug("the event loop is closed already")
                return

    def _call_done(self, on_done: OnDone, error: OSError | None) -> None:
        if not self._closed:
            on_done(error)
