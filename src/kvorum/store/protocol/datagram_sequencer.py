"""Orders the changes of a view like ``sequencer``, but sends the messages as datagrams.

Datagrams take half the time of Corosync's multicast messages, which cost processor time on every node. But a
datagram can arrive late, out of order, twice or never. ``SequenceBuffer`` restores the order. A lost message
is repeated by multicast. After a loss, the sender keeps using multicast for a while (``MulticastFallback``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from kvorum.store.protocol.acks import PendingAcks
from kvorum.store.protocol.fallback import MulticastFallback
from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Ack, AckRequest, Append, Propose, Resend
from kvorum.store.protocol.requests import InFlightMessage, Requests
from kvorum.store.protocol.sequence_buffer import SequenceBuffer
from kvorum.store.protocol.sequencer import Sequencer


class DatagramSequencer(Sequencer):
    """A ``Sequencer`` that prefers datagrams, and falls back to multicast if they don't get through."""

    def __init__(
        self,
        state: MemberState,
        members: frozenset[int],
        reach: Iterable[int],
        apply: Callable[[Append], None],
        on_all_disks: Callable[[int], None],
    ) -> None:
        """Start ordering the changes of the current view.

        ``reach`` contains the node ids of the members that can receive datagrams.
        """
        super().__init__(state, members, apply, on_all_disks)
        self._others = tuple(node for node in members if node != self.me)
        self._buffer = SequenceBuffer(members)
        self._fallback = MulticastFallback(reach)
        self._acks = PendingAcks(self._fallback)

    def propose(self, flight: InFlightMessage) -> None:
        if self.me == self.sequencer_id:
            self._number(self.me, flight.message)
        else:
            flight.multicast = not self._send((self.sequencer_id,), flight.message)

    def _send(self, to: tuple[int, ...], message: Append | Propose) -> bool:
        """Send a message to the members in ``to``; returns whether it was sent as a datagram.

        A datagram is used only if every recipient currently gets datagrams (``MulticastFallback``) and has
        already sent an acknowledgement in this view. In all other cases the message is multicast.
        """
        if all(
            self._on_disk[member] >= 0 and self._fallback.uses_datagrams(member, self.seqno) for member in to
        ):
            return self._outbox.send_datagram(to, message)
        self._outbox.send(message)
        return False

    def _number(self, sender: int, message: Propose) -> None:
        for kept in self._buffer.admit(self.view, sender, message):
            if self._others:
                kept.multicast = not self._send(self._others, kept.ordered)
            self._take(kept.ordered)

    def _take(self, ordered: Append) -> None:
        """Buffer the message ``ordered``, and apply all buffered messages that are next in sequence."""
        for turn in self._buffer.take(ordered):
            self.seqno = turn.seqno
            if turn.sender != self.me:
                self._acks.waits(turn.sender, turn.seqno)
            self._apply(turn)

    def synced(self, seqno: int) -> None:
        self._acked(self.me, seqno)
        self._send_acks(seqno)

    def _send_acks(self, seqno: int) -> None:
        recipients = self._acks.synced(seqno)
        if recipients.all:
            self._outbox.send(Ack(self.view, seqno))
        if recipients.members:
            self._outbox.send_datagram(recipients.members, Ack(self.view, seqno))

    # Lost datagrams

    def resend_lost(self, requests: Requests) -> None:
        """Recover from a lost datagram, because one of this node's requests is overdue.

        Three kinds of message may have been lost:

        - This node's ``Propose``. It is sent again by multicast.
        - The sequencer's ``Append``. This node asks for it with ``Resend``.
        - Another member's ``Ack``. This node asks for it with ``AckRequest``.
        """
        seqno = requests.highest_awaited
        if seqno is not None and any(self._on_disk[member] < seqno for member in self._others):
            self._outbox.send(AckRequest(self.view, seqno))
        unjudged = requests.unsequenced
        for flight in unjudged:
            if not flight.multicast:
                flight.multicast = True
                self._fallback.lost(self.sequencer_id, self.seqno)
                self._outbox.send(flight.message)
        if unjudged:
            self._outbox.send(Resend(self.view, self.seqno))

    def _on_ack_request(self, member: int, seqno: int) -> None:
        if self.seqno < seqno:
            self._outbox.send(Resend(self.view, self.seqno))
        on_disk = self._on_disk[self.me]
        self._acks.asked(member, seqno, on_disk)
        self._send_acks(on_disk)

    def _on_resend(self, member: int, seqno: int) -> None:
        for kept in self._buffer.to_resend(seqno):
            kept.multicast = True
            self._fallback.lost(member, self.seqno)
            self._outbox.send(kept.ordered)
