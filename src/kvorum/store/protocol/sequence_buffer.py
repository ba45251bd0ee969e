"""Restores the order of the store's messages, since datagrams can be late, reordered, duplicated or lost.

One member of the cluster acts as the *sequencer*. It takes each member's messages in the order in which they
were sent, and gives each message the next sequence number. Every member applies the messages in the order of
these numbers. So a member can lag behind the others, but its history never differs from theirs.

The sequencer keeps messages so that it can resend them. A member may have at most ``MAX_IN_FLIGHT`` messages
that are not yet on every member's disk. The sequencer therefore needs to keep only that many messages per
member. This module does no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from kvorum.store.protocol.messages import Append, Propose
from kvorum.store.protocol.requests import MAX_IN_FLIGHT


@dataclass(slots=True)
class RetainedMessage:
    """A numbered message that the sequencer keeps for resending."""

    message: Append
    multicast: bool = False
    """Whether the message was sent by multicast. Within a view, a multicast message is never lost."""


class SequenceBuffer:
    """Puts the messages of one view in order, and holds back those that arrive early."""

    def __init__(self, members: Iterable[int]) -> None:
        members = frozenset(members)
        self.seqno = 0
        """The sequence number of the last message that this member has applied, or 0 at first."""
        self._early: dict[int, Append] = {}
        self._numbered = 0
        self._admitted = dict.fromkeys(members, 0)
        """The highest request number that the sequencer has accepted from each member."""
        self._waiting: dict[int, dict[int, Propose]] = {member: {} for member in members}
        """Maps each member to its messages that arrived out of order, keyed by ``Propose.after``."""
        self._retained: dict[int, deque[RetainedMessage]] = {
            member: deque(maxlen=MAX_IN_FLIGHT) for member in members
        }

    # For the sequencer

    def admit(self, view: int, sender: int, message: Propose) -> Iterator[RetainedMessage]:
        """Accept a member's message, and yield the messages that can now get a sequence number.

        Messages are numbered in the order in which the member sent them. So a message that arrives early is
        held back until its predecessor arrives. Duplicates are ignored.
        """
        waiting = self._waiting[sender]
        if message.after >= self._admitted[sender] and len(waiting) < MAX_IN_FLIGHT:
            waiting[message.after] = message
        while (proposal := waiting.pop(self._admitted[sender], None)) is not None:
            self._admitted[sender] = proposal.changes[-1].request_number
            self._numbered += 1
            retained = RetainedMessage(Append(view, self._numbered, sender, proposal.changes))
            self._retained[sender].append(retained)
            yield retained

    def to_resend(self, seqno: int) -> list[RetainedMessage]:
        """Returns the messages to resend to a member whose last sequence number is ``seqno``, in order.

        A multicast is never lost within a view, so messages that were sent by multicast are left out.
        """
        candidates = [retained for queue in self._retained.values() for retained in queue]
        return sorted(
            (
                retained
                for retained in candidates
                if retained.message.seqno > seqno and not retained.multicast
            ),
            key=lambda retained: retained.message.seqno,
        )

    # For every member

    def take(self, message: Append) -> Iterator[Append]:
        """Buffer ``message``, and yield all buffered messages that are next in sequence."""
        if self.seqno < message.seqno <= self.seqno + MAX_IN_FLIGHT * len(self._retained):
            self._early[message.seqno] = message
        while (next_message := self._early.pop(self.seqno + 1, None)) is not None:
            self.seqno += 1
            yield next_message
