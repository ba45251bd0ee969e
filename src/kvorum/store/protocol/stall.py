"""Detects a slow disk or a frozen process.

A slow disk on one node delays the whole cluster, because each write waits for all members.

A freeze of more than ``PAUSE_SECONDS`` counts as a loss of quorum, for two reasons:

- The other nodes may have continued without this node.
- The QDevice may have moved its vote to another partition. That partition starts to use the vote after a
  delay (``group.qdevice_settling``), even if this node is still frozen.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

PAUSE_SECONDS = 2.0
"""If the store's process freezes for more than this many seconds, the node leaves the store's group.

The node then rejoins. The group consists of the nodes that replicate the store.
"""
SLOW_SECONDS = 5.0
"""If a disk write takes more than this many seconds, the node leaves the store's group.

The group consists of the nodes that replicate the store.
"""
TRANSFER_SECONDS = 30.0
"""The time limit in seconds for saving the store to disk after a membership change.

After such a change, a node may have to save all of the store's files in one write. So this limit is higher
than ``SLOW_SECONDS``.
"""


@dataclass(slots=True)
class _PendingWrite:
    serial: int
    since: float | None
    limit: float


class StallDetector:
    """Detects a slow disk or a frozen process.

    For the disk, it measures how long each write has been pending. A write is identified by its serial number
    (``serial``). For the process, it measures the time between ``Clock`` events. All times are in seconds of
    a monotonic clock.
    """

    def __init__(self) -> None:
        self._now: float | None = None
        self._unsynced: deque[_PendingWrite] = deque()

    @property
    def synced_all(self) -> bool:
        """Whether everything that was passed to the disk is written."""
        return not self._unsynced

    def mark_submitted(self, serial: int, limit: float = SLOW_SECONDS) -> None:
        """Note that the disk write ``serial`` has begun. It is overdue after ``limit`` seconds."""
        self._unsynced.append(_PendingWrite(serial, self._now, limit))

    def mark_synced(self, serial: int) -> None:
        """Note that all disk writes up to the serial number ``serial`` are complete."""
        while self._unsynced and self._unsynced[0].serial <= serial:
            self._unsynced.popleft()

    def advance_clock(self, now: float) -> float:
        """Set the time; returns the seconds since the last call."""
        before, self._now = self._now, now
        return 0.0 if before is None else now - before

    def overdue_seconds(self) -> float:
        """Returns the age in seconds of the oldest disk write that is past its time limit; 0 if none is."""
        if self._now is None:
            return 0.0
        for write in self._unsynced:
            if write.since is None:
                write.since = self._now
            if self._now - write.since > write.limit:
                return self._now - write.since
        return 0.0
