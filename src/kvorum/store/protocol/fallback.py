"""Decides whether the store sends a message to a node as a datagram or by Corosync's multicast.

A datagram is cheaper than a multicast message, which costs processor time in Corosync on every node. But a
datagram can be lost, and a firewall may block all of them. So after a node has missed a datagram, it gets its
messages by multicast for a period.

The period is measured in sequence numbers (``seqno``), not in time. Its length is 8 at first. The length
doubles if another datagram is lost during the period or within 8 sequence numbers of its end. The maximum is
``FALLBACK_MAX``. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

FALLBACK_LENGTH = 8
"""After its first lost datagram, a member gets multicast for this many sequence numbers."""
FALLBACK_MAX = 1024
"""A member gets multicast for at most this many sequence numbers before datagrams are tried again.

This maximum is reached if datagrams never get through.
"""


class _Period(NamedTuple):
    """A run of consecutive messages that a member gets by multicast instead of by datagram."""

    last_seqno: int
    """The sequence number of the run's last message."""
    length: int
    """The number of messages in the run."""


_NO_PERIOD = _Period(-1, 0)


class MulticastFallback:
    """Tracks which members get messages as datagrams, and which by multicast.

    Each membership (``View``) has its own instance.
    """

    def __init__(self, datagram_members: Iterable[int] = ()) -> None:
        """Start by using datagrams for the members in ``datagram_members``, and multicast for all others."""
        self._datagram_members = frozenset(datagram_members)
        self._periods: dict[int, _Period] = {}
        """The latest multicast period of each member that has missed a datagram."""

    def uses_datagrams(self, member: int, seqno: int) -> bool:
        """Returns whether to use a datagram for ``member`` at the sequence number ``seqno``."""
        return member in self._datagram_members and seqno > self._periods.get(member, _NO_PERIOD).last_seqno

    def mark_lost(self, member: int, seqno: int) -> None:
        """Start a multicast period for ``member``, which missed a datagram at sequence number ``seqno``."""
        previous = self._periods.get(member, _NO_PERIOD)
        lost_again = previous.length and seqno <= previous.last_seqno + FALLBACK_LENGTH
        length = min(2 * previous.length, FALLBACK_MAX) if lost_again else FALLBACK_LENGTH
        self._periods[member] = _Period(seqno + length, length)
