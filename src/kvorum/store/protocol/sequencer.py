"""Puts the changes of one view in the same order on every member.

The sequencer is the member with the lowest node id.

1. A member sends its changes to the sequencer (``Propose``).
2. The sequencer gives the message a sequence number and sends it to all members (``Append``).
3. Each member applies the changes, and acknowledges the message once they are on disk (``Ack``).

The class ``Sequencer`` sends all messages through Corosync, which loses none and delivers them to all members
in one order. The subclass ``DatagramSequencer`` is faster, because it uses datagrams.
"""

from __future__ import annotations

from collections.abc import Callable

from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Ack, AckRequest, Append, Propose, Resend
from kvorum.store.protocol.requests import InFlightMessage, Requests


class Sequencer:
    """Takes part in ordering the changes of one view.

    Every member has an instance, but only the member with the lowest node id assigns sequence numbers.
    """

    def __init__(
        self,
        state: MemberState,
        members: frozenset[int],
        apply: Callable[[Append], None],
        on_all_disks: Callable[[int], None],
    ) -> None:
        """Start ordering the changes of the current view.

        ``apply`` is called with each message, in order. ``on_all_disks`` is called with the highest sequence
        number that all members have on disk.
        """
        self.me = state.me
        self.view = state.view.number
        self.members = members
        self.sequencer_id = min(members)
        """The node id of the sequencer."""
        self.seqno = 0
        """The sequence number of the last message that this member has applied, or 0 at first."""
        self._outbox = state.outbox
        self._apply = apply
        self._on_all_disks = on_all_disks
        self._on_disk = dict.fromkeys(members, -1)
        """Maps each member to the highest sequence number that it has acknowledged to this node, or to -1 if
        it has acknowledged nothing in this view.

        The numbers may be out of date while this node has no pending request, because members send
        acknowledgements only to nodes that wait for them.
        """
        self._awaited: int | None = 0
        """The sequence number that this node still has to acknowledge, or ``None`` if no other node is
        waiting for an acknowledgement.
        """

    def propose(self, flight: InFlightMessage) -> None:
        """Send this member's changes to the sequencer."""
        if self.me == self.sequencer_id:
            self._number(self.me, flight.message)
        else:
            self._outbox.send(flight.message)

    def handle(self, sender: int, message: Ack | AckRequest | Append | Propose | Resend) -> None:
        """Handle a message of the current view. Messages of other views are ignored."""
        if not self._is_current(message.view):
            return
        match message:
            case Ack():
                self._acked(sender, message.seqno)
            case Append():
                if sender == self.sequencer_id != self.me and message.sender in self.members:
                    self._take(message)
            case Propose():
                if self.me == self.sequencer_id and sender != self.me:
                    self._number(sender, message)
            case AckRequest():
                if sender != self.me:
                    self._on_ack_request(sender, message.seqno)
            case Resend():
                if self.me == self.sequencer_id:
                    self._on_resend(sender, message.seqno)

    def _is_current(self, view: int) -> bool:
        return view == self.view

    def _number(self, sender: int, message: Propose) -> None:
        """Give the message the next sequence number and send it to all members.

        Only the sequencer calls this method.
        """
        ordered = Append(self.view, self.seqno + 1, sender, message.changes)
        if len(self.members) > 1:
            self._outbox.send(ordered)
        self._take(ordered)

    def _take(self, ordered: Append) -> None:
        """Apply the next message."""
        self.seqno = ordered.seqno
        if ordered.sender != self.me:
            self._awaited = ordered.seqno
        self._apply(ordered)

    def synced(self, seqno: int) -> None:
        """Acknowledge all messages up to the sequence number ``seqno``, which this member has on disk."""
        self._acked(self.me, seqno)
        if self._awaited is not None and self._awaited <= seqno:
            self._awaited = None
            self._outbox.send(Ack(self.view, seqno))

    def _acked(self, member: int, seqno: int) -> None:
        self._on_disk[member] = max(self._on_disk[member], seqno)
        self._on_all_disks(min(self._on_disk.values()))

    # Lost messages

    def resend_lost(self, requests: Requests) -> None:
        """Do nothing, because Corosync loses no messages. ``DatagramSequencer`` overrides this method."""

    def _on_ack_request(self, member: int, seqno: int) -> None:
        """Repeat an acknowledgement by multicast. Only ``DatagramSequencer`` implements this."""

    def _on_resend(self, member: int, seqno: int) -> None:
        """Handle a member's ``Resend``. This does nothing here, because Corosync loses no messages.

        ``DatagramSequencer`` overrides it to multicast the messages after the sequence number ``seqno``.
        """
