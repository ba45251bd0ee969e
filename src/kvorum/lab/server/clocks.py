"""Keeps the clocks of a lab's servers in step, by pausing each server that is ahead.

A server's clock counts its instructions while it is busy, and follows the host's clock while it is idle. So a
busy server falls behind an idle one by minutes. The idle server would then take its peer for dead, and
``pvecm add`` would refuse the difference. With the pauses, all servers share one slow time, to within about a
second.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Protocol

POLL_S = 0.05


class Clocked(Protocol):
    """A machine whose clock stands still while it is held."""

    async def read_clock(self) -> datetime | None:
        """Returns the machine's time, or ``None`` if the machine is off or frozen."""

    async def hold(self, held: bool) -> None:
        """Pause the machine, or let it continue."""


def ahead(clocks: Mapping[int, datetime]) -> set[int]:
    """Returns the keys of all clocks that show a later time than the slowest clock."""
    slowest = min(clocks.values(), default=None)
    return {key for key, time in clocks.items() if time != slowest}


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
            early = ahead(clocks)
            await asyncio.gather(*(machines[index].hold(index in early) for index in clocks))
            await asyncio.sleep(POLL_S)  # QEMU has no event for the tick of its clock
