"""Replicates changes among the connected nodes (the *members*). Runs only while the members may write.

A change takes five steps. The methods of ``Replication`` are defined in the order of these steps.

1. A member sends its queued changes to the sequencer in one message (``Propose``). The *sequencer* is the
   member with the lowest node id.
2. The sequencer gives the message a sequence number, and sends it to all members (``Append``).
3. Each member applies the changes in memory, and writes them to disk.
4. Each member acknowledges the message once it is on disk (``Ack``).
5. The caller gets its answer when all members have acknowledged the message.

A ``Sequencer`` object numbers the messages, and sends them through Corosync or as datagrams. The five steps
are the same either way.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection

from kvorum.store.protocol.datagram_sequencer import DatagramSequencer
from kvorum.store.protocol.entries import Applied
from kvorum.store.protocol.events import Changed
from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Ack, AckRequest, Append, Change, Propose, Resend
from kvorum.store.protocol.requests import Requests
from kvorum.store.protocol.sequencer import CorosyncSequencer, Sequencer


class Replication:
    """Replicates changes on one member. Each view gets a new instance."""

    def __init__(
        self,
        state: MemberState,
        requests: Requests,
        members: frozenset[int],
        datagram_members: Collection[int],
    ) -> None:
        """Start replicating in a new view (a numbered membership).

        Each view begins with a history entry that changes no file. The caller must have just passed that
        entry to ``Outbox.persist``.

        ``requests`` holds this node's requests. ``datagram_members`` are the members that can receive
        datagrams.
        """
        self._state = state
        self._requests = requests
        self._members = members
        self._view = state.view.number
        self._sequencer_id = min(members)
        self._unsynced = deque([(0, state.outbox.serial)])
        """The messages that this member has applied, but does not have on disk yet.

        Each item is a pair: the message's sequence number, and the serial number of a journal record. The
        message counts as on disk when the journal is synced up to that record. The first item has the
        sequence number 0, and stands for the empty history entry with which each view begins.
        """
        self._acked = dict.fromkeys(members, -1)
        """The highest sequence number that each member has acknowledged. Each number starts at -1.

        The numbers may be stale while this node has no pending request, because only waiting nodes are sure
        to get an ``Ack``.
        """
        self._sequencer: Sequencer = (
            DatagramSequencer(state, members, datagram_members, self._acked)
            if state.nodeid in datagram_members
            else CorosyncSequencer(state, members)
        )

    def handle(self, sender: int, message: Ack | AckRequest | Append | Propose | Resend) -> None:
        """Pass a member's message to its handler. Messages from other views (memberships) are ignored."""
        if not self._is_current(message.view):
            return
        me = self._state.nodeid
        match message:
            case Ack():
                self._on_ack(sender, message.seqno)
            case Append():
                if sender == self._sequencer_id != me and message.sender in self._members:
                    self._on_append(message)
            case Propose():
                if me == self._sequencer_id and sender != me:
                    self._on_propose(sender, message)
            case AckRequest() | Resend():
                self._sequencer.repeat(sender, message)

    def _is_current(self, view: int) -> bool:
        return view == self._view

    def send_requests(self) -> None:
        """Send the queued requests to the sequencer, in batches. This is step 1 in the module's docstring."""
        for flight in self._requests.take(self._view):
            if self._state.nodeid == self._sequencer_id:
                self._on_propose(self._state.nodeid, flight.message)
            else:
                self._sequencer.propose(flight)

    def _on_propose(self, sender: int, proposal: Propose) -> None:
        """Number a member's message, and send it to all members.

        Only the member with the lowest node id does this. It is step 2 in the module's docstring.
        """
        for message in self._sequencer.number_and_send(sender, proposal):
            self._on_append(message)

    def _on_append(self, received: Append) -> None:
        """Apply the numbered messages in order. This is step 3 in the module's docstring."""
        for message in self._sequencer.receive(received):
            for change in message.changes:
                self._apply(message, change)
            if message.sender == self._state.nodeid:
                self._requests.mark_sequenced(message.changes[-1].request_number, message.seqno)
            if self._state.stalls.synced_all:  # the message changed nothing, so there is no write to wait for
                self._acknowledge(message.seqno)
            else:
                self._unsynced.append((message.seqno, self._state.outbox.serial))

    def _apply(self, message: Append, change: Change) -> None:
        """Apply a change to the tree and emit ``Persist``. Duplicates and conflicts change nothing."""
        entries, outbox = self._state.entries, self._state.outbox
        if entries.is_duplicate(change):
            return
        result = entries.apply(change)
        is_own = change.origin == self._requests.origin
        if isinstance(result, Applied):
            node = self._state.view.members.get(message.sender, "")
            outbox.persist(
                entries,
                result,
                origin=(change.origin, entries.origins[change.origin]),
                who=change.who,
                node=node,
                time=change.time,
            )
            outbox.effects.append(Changed(entries.version, result.changes, entries.root, node))
            if is_own:
                self._requests.mark_applied(change.request_number, entries.version, message.seqno)
        elif is_own:
            self._requests.mark_refused(change.request_number, result.text, result.errno, message.seqno)

    def on_disk_synced(self, serial: int) -> None:
        """Acknowledge the messages that are now on disk. This is step 4 in the module's docstring.

        ``serial`` is the number of the last journal record that was synced.
        """
        seqno = None
        while self._unsynced and self._unsynced[0][1] <= serial:
            seqno, _ = self._unsynced.popleft()
        if seqno is not None:
            self._acknowledge(seqno)

    def _acknowledge(self, seqno: int) -> None:
        self._on_ack(self._state.nodeid, seqno)
        self._sequencer.send_ack(seqno)

    def _on_ack(self, member: int, seqno: int) -> None:
        """Emit ``Answer`` for each of this node's requests that all members have acknowledged.

        This is step 5 in the module's docstring.
        """
        self._acked[member] = max(self._acked[member], seqno)
        self._state.outbox.effects += self._requests.answer_up_to(min(self._acked.values()))

    def on_request_overdue(self) -> None:
        """Recover from a lost message, because one of this node's requests has waited too long."""
        self._sequencer.recover(self._requests)
