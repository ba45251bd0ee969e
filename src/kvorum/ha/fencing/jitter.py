"""Decides whether short HA timeouts are safe, by measuring how late this node's heartbeats are echoed.

    jitter.record_delay(clock(), lease.confirmed_beat_age(clock()) - interval)      # before each heartbeat
    if reason := jitter.obstacle():
        ...     # keep the default timeouts

A node may run HA guests only while it has a lease. The lease is renewed whenever a majority echoes a
heartbeat. With short timeouts, late echoes would let the lease expire, and the watchdog would reset a healthy
node.
"""

from __future__ import annotations

from collections import deque

MINUTES = 10
"""The number of minutes for which a delay is remembered."""
MAX_S = 0.7
"""The longest delay of a heartbeat's echo that is acceptable for short HA timeouts, in seconds.

A node may run HA guests only while it has a lease. The lease is renewed when a majority echoes a heartbeat.
With short timeouts, the lease lasts 2 s, and heartbeats are sent every 0.5 s. Even if one heartbeat is lost,
the lease is renewed in time, after at most 0.5 + 0.5 + 0.7 = 1.7 s.
"""
OUTAGE_S = 5.0
"""If a heartbeat's echo is more than this many seconds late, the delay counts as an outage and is ignored.

An outage is no reason to avoid short HA timeouts, because the default timeouts would expire too.
"""


class Jitter:
    """Tracks the longest echo delay in each of the last ``MINUTES`` minutes.

    The delay ends when a majority has echoed this node's heartbeat.
    """

    def __init__(self) -> None:
        self._worst: deque[tuple[int, float]] = deque(maxlen=MINUTES)
        """The longest delay in each recent minute, as pairs of (minute on the clock, delay in seconds)."""

    def record_delay(self, now: float, delay: float) -> None:
        """Record how many seconds late a heartbeat was echoed."""
        minute = int(now // 60)
        if delay > OUTAGE_S:
            return
        if self._worst and self._worst[-1][0] == minute:
            self._worst[-1] = (minute, max(delay, self._worst[-1][1]))
        else:
            self._worst.append((minute, delay))

    def obstacle(self) -> str:
        """Returns why this node can't safely use short HA timeouts. The text is empty if it can."""
        if len(self._worst) < 4:  # the first and the last minute may be incomplete
            return "Its heartbeats were measured for less than two minutes."
        worst = max(delay for _, delay in self._worst)
        if worst > MAX_S:
            return (
                f"Its heartbeats were confirmed up to {worst:.1f} s late in the last {MINUTES} minutes. "
                f"Short times need {MAX_S:g} s or less."
            )
        return ""
