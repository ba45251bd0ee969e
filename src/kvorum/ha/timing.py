"""Defines the times that keep a guest from running twice, in seconds."""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class Timing:
    """How long nodes wait for each other.

    A node may use a shorter lease and watchdog time. Its heartbeats say so, and the others wait accordingly.
    """

    interval: float = 1.0
    """The time between two heartbeats."""
    lease: float = 5.0
    """The time for which a node may run resources after it sent a heartbeat that a majority confirmed."""
    watchdog: float = 5.0
    """The time after which the watchdog resets a node that does not feed it, as the driver reports it."""
    margin: float = 2.0
    """A reserve for clocks of different speed, and for a process that is paused at the worst moment."""
    silence: float = 3.0
    """The time after which a node that no other node hears is fenced."""
    qdevice: float = 3.6
    """The time for which a node may still rely on the QDevice's vote after another node got the vote.

    The store waits this long before it counts a new vote.
    """

    def __post_init__(self) -> None:
        if self.qdevice > self.watchdog + self.margin:
            raise ValueError(
                f"The QDevice removes a silent node after {self.qdevice:g} s, but HA needs "
                f"{self.watchdog + self.margin:g} s or less. Reduce quorum.device.timeout."
            )

    @property
    def fenced(self) -> float:
        """Return the time after its last confirmed heartbeat at which a node has certainly been reset."""
        return self.lease + self.watchdog + self.margin


def times(usual: Timing, *, fast: bool, armed: float | None) -> Timing:
    """Return the times for a node's next heartbeat. ``armed`` is the timeout of its armed watchdog.

    If the watchdog's timeout gets shorter, set it before this call. If it gets longer, set it only when the
    watchdog is next armed, to ``Lease.watchdog``.
    """
    timing = FAST if fast else usual
    if armed is None:
        return timing
    return replace(timing, watchdog=max(armed, timing.qdevice - timing.margin))


FAST = Timing(interval=0.5, lease=2.0, watchdog=2.0)
"""The times of a node whose watchdog and network allow them (``ha: timing=fast`` in datacenter.cfg)."""
