"""Keeps the clocks of a lab's servers in step, by pausing each server that is ahead.

A server's clock counts its instructions while it is busy, and follows the host's clock while it is idle. So a
busy server falls behind an idle one by minutes. The idle server would then take its peer for dead, and
``pvecm add`` would refuse the difference. With the pauses, all servers share one slow time, to within a tenth
of a second, which Corosync and HA's heartbeat tolerate.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Protocol

POLL_S = 0.05
LEAD = timedelta(milliseconds=30)
"""How far a server may be ahead of the slowest. Without a lead, only one server would run at a time."""
_TIMER_HZ = 3_579_545
_TIMER_TICKS = 1 << 24


class Clocked(Protocol):
    """A machine whose clock stands still while it is held."""

    async def read_clock(self) -> datetime | None:
        """Returns the machine's time, or ``None`` if the machine is off or frozen."""

    async def hold(self, held: bool) -> None:
        """Pause the machine, or let it continue."""


def uptime(whole_seconds: timedelta, timer: int) -> timedelta:
    """Returns how long a machine has run, from its real-time clock and its ACPI timer.

    The real-time clock shows only whole seconds. The timer is exact, but starts again every 4.7 s. Until the
    firmware has enabled the timer, all its bits are set.
    """
    if timer >= _TIMER_TICKS:
        return whole_seconds
    rounds = round(((whole_seconds.total_seconds() + 0.5) * _TIMER_HZ - timer) / _TIMER_TICKS)
    return timedelta(seconds=(rounds * _TIMER_TICKS + timer) / _TIMER_HZ)


class SharedClock:
    """The time that all servers of a lab share."""

    def __init__(self) -> None:
        self._slowest: datetime | None = None

    def now(self) -> datetime:
        """Returns the time of the running servers, or the host's time if none runs."""
        return self._slowest or datetime.now(UTC)

    async def keep_in_step(self, machines: Sequence[Clocked]) -> None:
        """Hold the machines that are ahead, until this task is cancelled."""
        while True:
            readings = await asyncio.gather(*(machine.read_clock() for machine in machines))
            clocks = {index: time for index, time in enumerate(readings) if time is not None}
            self._slowest = min(clocks.values(), default=None)
            limit = self.now() + LEAD
            await asyncio.gather(*(machines[index].hold(time > limit) for index, time in clocks.items()))
            await asyncio.sleep(POLL_S)  # QEMU has no event for the tick of its clock
