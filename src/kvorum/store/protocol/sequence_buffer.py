"""Restores the order of a view's messages, since datagrams can be late, reordered, duplicated or lost.

The sequencer takes the messages of each member in the order in which that member sent them, and gives each
the next number. Every member applies them by number. So the history of every member in this view is a prefix
of the same sequence.

The memory is bounded. Each member has at most ``FLYING_MAX`` messages in flight, that is, not yet on every
member's disk. So the sequencer only keeps the last ``FLYING_MAX`` messages of each member, and these include
everything that another member may lack. Pure.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from kvorum.store.protocol.messages import Append, Propose
from kvorum.store.protocol.requests import FLYING_MAX


@dataclass(slots=True)
class Kept:
    """A numbered message that some member may lack."""

    ordered: Append
    multicast: bool = False
    """Whether it was sent by multicast, which loses nothing within a view."""


class SequenceBuffer:
    """The order of one view, as one member knows it."""

    def __init__(self, members: Iterable[int]) -> None:
        members = frozenset(members)
        self.place = 0
        """The number of the last message that this member has applied; 0 is the beginning of the view."""
        self._early: dict[int, Append] = {}
        self._numbered = 0
        self._admitted = dict.fromkeys(members, 0)
        """Maps each member to the ``seq`` of its last request that the sequencer has numbered."""
        self._waiting: dict[int, dict[int, Propose]] = {member: {} for member in members}
        """Maps each member to its messages that arrived out of order, keyed by their ``after``."""
        self._kept: dict[int, deque[Kept]] = {member: deque(maxlen=FLYING_MAX) for member in members}

    # For the sequencer

    def admit(self, view: int, sender: int, message: Propose) -> Iterator[Kept]:
        """Assign sequence numbers to a member's messages in the order in which they were sent; yields them.

        A message that arrives early is held back until its predecessor arrives. Duplicates are ignored.
        """
        waiting = self._waiting[sender]
        if message.after >= self._admitted[sender] and len(waiting) < FLYING_MAX:
            waiting[message.after] = message
        while (turn := waiting.pop(self._admitted[sender], None)) is not None:
            self._admitted[sender] = turn.changes[-1].seq
            self._numbered += 1
            kept = Kept(Append(view, self._numbered, sender, turn.changes))
            self._kept[sender].append(kept)
            yield kept

    def lacking(self, place: int) -> list[Kept]:
        """Returns the messages after ``place`` that were only sent by datagram, in order."""
        kept = [one for each in self._kept.values() for one in each]
        return sorted(
            (one for one in kept if one.ordered.number > place and not one.multicast),
            key=lambda one: one.ordered.number,
        )

    # For every member

    def take(self, ordered: Append) -> Iterator[Append]:
        """Yields the messages that are next in the order, now that ``ordered`` has arrived."""
        if self.place < ordered.number <= self.place + FLYING_MAX * len(self._kept):
            self._early[ordered.number] = ordered
        while (turn := self._early.pop(self.place + 1, None)) is not None:
            self.place += 1
            yield turn
