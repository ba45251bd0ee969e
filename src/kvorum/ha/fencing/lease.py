"""Implements the lease that a node needs to run HA guests. The watchdog resets the node if the lease ends.

    lease = Lease("n1", incarnation, ballots, timing)
    number = lease.send(clock())      # once a second, before the heartbeat is sent
    lease.receive_beat(beat)          # for each heartbeat received
    if lease.needs_device:            # too few nodes echo the heartbeats
        await store.transact([], [no_record])
        lease.confirm_by_device(number)
    if lease.holds(clock()):          # once a second, while the node needs the lease
        watchdog.feed()
        if not lease.holds(clock()):  # the process was paused in between
            reset_the_node()

The node sends heartbeats, and the other nodes confirm ("echo") them. The lease is renewed when a heartbeat's
echoes represent a majority of the votes. The lease then lasts ``timing.lease`` seconds, counted from when the
heartbeat was *sent*. An echo is always later than its heartbeat. So the other nodes know that the lease ends
at most ``timing.lease`` seconds after they sent their last echo.

A quorum device has a vote, but sends no echoes. If a node needs that vote, it sends an empty transaction to
the store after the heartbeat. The acknowledgement proves that the node still had quorum, and counts as the
device's echo. If the device later gives its vote to another partition, that partition waits for this lease to
expire before it takes guests over (``fencing.Judge.fenced``).
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection

from kvorum.ha.fencing.ballots import Ballots
from kvorum.ha.fencing.heartbeat import Beat, Incarnation
from kvorum.ha.fencing.timing import Timing

_MAX_SENT = 16
"""The number of sent heartbeats that are remembered. Older ones can't extend a lease any more."""


class Lease:
    """One node's lease. The class reads no clock, so the caller passes this node's monotonic time."""

    def __init__(
        self,
        node: str,
        incarnation: Incarnation,
        ballots: Ballots,
        timing: Timing,
        *,
        until: float = 0.0,
        watchdog: float = 0.0,
    ) -> None:
        """Create the lease of ``node``.

        A lease survives a restart of the daemon, but not a reboot. To continue a lease, pass its end as
        ``until`` and its watchdog timeout as ``watchdog``.
        """
        self.until = until
        self.watchdog = watchdog or timing.watchdog
        """The longest allowed timeout of the watchdog while this lease runs, in seconds."""
        self._node, self._incarnation, self._ballots, self._timing = node, incarnation, ballots, timing
        self._sent: deque[tuple[int, float, float, float]] = deque(maxlen=_MAX_SENT)
        """The recently sent heartbeats, each as (number, send time, ``until``, ``watchdog``).

        Once a majority has confirmed a heartbeat, the lease takes its ``until`` and ``watchdog`` from that
        heartbeat, unless the lease already lasts longer.
        """
        self.number = 0
        """The number of the newest heartbeat."""
        self._echoes: dict[str, int] = {}
        self._by_device = 0
        """The number of the newest heartbeat that counts as confirmed by the quorum device."""

    def send(self, now: float, timing: Timing | None = None) -> int:
        """Record that a heartbeat is about to be sent, and return its number.

        The caller must send the heartbeat at once. ``timing`` overrides the timeouts for this heartbeat.
        """
        timing = timing or self._timing
        self.number += 1
        self._sent.append((self.number, now, now + timing.lease, timing.watchdog))
        self._extend()
        return self.number

    def receive_beat(self, beat: Beat) -> None:
        """Process another node's heartbeat, which may echo (confirm) one of this node's heartbeats.

        The lease is extended if a majority has now sent such an echo.
        """
        incarnation, number = beat.echoes.get(self._node, (None, 0))
        if incarnation == self._incarnation and number > self._echoes.get(beat.node, 0):
            self._echoes[beat.node] = number
            self._extend()

    @property
    def needs_device(self) -> bool:
        """Whether too few nodes confirm the heartbeats, so that the quorum device's vote is needed now."""
        if not self._ballots.newest.device_votes or self._by_device >= self.number:
            return False
        return not self._ballots.majority(self._confirming(self.number - 2))

    def lasts_without(self, leavers: Collection[str]) -> bool:
        """Returns whether the other nodes' echoes are enough to renew the lease.

        The quorum device does not count, because a node learns only afterwards whether it gets that vote.
        """
        staying = [node for node in self._confirming(self.number - 3) if node not in leavers]
        return self._ballots.majority(staying)

    def confirm_by_device(self, number: int) -> None:
        """Count the quorum device's vote for heartbeat ``number`` and all earlier heartbeats.

        Send the heartbeat first, then a store transaction. Call this method once the store has acknowledged
        the transaction. The transaction must fail if this node has a *fencing record*, which marks the node
        as lost.
        """
        if number > self._by_device:
            self._by_device = number
            self._extend()

    def holds(self, now: float) -> bool:
        """Returns whether the node may run resources."""
        return now < self.until

    def confirmed_beat_age(self, now: float) -> float:
        """Returns the age in seconds of the newest heartbeat that a majority has confirmed."""
        sent = (sent for number, sent, _, _ in reversed(self._sent) if self._confirmed(number))
        return now - next(sent, -math.inf)

    def _confirming(self, number: int) -> list[str]:
        """Returns this node and the nodes that have echoed heartbeat ``number`` or a later one."""
        return [self._node, *(node for node, echoed in self._echoes.items() if echoed >= number)]

    def _confirmed(self, number: int) -> bool:
        return self._ballots.majority(self._confirming(number), device=self._by_device >= number)

    def _extend(self) -> None:
        for number, _, until, watchdog in reversed(self._sent):
            if until > self.until and self._confirmed(number):
                self.until, self.watchdog = until, watchdog
