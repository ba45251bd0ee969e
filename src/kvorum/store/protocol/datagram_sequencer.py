"""Implements ``Sequencer`` with datagrams, which are faster than Corosync's messages.

Each multicast message through Corosync costs processor time on every node, and takes twice as long as a
datagram. However, a datagram can arrive late, out of order, twice or never. ``SequenceBuffer`` restores the
order. If a datagram is lost, the message is sent again by multicast. Its sender then keeps using multicast
for a while (``MulticastFallback``).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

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
        datagram_members: Iterable[int],
        acked: Mapping[int, int],
    ) -> None:
        """Start ordering the messages that ``members`` exchange, until the membership changes.

        ``datagram_members`` are the members that can receive datagrams. ``acked`` maps each member to the
        highest sequence number that it has acknowledged, or to -1. The caller keeps ``acked`` up to date.
        """
        self._me = state.nodeid
        self._view = state.view.number
        self._outbox = state.outbox
        self._sequencer_id = min(members)
        self._others = tuple(node for node in members if node != state.nodeid)
        self._acked = acked
        self._buffer = SequenceBuffer(members)
        self._fallback = MulticastFallback(datagram_members)
        self._acks = PendingAcks(self._fallback)

    def propose(self, flight: InFlightMessage) -> None:
        flight.multicast = not self._send((self._sequencer_id,), flight.message)

    def number_and_send(self, sender: int, proposal: Propose) -> Iterator[Append]:
        for retained in self._buffer.admit(self._view, sender, proposal):
            if self._others:
                retained.multicast = not self._send(self._others, retained.message)
            yield retained.message

    def _send(self, to: tuple[int, ...], message: Append | Propose) -> bool:
        """Send a message as a datagram if possible, or else by multicast. Returns true for a datagram."""
        seqno = self._buffer.seqno
        # A member gets datagrams only after its first acknowledgement in this view.
        if all(self._acked[member] >= 0 and self._fallback.uses_datagrams(member, seqno) for member in to):
            return self._outbox.send_datagram(to, message)
        self._outbox.send(message)
        return False

    def receive(self, message: Append) -> Iterator[Append]:
        for next_message in self._buffer.take(message):
            if next_message.sender != self._me:
                self._acks.add_waiter(next_message.sender, next_message.seqno)
            yield next_message

    def send_ack(self, seqno: int) -> None:
        recipients = self._acks.take_recipients(seqno)
        if recipients.all:
            self._outbox.send(Ack(self._view, seqno))
        if recipients.members:
            self._outbox.send_datagram(recipients.members, Ack(self._view, seqno))

    # Lost datagrams

    def recover(self, requests: Requests) -> None:
        """Recover from a lost datagram. Called when one of this node's requests is overdue.

        Three kinds of message may have been lost:

        - Another member's ``Ack``. This node asks for it with ``AckRequest``.
        - This node's ``Propose``. It is sent again by multicast.
        - The sequencer's ``Append``. This node asks for it with ``Resend``.
        """
        awaited = requests.highest_awaited
        if awaited is not None and any(self._acked[member] < awaited for member in self._others):
            self._outbox.send(AckRequest(self._view, awaited))
        unsequenced = requests.unsequenced
        for flight in unsequenced:
            if not flight.multicast:
                flight.multicast = True
                self._fallback.mark_lost(self._sequencer_id, self._buffer.seqno)
                self._outbox.send(flight.message)
        if unsequenced:
            self._outbox.send(Resend(self._view, self._buffer.seqno))

    def repeat(self, member: int, request: AckRequest | Resend) -> None:
        if isinstance(request, AckRequest):
            if member != self._me:
                self._on_ack_request(member, request.seqno)
        elif self._me == self._sequencer_id:
            self._on_resend(member, request.seqno)

    def _on_ack_request(self, member: int, seqno: int) -> None:
        """Handle a member's request to acknowledge the message ``seqno``.

        If this node has the message on disk, it repeats its acknowledgement by multicast. If the message has
        never arrived, this node requests it again with ``Resend``.
        """
        if self._buffer.seqno < seqno:
            self._outbox.send(Resend(self._view, self._buffer.seqno))
        on_disk = self._acked[self._me]
        self._acks.on_ack_request(member, seqno, on_disk)
        self.send_ack(on_disk)

    def _on_resend(self, member: int, seqno: int) -> None:
        """Multicast the messages after ``seqno``, which ``member`` has missed."""
        for retained in self._buffer.to_resend(seqno):
            retained.multicast = True
            self._fallback.mark_lost(member, self._buffer.seqno)
            self._outbox.send(retained.message)
