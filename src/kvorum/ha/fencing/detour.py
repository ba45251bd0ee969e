"""Lengthens the lease while heartbeats take the detour through the store.

    detour.receive_beat(beat, clock(), direct=False)
    store_extension(detour.wanted_s(clock()))                       # in the background
    timing = detour.lengthened(timing, acknowledged_s, clock())     # for each heartbeat

When a node is lost, the store pauses until Corosync has formed a new membership. A lease that depends on the
store, as with a closed UDP port, must outlast that pause, or all nodes lose their leases. The watchdog's
timeout stays the same. Two rules keep a guest from running twice:

- A node uses an extension only after the store has acknowledged it. HA managers then wait that much longer.
- The extension stays in the store until each reset that a longer heartbeat has announced is due.
"""

from __future__ import annotations

import math
from dataclasses import replace

from kvorum.ha.fencing.heartbeat import Beat, Incarnation
from kvorum.ha.fencing.timing import Timing

MISSED = 3
"""A node's direct path counts as closed when this many heartbeats in a row came only through the store."""
MEMORY_S = 30.0
"""How long the lease stays longer after the last sign of a closed path."""
_SLOWEST_CLOCK = 12 / 11
"""While chrony corrects a clock, the clock may run slow by a twelfth (``maxslewrate`` in chrony.conf(5))."""


class Detour:
    """One node's knowledge of closed paths, and of the longer leases that it has used. Reads no clock."""

    def __init__(
        self, usual: Timing, now: float, stored_s: float = 0.0, reset_s: float = 0.0, lease_until: float = 0.0
    ) -> None:
        """``stored_s`` is the extension in the store, and ``reset_s`` the reset time that includes it.

        ``lease_until`` is the end of the lease that the daemon's previous run has left.
        """
        if lease_until > now + usual.lease + stored_s:  # the record is damaged, or the store has gone back
            stored_s = math.ceil((lease_until - now) * _SLOWEST_CLOCK)
            reset_s = usual.watchdog + stored_s
        self.pause_s = 0.0
        """How long Corosync takes to give up a lost node. The caller sets it."""
        self._usual = usual
        self._newest: dict[str, tuple[Incarnation, int]] = {}
        self._missed: dict[str, int] = {}
        self._missed_at = self._closed_at = -math.inf
        self._used_s, self._used_until = stored_s, now + usual.wait_for(reset_s)

    def receive_beat(self, beat: Beat, now: float, *, direct: bool) -> None:
        """Note on which path a heartbeat has arrived. Pass direct duplicates too."""
        if direct:
            self._missed[beat.node] = 0
        if beat.node in self._newest and (beat.incarnation, beat.number) <= self._newest[beat.node]:
            return
        self._newest[beat.node] = (beat.incarnation, beat.number)
        self._missed[beat.node] = self._missed.get(beat.node, 0) + (not direct)
        if self._missed[beat.node] >= MISSED:
            self._missed_at = self._closed_at = now
        if beat.misses_datagrams:  # they may be this node's
            self._closed_at = now

    def misses_datagrams(self, now: float) -> bool:
        """Returns whether some node's heartbeats reach this node only through the store."""
        return now - self._missed_at < self._usual.silence

    def wanted_s(self, now: float) -> float:
        """Returns the extension that the store should have."""
        return max(self._needed_s(now), self._used_s if now < self._used_until else 0.0)

    def lengthened(self, timing: Timing, acknowledged_s: float, now: float) -> Timing:
        """Returns the times for a heartbeat that is sent now."""
        if not (extension := min(acknowledged_s, self._needed_s(now))):
            return timing
        timing = replace(timing, lease=self._usual.lease + extension)
        self._used_s, self._used_until = self.wanted_s(now), max(self._used_until, now + timing.fenced)
        return timing

    @property
    def was_closed(self) -> bool:
        """Whether a direct path has been closed at any time since the daemon's start."""
        return self._closed_at > -math.inf

    def is_closed(self, now: float) -> bool:
        """Returns whether a direct path has been closed of late."""
        return bool(self.pause_s) and now - self._closed_at < MEMORY_S

    def _needed_s(self, now: float) -> float:
        if not self.is_closed(now):
            return 0.0
        # An echo through the store takes up to three intervals, both before and after the pause. The usual
        # lease has five, and one is to spare.
        return math.ceil(self.pause_s + 2 * self._usual.interval)
