"""Detects that this process was frozen, or that its disk is slow, from ``Clock`` events.

A pause matters because a frozen member may still believe that it has quorum while the others have continued
without it. The settling time of a QDevice's vote also assumes that nodes notice the loss of that vote in
time. So a pause of more than ``PAUSE_SECONDS`` counts as a loss of quorum. A slow disk matters because all
members wait for it.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

PAUSE_SECONDS = 2.0
"""The longest pause after which a replica remains a member, in seconds."""
SLOW_SECONDS = 5.0
"""The longest time that a write may take on this node's disk before the node leaves, in seconds."""
TRANSFER_SECONDS = 30.0
"""Like ``SLOW_SECONDS``, but for the data that is fetched in a view change, which may be the whole tree."""


@dataclass(slots=True)
class _Handed:
    serial: int
    since: float | None
    limit: float
    place: int | None = None


class StallDetector:
    """Tracks how long records have been waiting for the disk, and the time between ``Clock`` events.

    Times are monotonic seconds. ``place`` is a sequence number of the view (``sequence_buffer``).
    """

    def __init__(self) -> None:
        self._now: float | None = None
        self._unsynced: deque[_Handed] = deque()

    @property
    def synced_all(self) -> bool:
        """Whether everything that was passed to the disk is written."""
        return not self._unsynced

    def handed(self, serial: int, limit: float = SLOW_SECONDS) -> None:
        """Note that the record ``serial`` went to the disk, which may take ``limit`` seconds."""
        self._unsynced.append(_Handed(serial, self._now, limit))

    def completes(self, place: int) -> bool:
        """Mark the newest record as the last one of the message ``place``.

        Returns whether all records are already on disk.
        """
        if self._unsynced:
            self._unsynced[-1].place = place
        return not self._unsynced

    def synced(self, serial: int) -> int | None:
        """Note that the records up to ``serial`` are on disk.

        Returns the sequence number of the last message whose records are now all on disk, or ``None`` if
        these records complete no message.
        """
        place = None
        while self._unsynced and self._unsynced[0].serial <= serial:
            handed = self._unsynced.popleft()
            place = place if handed.place is None else handed.place
        return place

    def pause(self, now: float) -> float:
        """Set the time; returns the seconds since the last call."""
        before, self._now = self._now, now
        return 0.0 if before is None else now - before

    def late(self) -> float:
        """Returns the seconds that the oldest overdue record has waited for the disk, or 0 without one."""
        if self._now is None:
            return 0.0
        for handed in self._unsynced:
            if handed.since is None:
                handed.since = self._now
            if self._now - handed.since > handed.limit:
                return self._now - handed.since
        return 0.0
