"""Defines the timeouts that keep a guest from running twice. All values are in seconds."""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class Timing:
    """The intervals and timeouts of heartbeats, leases and fencing, in seconds.

    A node may use a shorter lease and watchdog timeout than the default. It announces them in its heartbeats,
    and the other nodes adjust how long they wait before a takeover.
    """

    interval: float = 1.0
    """The time between two heartbeats."""
    lease: float = 5.0
    """How long a lease lasts, counted from the sending of a heartbeat that a majority has confirmed."""
    watchdog: float = 5.0
    """The watchdog's timeout as its driver reports it: the time from the last feeding to the reset."""
    margin: float = 2.0
    """A safety margin for clock drift, and for a process that is paused at the worst moment."""
    silence: float = 3.0
    """How long all other nodes must have missed a node's heartbeats before its fencing begins."""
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
        """The seconds from a node's last confirmed heartbeat until the node is certain to be reset."""
        return self.lease + self.watchdog + self.margin


def times(usual: Timing, *, fast: bool, armed: float | None) -> Timing:
    """Returns the timeouts that a node announces in its next heartbeat.

    ``armed`` is the watchdog's current timeout, or ``None`` if the watchdog is not armed. To shorten that
    timeout, set it on the device before this call. To lengthen it, wait until the watchdog is next armed, and
    use ``Lease.watchdog`` then.
    """
    timing = FAST if fast else usual
    if armed is None:
        return timing
    return replace(timing, watchdog=max(armed, timing.qdevice - timing.margin))


FAST = Timing(interval=0.5, lease=2.0, watchdog=2.0)
"""The short timeouts (``ha: timing=fast`` in datacenter.cfg).

A node uses them only if its watchdog and network are fast enough.
"""
