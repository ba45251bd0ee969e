"""Lets many callers that ask a storage the same question at once share its answers."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable


class SharedListing[T]:
    """Runs one listing at a time. All callers that arrive meanwhile share the next one.

    So each caller sees all changes that were made before its call.
    """

    def __init__(self) -> None:
        self._lock, self._ticks = asyncio.Lock(), itertools.count()
        self._last: tuple[int, T] | None = None
        """The last result, which is good for the callers that came before a tick."""

    async def get(self, listing: Callable[[], Awaitable[T]], hangs: Callable[[], bool]) -> T:
        """Returns a result of ``listing``. If the storage ``hangs`` after one, all who wait get that one."""
        called = next(self._ticks)
        async with self._lock:
            if self._last is None or self._last[0] < called:
                began, result = next(self._ticks), await listing()
                self._last = next(self._ticks) if hangs() else began, result
            return self._last[1]
