"""Gives the changes of one view the same order at every member.

The sequencer is the member with the lowest node id.

1. A member sends its changes to the sequencer (``Propose``).
2. The sequencer numbers the message and sends it to all members (``Append``).
3. Each member applies it, and acknowledges it once it is on disk (``Ack``).

In this class, all messages go through Corosync, which loses none and delivers them to all members in one
order. The subclass ``DatagramSequencer`` is faster, because it uses datagrams.
"""

from __future__ import annotations

from collections.abc import Callable

from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Ack, AckRequest, Append, Propose, Resend
from kvorum.store.protocol.requests import Flight, Requests


class Sequencer:
    """One member's part in ordering the changes of one view."""

    def __init__(
        self,
        state: MemberState,
        members: frozenset[int],
        apply: Callable[[Append], None],
        stored: Callable[[int], None],
    ) -> None:
        """Start ordering the changes of the current view.

        ``apply`` is called with each message, in order. ``stored`` is called with the highest sequence number
        that all members have on disk.
        """
        self.me = state.me
        self.view = state.view.number
        self.members = members
        self.first = min(members)
        """The node id of the sequencer."""
        self.place = 0
        """The number of the last message that this member has applied; 0 is the beginning of the view."""
        self._outbox = state.outbox
        self._apply = apply
        self._stored = stored
        self._on_disk = dict.fromkeys(members, -1)
        """Maps each member to the highest sequence number that it has acknowledged to this node, or to -1
        before its first acknowledgement in this view. The number may lag while this node is not waiting for
        an acknowledgement."""
        self._awaited: int | None = 0
        """The sequence number that this member must acknowledge, or ``None`` if no other member waits for
        one."""

    def propose(self, flight: Flight) -> None:
        """Send this member's changes to the sequencer."""
        if self.me == self.first:
            self._number(self.me, flight.message)
        else:
            self._outbox.send(flight.message)

    def handle(self, sender: int, message: Ack | AckRequest | Append | Propose | Resend) -> None:
        """Handle a message of the current view. Messages of other views are ignored."""
        if not self._is_current(message.view):
            return
        match message:
            case Ack():
                self._acked(sender, message.place)
            case Append():
                if sender == self.first != self.me and message.sender in self.members:
                    self._take(message)
            case Propose():
                if self.me == self.first and sender != self.me:
                    self._number(sender, message)
            case AckRequest():
                if sender != self.me:
                    self._on_ack_request(sender, message.place)
            case Resend():
                if self.me == self.first:
                    self._on_resend(sender, message.place)

    def _is_current(self, view: int) -> bool:
        return view == self.view

    def _number(self, sender: int, message: Propose) -> None:
        """Give the message the next number and send it to all members. Only the sequencer does this."""
        ordered = Append(self.view, self.place + 1, sender, message.changes)
        if len(self.members) > 1:
            self._outbox.send(ordered)
        self._take(ordered)

    def _take(self, ordered: Append) -> None:
        """Apply the next message."""
        self.place = ordered.number
        if ordered.sender != self.me:
            self._awaited = ordered.number
        self._apply(ordered)

    def synced(self, place: int) -> None:
        """Acknowledge everything up to ``place``, which is on this member's disk."""
        self._acked(self.me, place)
        if self._awaited is not None and self._awaited <= place:
            self._awaited = None
            self._outbox.send(Ack(self.view, place))

    def _acked(self, member: int, place: int) -> None:
        self._on_disk[member] = max(self._on_disk[member], place)
        self._stored(min(self._on_disk.values()))

    # Lost messages

    def repeat_lost(self, requests: Requests) -> None:
        """Resend messages that may have been lost. Does nothing here, because Corosync loses none."""

    def _on_ack_request(self, member: int, place: int) -> None:
        """Acknowledge ``place`` again by multicast. Only ``DatagramSequencer`` needs this."""

    def _on_resend(self, member: int, place: int) -> None:
        """Resend the messages after ``place`` by multicast. Only ``DatagramSequencer`` needs this."""
