"""Detects a slow disk or a frozen process.

A slow disk on one node delays the whole cluster, because each write waits for all members.

A freeze of more than ``PAUSE_SECONDS`` counts as a loss of quorum, for two reasons:

- The node may still believe that it has quorum, although the other nodes have continued without it.
- The QDevice may have given its vote to another partition. That partition waits only a limited time for this
  node to notice the loss, and then counts the vote (``group.qdevice_settling``).
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

PAUSE_SECONDS = 2.0
"""The longest time that the process may be frozen, in seconds. After a longer pause, the replica leaves the
group and joins it again.
"""
SLOW_SECONDS = 5.0
"""The longest time that a disk write may take, in seconds. If a write takes longer, the node leaves the
group.
"""
TRANSFER_SECONDS = 30.0
"""The longest time that writing the data from a view change to disk may take, in seconds.

It is longer than ``SLOW_SECONDS``, because a member may have fetched the whole tree.
"""


@dataclass(slots=True)
class _PendingWrite:
    serial: int
    since: float | None
    limit: float


class StallDetector:
    """Tracks how long records have been waiting for the disk, and the time between ``Clock`` events.

    Times are in seconds of a monotonic clock. ``serial`` is the serial number of a record.
    """

    def __init__(self) -> None:
        self._now: float | None = None
        self._unsynced: deque[_PendingWrite] = deque()

    @property
    def synced_all(self) -> bool:
        """Whether everything that was passed to the disk is written."""
        return not self._unsynced

    def mark_submitted(self, serial: int, limit: float = SLOW_SECONDS) -> None:
        """Note that the record ``serial`` was passed to the disk. It is overdue after ``limit`` seconds."""
        self._unsynced.append(_PendingWrite(serial, self._now, limit))

    def mark_synced(self, serial: int) -> None:
        """Note that all records up to the serial number ``serial`` are on disk."""
        while self._unsynced and self._unsynced[0].serial <= serial:
            self._unsynced.popleft()

    def advance_clock(self, now: float) -> float:
        """Set the time; returns the seconds since the last call."""
        before, self._now = self._now, now
        return 0.0 if before is None else now - before

    def overdue_seconds(self) -> float:
        """Returns how many seconds the oldest overdue record has waited, or 0 if no record is overdue."""
        if self._now is None:
            return 0.0
        for write in self._unsynced:
            if write.since is None:
                write.since = self._now
            if self._now - write.since > write.limit:
                return self._now - write.since
        return 0.0
