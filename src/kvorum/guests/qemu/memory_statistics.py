"""Reads the figures that a guest's balloon driver reports about its memory.

QEMU asks the driver regularly once it has been told to, and keeps the last answer (QEMU's manual, "Virtio
balloon memory statistics"). A migration does not carry this order along, and older daemons did not give it.
So every daemon gives it to every QEMU that it connects to.

The heartbeat fetches the figures. That costs QEMU twice as much as a question about its status. So a node
with many guests fetches each one's less often, and its total cost stays the same.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from kvorum.core.guest_errors import QmpRefused
from kvorum.guests.qemu.qmp import Monitor

POLL_EVERY_S = 10
STALE_AFTER_S = 60
GUESTS_PER_ROUND = 100
"""How many guests' figures a node fetches in one round. With more guests, all times grow in proportion."""
_DEVICE = "/machine/peripheral/balloon0"
_LARGEST = 1 << 62
"""The limit for a plausible value. QEMU gives -1 or 2**64 - 1 for a figure that the guest does not report."""
_API_NAMES = {
    "stat-total-memory": "total_mem",
    "stat-free-memory": "free_mem",
    "stat-swap-in": "mem_swapped_in",
    "stat-swap-out": "mem_swapped_out",
    "stat-major-faults": "major_page_faults",
    "stat-minor-faults": "minor_page_faults",
}


@dataclass(frozen=True, slots=True)
class Report:
    """One answer of the driver. Sizes are in bytes."""

    total: int
    free: int
    at: int
    """The node's Unix time at which QEMU got the answer."""
    figures: Mapping[str, int]
    """All reported figures, under their names in the API's ``ballooninfo``."""

    @classmethod
    def parse(cls, answer: Mapping[str, Any]) -> Report | None:
        """Reads the property ``guest-stats``. Returns ``None`` if it has no plausible total and free size."""
        stats = answer["stats"]
        figures = {name: stats[key] for key, name in _API_NAMES.items() if 0 <= stats.get(key, -1) < _LARGEST}
        total, free = figures.get("total_mem", 0), figures.get("free_mem", _LARGEST)
        return cls(total, free, answer["last-update"], figures) if free < total else None


class MemoryStatistics:
    """The last report of one guest."""

    def __init__(self) -> None:
        self.has_balloon = True
        """False once QEMU has said that it has no balloon device."""
        self._rounds = 1
        """The number of rounds from one reading to the next."""
        self._skipped = 0
        self._polling_s = 0
        self._report: Report | None = None

    def share_with(self, guests: int) -> None:
        """Adapt the pace to the number of guests that run on the node."""
        self._rounds = max(1, math.ceil(guests / GUESTS_PER_ROUND))

    async def read_if_due(self, monitor: Monitor, deadline_s: float) -> bool:
        """Do one round, and return whether QEMU was asked. Raises ``QmpLost`` or ``QmpLate``."""
        self._skipped += 1
        if not self.has_balloon or (self._polling_s and self._skipped < self._rounds):
            return False
        self._skipped = 0
        try:
            if (seconds := POLL_EVERY_S * self._rounds) != self._polling_s:
                order = {"path": _DEVICE, "property": "guest-stats-polling-interval", "value": seconds}
                await monitor.execute("qom-set", order, deadline_s=deadline_s)
                self._polling_s = seconds
            question = {"path": _DEVICE, "property": "guest-stats"}
            self._report = Report.parse(await monitor.execute("qom-get", question, deadline_s=deadline_s))
        except QmpRefused:
            self.has_balloon = False
        return True

    def current(self, now: float) -> Report | None:
        """Returns the last report, unless it is stale at the Unix time ``now``."""
        report = self._report
        return report if report and abs(now - report.at) <= STALE_AFTER_S * self._rounds else None
