"""Decides when a node without a lease pauses its HA guests, and what becomes of them. Reads no clock.

    if now >= begins_at(lease, fed_at, timeout):      # no lease, and the watchdog is about to fire
        freeze_and_mute(guests)
    if are_frozen_and_muted(guests):                  # the *proof*, before each feeding
        watchdog.feed()
    match fate(...):                                  # for each guest, once the store has acknowledged
        ...

A paused guest can do no more harm than one on a node that was reset. So the other nodes wait as long as ever
before a takeover, and need not know which of the two has happened. docs/design/ha.md has the invariants.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from enum import Enum, auto

from kvorum.ha.fencing.lease import Lease
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.model import State

LEAD_S = 2.0
"""The pause begins this long before the watchdog would fire.

A QDevice's vote comes after the lease's end, so an earlier pause would hit the survivor of every failover.
"""
IN_FLIGHT_S = 3.1
"""A packet from before the mute may wait 3 s for ARP (see arp(7)). The rest is for the clocks' drift."""
OUTAGE_S = 10.0
"""This long without quorum counts as an outage. The wait for a QDevice's vote is shorter."""
GRACE_S = 60.0
"""How long the manager waits for late nodes after an outage."""


def begins_at(lease: Lease, fed_at: float, timeout: float) -> float:
    """Returns when the pause must begin. ``timeout`` is the shortest one of the armed watchdogs."""
    return max(lease.until, fed_at + timeout - LEAD_S)


def is_muted_in_time(lease: Lease, timing: Timing, now: float) -> bool:
    """Returns whether a mute that takes effect now lets no write reach a storage after a takeover."""
    return now + IN_FLIGHT_S <= lease.until + lease.watchdog + timing.margin


class Fate(Enum):
    """What a node does with a paused guest."""

    WAIT = auto()
    RESUME = auto()
    KILL = auto()
    """End the guest without a thaw, because its memory is outdated."""
    RESET = auto()
    """Reset the node while it is muted. Nothing else cancels the writes that wait in the kernel."""


def fate(state: State | None, *, is_taken: bool, is_shared: bool, is_rescued: bool) -> Fate:
    """Returns the fate of a paused guest. The store must have acknowledged the facts since the pause began.

    - ``state`` is the guest's state in the manager's record, if it has one.
    - ``is_taken``: the guest has a takeover's mark, or its configuration has left this node.
    - ``is_shared``: the guest has a volume on a shared storage.
    - ``is_rescued``: a rescue has made the store writable, so the store may have forgotten a takeover.
    """
    if is_shared and (is_taken or is_rescued):
        return Fate.RESET
    if is_taken:
        return Fate.KILL
    # In ``recovery``, the manager may take the guest over without another wait, also after the node's return.
    return Fate.WAIT if state in (State.FENCE, State.RECOVERY) else Fate.RESUME


class Grace:
    """Tracks which nodes the manager still waits for after an outage of the whole cluster.

    By then, their last echoes are old. Without a grace, a port that is one second late would lose its guests.
    """

    def __init__(self, now: float) -> None:
        self._no_quorum_since: float | None = now  # this node may have been reset by the outage
        self._until = -math.inf
        self._rejoined = set[str]()

    def apply_membership(self, members: Collection[str], now: float, *, is_quorate: bool) -> None:
        """Note the present membership. Call this at each change."""
        since = self._no_quorum_since
        if not is_quorate:
            self._no_quorum_since = now if since is None else since
            return
        if since is not None and now - since >= OUTAGE_S:
            self._until = now + GRACE_S
            self._rejoined.clear()
        self._no_quorum_since = None
        self._rejoined.update(members)

    def covers(self, node: str, now: float) -> bool:
        """Returns whether a silent node does not count as lost yet."""
        return now < self._until and node not in self._rejoined
