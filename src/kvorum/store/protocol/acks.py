"""Tracks which members of the store's group are waiting for an acknowledgement from this node.

An acknowledgement says that this node has all messages up to a given sequence number on disk. This module
chooses how to send it: as a datagram to one waiting member, or by multicast to the whole group.

A member that has waited too long sends an ``AckRequest``. If this node already has the messages on disk, it
assumes that its datagram was lost, and repeats the acknowledgement by multicast. If this node is still
writing the messages, the member has to keep waiting.

An acknowledgement never becomes invalid, so it does no harm if it arrives late or twice. This module does no
I/O.
"""

from __future__ import annotations

import msgspec

from kvorum.store.protocol.fallback import MulticastFallback


class Recipients(msgspec.Struct, frozen=True):
    """The members that get an acknowledgement now."""

    all: bool = False
    """Whether to multicast the acknowledgement to the whole group."""
    members: tuple[int, ...] = ()


NOBODY = Recipients()


class PendingAcks:
    """The acknowledgements that this node still has to send to the current members."""

    def __init__(self, fallback: MulticastFallback) -> None:
        """Start tracking the acknowledgements for a new membership (a view).

        Each view begins with an empty entry, which has the sequence number 0. At first, every member waits
        for an acknowledgement of this entry.
        """
        self._fallback = fallback
        self._by_multicast: int | None = 0
        """The sequence number to acknowledge by multicast, if any."""
        self._by_datagram: dict[int, int] = {}
        """The acknowledgements to send by datagram, as {waiting member: sequence number to acknowledge}."""

    def add_waiter(self, member: int, seqno: int) -> None:
        """Record that ``member`` waits for an acknowledgement up to the sequence number ``seqno``."""
        if self._fallback.uses_datagrams(member, seqno):
            self._by_datagram[member] = seqno
        else:
            self._by_multicast = seqno

    def on_ack_request(self, member: int, seqno: int, on_disk: int) -> None:
        """Handle an ``AckRequest``: ``member`` asks this node to acknowledge the sequence number ``seqno``.

        ``on_disk`` is the highest sequence number that this node has on disk. If ``on_disk >= seqno``, this
        node assumes that its acknowledgement was lost, and schedules a repeat by multicast. Otherwise, the
        request is ignored.
        """
        if seqno <= on_disk:
            self._fallback.mark_lost(member, seqno)
            self._by_multicast = seqno if self._by_multicast is None else max(self._by_multicast, seqno)

    def take_recipients(self, seqno: int) -> Recipients:
        """Returns the members that can get their acknowledgement now, and stops counting them as waiting.

        Call this when all messages up to ``seqno`` are on disk.
        """
        multicast = self._by_multicast is not None and self._by_multicast <= seqno
        if multicast:
            self._by_multicast = None
        if not self._by_datagram:
            return Recipients(all=True) if multicast else NOBODY
        due = tuple(member for member, awaited in self._by_datagram.items() if awaited <= seqno)
        for member in due:
            del self._by_datagram[member]
        return Recipients(multicast, () if multicast else due)
