"""Runs storage functions in threads, because a dead storage can make them hang. Keeps their last results.

A thread that is blocked in the kernel can't be killed. So each ``Probe`` has at most one thread, and does not
start another while the first one hangs. The threads are daemon threads, so they don't keep the process from
exiting.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ProbeResult[T]:
    """The result of a probe: the last known value, its age in seconds, and the error if this probe failed."""

    value: T | None
    age_s: float
    error: str = ""


class Probe[T]:
    """Uses a thread to run a function that may hang, and remembers the function's last result."""

    def __init__(self, name: str, function: Callable[[], T], timeout_message: str = "") -> None:
        """Create a probe for ``function``.

        ``timeout_message`` is the error message to report if the function hangs. The default message says
        that ``name`` did not answer within the deadline.
        """
        self._name = name
        self._timeout_message = timeout_message
        self._function = function
        self._value: T | None = None
        self._value_time = 0.0
        self._running: asyncio.Future[T] | None = None

    @property
    def is_running(self) -> bool:
        """Whether the function has been started and has not ended yet."""
        return self._running is not None and not self._running.done()

    async def ask(self, deadline_s: float) -> ProbeResult[T]:
        """Run this probe's function and return the result. If the function is already running, wait for it.

        If the function raises or misses the deadline, the result contains the error and the last known value.
        """
        if self._running is None:
            self._running = self._start_thread()
        running = self._running
        try:
            await asyncio.wait({running}, timeout=deadline_s)
        except asyncio.CancelledError:
            running.add_done_callback(self._forget)  # the next caller would get an old result
            raise
        error = self._timeout_message or f"{self._name} did not answer within {deadline_s:g} s"
        if running.done():
            self._forget(running)
            if (failure := running.exception()) is None:
                self._value, self._value_time = running.result(), time.monotonic()
                return ProbeResult(self._value, 0.0)
            error = str(failure) or error
        return ProbeResult(
            self._value, time.monotonic() - self._value_time if self._value is not None else 0.0, error
        )

    def _forget(self, ended: asyncio.Future[T]) -> None:
        if self._running is ended:
            self._running = None

    def _start_thread(self) -> asyncio.Future[T]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        future.add_done_callback(lambda done: done.cancelled() or done.exception())

        def settle(value: T | None, error: Exception | None) -> None:
            if not future.done():
                if error is not None:
                    future.set_exception(error)
                else:
                    future.set_result(value)  # type: ignore[arg-type]  # the value is the function's result

        def run() -> None:
            value, error = None, None
            try:
                value = self._function()
            except Exception as failure:
                error = failure
            try:
                loop.call_soon_threadsafe(settle, value, error)
            except RuntimeError:
                return  # the loop is closed, so nobody is waiting

        threading.Thread(target=run, name=f"probe {self._name}", daemon=True).start()
        return future
