"""Chooses the watchdogs that a node arms, and calculates how late they can reset the node. Does no I/O.

    plan = choose(drivers, held=True)
    plan.drivers          # arm these
    plan.reset_s          # the node is reset at most this long after the last feeding

A driver's timeout is not the time until the reset, for two reasons:

- Some chips reset the machine only when their timer expires for the second time. Intel's do.
- The kernel feeds an armed watchdog when its file is closed. If the feeder is killed just before the reset,
  the timer starts again. This can't happen if systemd *holds* the file open beyond the feeder's end.

HA arms the kernel's software watchdog (softdog), whose time is exact, and a hardware watchdog beside it.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from kvorum.ha.fencing.timing import FAST, Timing

SOFTDOG = "Software Watchdog"
"""The identity that softdog reports."""
PUNCTUAL = frozenset({SOFTDOG, "i6300ESB timer"})
"""The identities of the drivers that are known to reset at their timeout. All others count twice."""
TOLERANCE = 1.1
"""A measured reset may be later than expected by this factor. ``Timing.margin`` covers the difference."""


@dataclass(frozen=True, slots=True)
class Driver:
    """A watchdog device of this node."""

    path: str
    identity: str
    """The name that the driver reports, such as ``iTCO_wdt``."""
    timeout: int = 0
    """The timeout that the driver sets when it is asked for the usual one, or 0 if that is not known."""
    short_timeout: int = 0
    """The same for the short timeout of ``timing=fast``."""
    obstacle: str = ""
    """Why HA can't use the device, as a sentence (otherwise empty)."""
    measured: float = 0.0
    """The measured time until the reset, divided by the timeout. 0 if nobody has measured it."""
    armed: bool = False
    """Whether an earlier run of pve-ha-lrm may have left the device armed."""

    @property
    def expiries(self) -> float:
        """The number of timeouts that can pass between the last feeding and the reset."""
        expected = 1 if self.identity in PUNCTUAL else 2
        return self.measured * TOLERANCE if self.measured > expected * TOLERANCE else expected

    def reset_s(self, timeout: float, *, held: bool) -> float:
        """Returns the longest time from the last feeding to the reset, if the device has this timeout."""
        return math.ceil(timeout * self.expiries) * (1.0 if held else 2.0)


@dataclass(frozen=True, slots=True)
class Plan:
    """The watchdogs that a node arms."""

    drivers: tuple[Driver, ...] = ()
    """softdog comes first."""
    reset_s: float = 0.0
    """The longest time from the last feeding to the reset, or 0 if the node has no usable watchdog."""
    short_reset_s: float = 0.0
    """The same with the timeouts of ``timing=fast``."""
    problem: str = ""
    """Why the node has no usable watchdog (otherwise empty)."""


def choose(drivers: Sequence[Driver], *, held: bool) -> Plan:
    """Returns the plan for a node with these devices: softdog, and the hardware that resets soonest.

    Devices that may still be armed are always included, because somebody must feed them.
    """
    usable = [driver for driver in drivers if not driver.obstacle]
    if not usable:
        return Plan(problem=" ".join(driver.obstacle for driver in drivers) or "It has no watchdog device.")
    chosen = [driver for driver in usable if driver.identity == SOFTDOG]
    hardware = [driver for driver in usable if driver.identity != SOFTDOG]
    hardware.sort(key=lambda driver: driver.reset_s(driver.timeout, held=held))
    chosen += [driver for driver in hardware if driver.armed] or hardware[:1]
    return Plan(
        tuple(chosen),
        reset_seconds(((driver, driver.timeout) for driver in chosen), held=held),
        reset_seconds(((driver, driver.short_timeout) for driver in chosen), held=held),
    )


def reset_seconds(timeouts: Iterable[tuple[Driver, float]], *, held: bool) -> float:
    """Returns the longest time from the last feeding to the reset, for devices that are fed together."""
    return min(driver.reset_s(timeout, held=held) for driver, timeout in timeouts)


def late_reason(timeouts: Iterable[tuple[Driver, float]], *, held: bool) -> str:
    """Returns sentences that say why devices with these timeouts reset a node as late as they do."""
    driver, timeout = min(timeouts, key=lambda pair: pair[0].reset_s(pair[1], held=held))
    sentences = [
        f"Its watchdog {driver.identity} can take {driver.reset_s(timeout, held=held):g} s to reset it."
    ]
    if not held:
        sentences.append("systemd does not hold the device open for pve-ha-lrm.")
    elif driver.identity != SOFTDOG:
        sentences.append("The kernel's softdog is not available.")
    return " ".join(sentences)


def short_times_obstacle(reset_s: float) -> str:
    """Returns why a node can't use ``timing=fast`` if its watchdog takes ``reset_s``, or "" if it can."""
    if reset_s <= FAST.watchdog:
        return ""
    return f"Its watchdog only resets it after {reset_s:g} s. Short times need {FAST.watchdog:g} s."


class Timeouts(Enum):
    """The two settings with which a node can arm its watchdogs."""

    USUAL = auto()
    SHORT = auto()


def allowed_reset_s(announced_s: float, usual: Timing, stored_s: float) -> float:
    """Returns the longest reset time with which a node may arm its watchdogs.

    ``announced_s`` is the time in the heartbeat that has renewed the node's lease. The other nodes forget
    that time when their daemons restart, and then assume the usual one. So the store must have a longer time
    first. ``stored_s`` is the time that the store has acknowledged for this node, or 0.
    """
    return min(announced_s, max(usual.watchdog, stored_s))


def arming(plan: Plan, limit_s: float) -> Timeouts | None:
    """Returns the timeouts that give a reset within ``limit_s``, or ``None`` if the node must not arm yet."""
    if not plan.drivers:
        return None
    if plan.reset_s <= limit_s:
        return Timeouts.USUAL
    # A node with a slow watchdog waits for its longer time. Short timeouts would reset it needlessly.
    return Timeouts.SHORT if plan.short_reset_s <= limit_s <= FAST.watchdog else None
