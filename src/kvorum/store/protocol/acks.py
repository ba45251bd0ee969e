"""Tracks which members of the store's group wait for an acknowledgement from this node. Does no I/O.

An acknowledgement says that this node has all messages up to a given sequence number on disk. It is sent as a
datagram to one member, or by multicast to the whole group. Late or repeated acknowledgements are harmless,
because an acknowledgement stays valid forever.

A member that has waited too long sends an ``AckRequest`` (see ``PendingAcks.on_ack_request``).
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
        """Start tracking the acknowledgements for a new membership (a view)."""
        self._fallback = fallback
        # Each view begins with an empty entry (sequence number 0). This node must acknowledge it to all
        # members.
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
        """Returns the members to which an acknowledgement is now due, and stops counting them as waiting.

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
