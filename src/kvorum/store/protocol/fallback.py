"""Decides for each member of a view whether to send it datagrams or to use multicast.

A datagram is cheaper than a multicast message, which costs every node's Corosync processor time. But a
datagram can be lost, and a firewall may block all of them. After a loss, the member gets the next messages by
multicast. Each further loss soon after the last one doubles the length of that period. Periods are measured
in sequence numbers of the view (``place``), not in time. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable

FALLBACK_PLACES = 8
"""For how many sequence numbers a member gets multicast after its first lost datagram."""
FALLBACK_MAX = 1024
"""The longest fallback to multicast, in sequence numbers. It is reached if datagrams never get through."""


class MulticastFallback:
    """Tracks for each member of one view whether it gets datagrams or multicast."""

    def __init__(self, reached: Iterable[int] = ()) -> None:
        """``reached`` contains the node ids of the members that can receive datagrams."""
        self._reached = frozenset(reached)
        self._until: dict[int, tuple[int, int]] = {}
        """Maps each member to the last sequence number that it gets by multicast, and the length of that
        fallback."""

    def reaches(self, member: int, place: int) -> bool:
        """Returns whether ``member`` gets the message with the sequence number ``place`` by datagram."""
        return member in self._reached and place > self._until.get(member, (-1, 0))[0]

    def lost(self, member: int, place: int) -> None:
        """Note that ``member`` did not get the datagram with the sequence number ``place``."""
        until, span = self._until.get(member, (-1, 0))
        again = span and place <= until + FALLBACK_PLACES
        span = min(2 * span, FALLBACK_MAX) if again else FALLBACK_PLACES
        self._until[member] = place + span, span
