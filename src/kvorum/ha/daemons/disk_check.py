"""Checks whether this node's system disk still accepts writes.

If the system disk hangs or has become read-only, the node may remain a cluster member for a long time, but it
can neither start nor stop guests. The check writes to the disk from a child process, so a hanging disk can't
block the HA daemon.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from kvorum.core import programs

FILE = "ha-disk-check"
INTERVAL_S = 10.0
WRITE_TIMEOUT_S = 30.0
"""The node counts as broken when no write has succeeded for this many seconds."""

CLOSE_S = 1.0


class DiskCheck:
    """Tests the system disk with periodic writes. The caller must call ``start_if_due`` once a second."""

    def __init__(self, folder: Path, clock: Callable[[], float]) -> None:
        self._file, self._clock = folder / FILE, clock
        self._started_at: float | None = None
        self._succeeded_at = clock()
        self._task: asyncio.Task[None] | None = None
        self._last_error = "it does not answer"
        self.has_succeeded = False
        """Whether a write has succeeded since the daemon started."""

    def start_if_due(self) -> None:
        """Start the next test write if it is due and the previous write has finished."""
        now = self._clock()
        if self._task is not None and not self._task.done():
            return
        if self._started_at is None or now - self._started_at >= (INTERVAL_S if self.has_succeeded else 1.0):
            self._started_at = now
            self._task = asyncio.create_task(self._write(), name="disk check")

    def pause(self) -> None:
        """Pause the check. The time without test writes does not count as a disk failure."""
        self._started_at, self._succeeded_at = None, self._clock()

    async def close(self) -> None:
        """Wait up to ``CLOSE_S`` seconds for a write in progress, then cancel it."""
        if self._task is not None:
            await asyncio.wait({self._task}, timeout=CLOSE_S)
            self._task.cancel()

    @property
    def problem(self) -> str:
        """The reason why the node has to be reset, or an empty string if the disk works."""
        elapsed = self._clock() - self._succeeded_at
        if elapsed <= WRITE_TIMEOUT_S:
            return ""
        return f"The system disk has not completed a write for {elapsed:.0f} s: {self._last_error}."

    async def _write(self) -> None:
        argv = (
            "dd",
            "if=/dev/zero",
            f"of={self._file}",
            "bs=512",
            "count=1",
            "conv=notrunc,fsync",
            "status=none",
        )
        try:
            result = await programs.run(argv, None, env={"PATH": "/usr/bin:/bin", "LC_ALL": "C"})
        except OSError as error:
            self._last_error = error.strerror or str(error)
            return
        text = result.errors.rpartition(": ")[2]
        if result.status == 0 or "No space left" in text or "quota" in text:
            self._succeeded_at, self.has_succeeded = self._clock(), True  # a full disk still answers
        else:
            self._last_error = text
