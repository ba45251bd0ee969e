"""Numbers and sends the store's messages, so that every member applies them in the same order.

The module ``replication`` uses the interface ``Sequencer``, which has two implementations.
``CorosyncSequencer`` sends every message through Corosync. ``DatagramSequencer`` prefers datagrams, which are
faster. Members can work together even if they use different implementations.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Ack, AckRequest, Append, Propose, Resend
from kvorum.store.protocol.requests import InFlightMessage, Requests


class Sequencer(Protocol):
    """Takes part in ordering the messages of one view.

    Every member has an instance, but only the member with the lowest node id assigns sequence numbers. That
    member is called the sequencer.
    """

    def propose(self, flight: InFlightMessage) -> None:
        """Send this member's changes to the sequencer, which is another member."""
        ...

    def number_and_send(self, sender: int, proposal: Propose) -> Iterable[Append]:
        """Turn a member's proposal into a numbered message, and send that message to the other members.

        Returns the messages that this call has numbered. If a proposal overtakes an earlier one from the same
        sender, it is held back until the earlier one arrives. Only the member that assigns sequence numbers
        calls this method.
        """
        ...

    def receive(self, message: Append) -> Iterable[Append]:
        """Accept a numbered message, and return the messages that can now be applied, in order."""
        ...

    def send_ack(self, seqno: int) -> None:
        """Tell the waiting members that this member has all messages up to ``seqno`` on disk."""
        ...

    def recover(self, requests: Requests) -> None:
        """Recover from a lost message. Called when one of this node's ``requests`` is overdue.

        This node resends its own messages that may have been lost, and asks the other members to resend
        theirs.
        """
        ...

    def repeat(self, member: int, request: AckRequest | Resend) -> None:
        """Send again the messages that ``member`` reports as missing."""
        ...


class CorosyncSequencer(Sequencer):
    """Sends all messages through Corosync, which loses none and delivers them to all members in one order."""

    def __init__(self, state: MemberState, members: frozenset[int]) -> None:
        self._me = state.nodeid
        self._view = state.view.number
        self._outbox = state.outbox
        self._has_peers = len(members) > 1
        self._seqno = 0
        """The sequence number of the last message that this member has received."""
        self._awaited: int | None = 0
        """The sequence number that this member still has to acknowledge, or ``None`` if there is none."""

    def propose(self, flight: InFlightMessage) -> None:
        self._outbox.send(flight.message)

    def number_and_send(self, sender: int, proposal: Propose) -> Iterable[Append]:
        message = Append(self._view, self._seqno + 1, sender, proposal.changes)
        if self._has_peers:
            self._outbox.send(message)
        return (message,)

    def receive(self, message: Append) -> Iterable[Append]:
        self._seqno = message.seqno
        if message.sender != self._me:
            self._awaited = message.seqno
        return (message,)

    def send_ack(self, seqno: int) -> None:
        if self._awaited is not None and self._awaited <= seqno:
            self._awaited = None
            self._outbox.send(Ack(self._view, seqno))

    def recover(self, requests: Requests) -> None:
        """Do nothing, because Corosync loses no messages."""

    def repeat(self, member: int, request: AckRequest | Resend) -> None:
        """Do nothing, because Corosync loses no messages."""
