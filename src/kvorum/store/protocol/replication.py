"""Carries out changes in one writable view.

1. A member sends its queued requests to the sequencer.
2. The sequencer sends the requests to all members in one order.
3. Each member applies the requests in that order and writes them to disk.
4. The caller gets its answer when all members have acknowledged the request.
"""

from __future__ import annotations

from collections.abc import Collection

from kvorum.store.protocol.datagram_sequencer import DatagramSequencer
from kvorum.store.protocol.entries import Applied
from kvorum.store.protocol.events import Changed
from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Append, Change
from kvorum.store.protocol.requests import Requests
from kvorum.store.protocol.sequencer import Sequencer


class Replication:
    """Replicates changes within one view. Each view gets a new instance."""

    def __init__(
        self, state: MemberState, requests: Requests, members: frozenset[int], reach: Collection[int]
    ) -> None:
        """Start replicating among ``members``.

        ``requests`` holds this node's requests. ``reach`` lists the members that can receive datagrams.
        """
        self._state = state
        self._requests = requests
        self.sequencer = (
            DatagramSequencer(state, members, reach, self._apply, self._on_all_disks)
            if state.me in reach
            else Sequencer(state, members, self._apply, self._on_all_disks)
        )

    def send_requests(self) -> None:
        """Send the queued requests to the sequencer, batching as many as fit into each message."""
        for flight in self._requests.take(self.sequencer.view):
            self.sequencer.propose(flight)

    def _apply(self, turn: Append) -> None:
        """Apply the changes in ``turn``, which is the message with the next sequence number."""
        for change in turn.changes:
            self._apply_change(turn, change)
        if turn.sender == self._state.me:
            self._requests.mark_sequenced(turn.changes[-1].request_number, turn.seqno)
        if self._state.stalls.mark_message_end(turn.seqno):
            self.sequencer.synced(turn.seqno)

    def _apply_change(self, turn: Append, change: Change) -> None:
        entries, outbox = self._state.entries, self._state.outbox
        if entries.knows(change):
            return
        done = entries.apply(change)
        mine = change.origin == self._requests.origin
        if isinstance(done, Applied):
            node = self._state.view.members.get(turn.sender, "")
            outbox.persist(
                entries,
                done,
                origin=(change.origin, entries.origins[change.origin]),
                who=change.who,
                node=node,
                time=change.time,
            )
            outbox.effects.append(Changed(entries.version, done.changes, entries.root, node))
            if mine:
                self._requests.applied(change.request_number, entries.version, turn.seqno)
        elif mine:
            self._requests.refused(change.request_number, done.text, done.errno, turn.seqno)

    def _on_all_disks(self, seqno: int) -> None:
        """Answer this node's requests up to the sequence number ``seqno``, which all members have on disk."""
        self._state.outbox.effects += self._requests.on_disk(seqno)
