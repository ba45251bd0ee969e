"""Runs calls that may hang (on a dead storage) in threads, and remembers their last results.

A thread that is blocked in the kernel can't be ended. So each ``Probe`` runs at most one thread, and starts
no other while that one hangs. The threads are daemon threads, so they don't keep the process from exiting.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Answer(Generic[T]):
    """The result of a probe: the last known value, its age in seconds, and the error if this probe failed."""

    value: T | None
    age_s: float
    error: str = ""


class Probe(Generic[T]):
    """Runs a function that may hang in a thread, and remembers its last result."""

    def __init__(self, name: str, question: Callable[[], T], silence: str = "") -> None:
        """``question`` is the function to run, and ``silence`` the error message for when it hangs.

        The default message says that ``name`` did not answer within the deadline.
        """
        self._name = name
        self._silence = silence
        self._question = question
        self._value: T | None = None
        self._time = 0.0
        self._running: asyncio.Future[T] | None = None

    async def ask(self, deadline_s: float) -> Answer[T]:
        """Runs the function, or joins a run in progress, and returns the result.

        After a failure or at the deadline, returns the last known value together with the error.
        """
        if self._running is None:
            self._running = self._begin()
        running = self._running
        await asyncio.wait({running}, timeout=deadline_s)
        try:
            if not running.done():
                raise TimeoutError
            self._value = running.result()
            self._time = time.monotonic()
            self._running = None
            return Answer(self._value, 0.0)
        except TimeoutError:
            error = self._silence or f"{self._name} did not answer within {deadline_s:g} s"
        except Exception as failure:
            self._running = None
            error = str(failure)
        return Answer(self._value, time.monotonic() - self._time if self._value is not None else 0.0, error)

    def _begin(self) -> asyncio.Future[T]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        future.add_done_callback(lambda done: done.cancelled() or done.exception())

        def settle(value: T | None, error: Exception | None) -> None:
            if not future.done():
                if error is not None:
                    future.set_exception(error)
                else:
                    future.set_result(value)  # type: ignore[arg-type]  # the question's own result

        def run() -> None:
            value, error = None, None
            try:
                value = self._question()
            except Exception as failure:
                error = failure
            try:
                loop.call_soon_threadsafe(settle, value, error)
            except RuntimeError:
                return  # the loop is closed, so nobody is waiting

        threading.Thread(target=run, name=f"probe {self._name}", daemon=True).start()
        return future
