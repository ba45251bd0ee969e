"""Removes old task logs, so that their number and their size have a limit."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Container, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from kvorum.core.reconciler import Reconciler

MAX_LOGS = 30_000
"""The number of logs to keep. The files ``index`` and ``index.1`` together list about half as many tasks."""
SMALL_BYTES = 32 << 10
LARGE_LOGS_BYTES = 512 << 20
"""The room for all logs that exceed ``SMALL_BYTES``. So a few huge logs can't displace the small ones."""
ROUND_BYTES = 32 << 20
"""Old logs are removed whenever tasks have written this much. Each log counts as ``SMALL_BYTES`` or more."""


class Log(NamedTuple):
    """The file of a task's log."""

    modified_ns: int
    path: Path
    size_bytes: int


def surplus(logs: Iterable[Log], needed: Container[str]) -> Iterator[Log]:
    """Yields the oldest logs that exceed the limits, except those of the tasks in ``needed``."""
    count = large_bytes = 0
    for log in sorted(logs, reverse=True):
        is_large = log.size_bytes > SMALL_BYTES
        large_bytes += log.size_bytes if is_large else 0
        is_surplus = count >= MAX_LOGS or (is_large and large_bytes > LARGE_LOGS_BYTES)
        if is_surplus and log.path.name not in needed:
            yield log
        else:
            count += 1


class OldLogs:
    """Removes the surplus logs in ``directory``. ``needed`` returns the UPIDs whose logs must stay."""

    def __init__(self, directory: Path, needed: Callable[[], Container[str]]) -> None:
        self._directory = directory
        self._needed = needed
        self._new_bytes = 0
        self.reconciler = Reconciler("old task logs", self._tidy)

    def count(self, size_bytes: int) -> None:
        """Count the log of a task that has ended."""
        self._new_bytes += max(size_bytes, SMALL_BYTES)
        if self._new_bytes >= ROUND_BYTES:
            self.reconciler.wake()

    async def _tidy(self) -> None:
        self._new_bytes = 0
        await asyncio.to_thread(self._remove, self._needed())

    def _logs(self) -> Iterator[Log]:
        for path in self._directory.glob("[0-9A-F]/UPID:*"):
            with contextlib.suppress(OSError):
                status = os.lstat(path)
                yield Log(status.st_mtime_ns, path, status.st_size)

    def _remove(self, needed: Container[str]) -> None:
        for log in surplus(self._logs(), needed):
            with contextlib.suppress(OSError):  # the next task reports a failing disk
                log.path.unlink()
