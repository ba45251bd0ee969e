"""Simulates a node's watchdogs with the behaviour of the real drivers.

``tests/soak/hardware/test_watchdog_drivers.py`` checks this behaviour on Debian's kernel.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.ha.fencing import watchdogs
from kvorum.ha.fencing.watchdogs import Driver


@dataclass(frozen=True, slots=True)
class Chip:
    """A watchdog, with what its driver says and what it really does."""

    driver: Driver
    expiries: int
    """How often the timer expires before the reset."""


SOFTDOG = Chip(Driver("softdog", watchdogs.SOFTDOG, 5, 2), 1)
I6300ESB = Chip(Driver("i6300esb", "i6300ESB timer", 5, 2), 1)
ITCO = Chip(Driver("iTCO_wdt", "iTCO_wdt", 5, 3), 2)
FIRMWARE = Chip(Driver("wdat_wdt", "wdat_wdt", 8, 8), 2)
"""Stands for a watchdog whose firmware has a long minimum. Its late reset is assumed, not measured."""


@dataclass(frozen=True, slots=True)
class Equipment:
    """The watchdogs that a node has during one boot."""

    chips: tuple[Chip, ...] = (SOFTDOG,)
    held: bool = True
    """Whether systemd holds the devices open. If not, the end of pve-ha-lrm feeds them."""

    def plan(self) -> watchdogs.Plan:
        """Returns what pve-ha-lrm believes about these watchdogs."""
        return watchdogs.choose([chip.driver for chip in self.chips], held=self.held)

    def real_reset_s(self, *, short: bool) -> float:
        """Returns the real time from a feeding to the reset."""
        armed = self.plan().drivers
        return min(
            chip.expiries * (chip.driver.short_timeout if short else chip.driver.timeout)
            for chip in self.chips
            if chip.driver in armed
        )


MIXED = (
    Equipment((SOFTDOG, ITCO)),
    Equipment((ITCO,)),
    Equipment((I6300ESB,)),
    Equipment((FIRMWARE,)),
    Equipment((SOFTDOG,), held=False),
)
"""The equipments among which each boot chooses, in a cluster with ``Shape.watchdogs``."""
