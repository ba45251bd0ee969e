"""Decides for each member of a view whether to send it datagrams or to use multicast.

A datagram is cheaper than a multicast message, which costs every node's Corosync processor time. But
datagrams can be lost, once or always (by a firewall). After a loss, the member gets the next messages by
multicast. Each further loss soon after the last one doubles the length of that period. Positions are sequence
numbers of the view. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable

FALLBACK_PLACES = 8
"""The number of further positions that use multicast after a loss."""
FALLBACK_MAX = 1024
"""The longest such period, for a member that datagrams never reach."""


class MulticastFallback:
    """Tracks for each member of one view whether it gets datagrams or multicast."""

    def __init__(self, reached: Iterable[int] = ()) -> None:
        """``reached`` are the members that have a datagram transport."""
        self._reached = frozenset(reached)
        self._until: dict[int, tuple[int, int]] = {}
        """Member to the position up to which it gets multicast, and the length of that period."""

    def reaches(self, member: int, place: int) -> bool:
        """Returns whether ``member`` gets the message at position ``place`` by datagram."""
        return member in self._reached and place > self._until.get(member, (-1, 0))[0]

    def lost(self, member: int, place: int) -> None:
        """Note that ``member`` did not get the datagram at position ``place``."""
        until, span = self._until.get(member, (-1, 0))
        again = span and place <= until + FALLBACK_PLACES
        span = min(2 * span, FALLBACK_MAX) if again else FALLBACK_PLACES
        self._until[member] = place + span, span
