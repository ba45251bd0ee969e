"""Tracks which members wait for an acknowledgement from this member, and how to send it to each.

An acknowledgement says that this member has everything up to a sequence number of the view on disk. It goes
to a waiting member as a datagram, or to the whole group by multicast. If a member asks for an acknowledgement
that was already sent, the datagram must have been lost, so the acknowledgement is repeated by multicast. If a
member asks before the data is on disk, it just keeps waiting.

An acknowledgement never becomes invalid, so it does no harm if it arrives late or twice. Pure.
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
    """The acknowledgements that this member still has to send in one view."""

    def __init__(self, fallback: MulticastFallback) -> None:
        """Start a new view. At first, every member waits for the acknowledgement of sequence number 0."""
        self._fallback = fallback
        self._by_multicast: int | None = 0
        """The sequence number to acknowledge by multicast, if any."""
        self._by_datagram: dict[int, int] = {}
        """Maps each member that waits for a datagram to the sequence number that it needs acknowledged."""

    def waits(self, member: int, place: int) -> None:
        """Note that ``member`` waits for an acknowledgement of everything up to ``place``."""
        if self._fallback.reaches(member, place):
            self._by_datagram[member] = place
        else:
            self._by_multicast = place

    def asked(self, member: int, place: int, on_disk: int) -> None:
        """Handle an ``AckRequest`` of ``member``: if ``place`` is on disk, multicast its ack again."""
        if place <= on_disk:
            self._fallback.lost(member, place)
            self._by_multicast = place if self._by_multicast is None else max(self._by_multicast, place)

    def synced(self, place: int) -> Recipients:
        """Returns who gets an acknowledgement, now that everything up to ``place`` is on disk."""
        everyone = self._by_multicast is not None and self._by_multicast <= place
        if everyone:
            self._by_multicast = None
        if not self._by_datagram:
            return Recipients(all=True) if everyone else NOBODY
        heard = tuple(member for member, waited in self._by_datagram.items() if waited <= place)
        for member in heard:
            del self._by_datagram[member]
        return Recipients(everyone, () if everyone else heard)
