"""Defines the timeouts that keep a guest from running twice. All values are in seconds."""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class Timing:
    """The intervals and timeouts of heartbeats, leases and fencing, in seconds.

    A node may use a shorter lease and watchdog timeout than the default. Its heartbeats then announce the
    shorter times, so that the other nodes can take over its guests sooner. A slow watchdog's longer time is
    announced too, and is also kept in the store.
    """

    interval: float = 1.0
    """The time between two heartbeats."""
    lease: float = 5.0
    """How long a node's lease lasts, counted from when the node sent a heartbeat.

    A heartbeat renews the lease only if a majority echoes that heartbeat.
    """
    watchdog: float = 5.0
    """The longest time from the watchdog's last feeding to the reset (see ``watchdogs``)."""
    margin: float = 2.0
    """Extra waiting time before a takeover, in case clocks drift or a process is briefly paused."""
    silence: float = 3.0
    """How long a node's heartbeats must be missing before the other nodes begin to fence it."""
    qdevice: float = 3.6
    """How long a node may take to notice that the QDevice has given its vote to another partition.

    In a simulated cluster (``ha_simulator``), a partition that receives the vote waits this long before it
    counts the vote. A real cluster computes its waiting time from corosync.conf instead.
    """

    def __post_init__(self) -> None:
        if self.qdevice > self.watchdog + self.margin:
            raise ValueError(
                f"The QDevice removes a silent node after {self.qdevice:g} s, but HA needs "
                f"{self.watchdog + self.margin:g} s or less. Reduce quorum.device.timeout."
            )

    @property
    def fenced(self) -> float:
        """The watchdog resets a node at most this long after the last heartbeat that renewed its lease."""
        return self.lease + self.watchdog + self.margin

    def wait_for(self, reset_s: float) -> float:
        """Returns ``fenced`` for a node whose watchdog takes ``reset_s``. It is never shorter than usual."""
        return self.fenced + max(0.0, reset_s - self.watchdog)


def announced_timing(usual: Timing, *, fast: bool, armed: float | None, stored_s: float = 0.0) -> Timing:
    """Returns the timeouts that a node announces in its next heartbeat.

    ``armed`` is the armed watchdog's reset time, or ``None`` if the watchdog is not armed. ``stored_s`` is
    the longer reset time that the store has acknowledged for this node, or 0. A node must never announce a
    shorter reset time than the device really has. So the caller changes the watchdog's timeout like this:

    - To shorten it, set the new timeout on the device first, and then call this function.
    - To lengthen it, wait until the watchdog has to be armed again. Then arm it with the timeout in
      ``Lease.watchdog``.
    """
    timing = FAST if fast else usual
    if armed is None:
        return replace(timing, watchdog=stored_s) if stored_s > usual.watchdog else timing
    return replace(timing, watchdog=max(armed, timing.qdevice - timing.margin))


FAST = Timing(interval=0.5, lease=2.0, watchdog=2.0)
"""The short timeouts (``ha: timing=fast`` in datacenter.cfg).

A node uses them only if its watchdog and network are fast enough.
"""
