"""Limits how many runs read large disks in full at once. The others wait without a point in time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestLocked

PLACES = 8
LARGE_BYTES = 1 << 30


class _Crowded(GuestLocked):
    """All places are taken."""


class Places:
    """The places of one node."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(PLACES)
        self._has_place: dict[str, bool] = {}
        """The jobs within ``run``."""
        self.waiting = set[str]()

    async def run[T](self, job: str, log: TaskLog, attempt: Callable[[], Awaitable[T]]) -> T:
        """Carry out a job's run. If it gets no place, wait for one, and begin the run again."""
        self._has_place[job] = False
        try:
            try:
                return await attempt()
            except _Crowded as error:
                log.line(f"waiting, because {error}")
            self.waiting.add(job)
            self._has_place[job] = await self._free.acquire()
            self.waiting.discard(job)
            return await attempt()
        finally:
            self.waiting.discard(job)
            if self._has_place.pop(job, False):
                self._free.release()

    async def take(self, job: str, size_bytes: int) -> None:
        """Get a place for a run that reads so much in full, or end its attempt. A rollback needs none."""
        if size_bytes > LARGE_BYTES and not self._has_place.get(job, True):
            if self._free.locked():
                raise _Crowded(f"{PLACES} other jobs are copying or comparing whole disks")
            self._has_place[job] = await self._free.acquire()
