"""Implements one replica of the store as a pure state machine.

A *view* is a set of connected nodes, called *members*. Whenever a node joins or drops out, ``ViewChange``
forms a new view. ``Replication`` then carries out requests in that view.

Invariant: a request is answered with ``DONE`` only after every member has written it to disk. Such a request
stays in the history of all later views.

Requests wait while a new view is being formed. Afterwards, the replica sends each waiting request, unless the
new view's history already contains it.
"""

from __future__ import annotations

from kvorum.store.protocol import messages
from kvorum.store.protocol.claims import Claims
from kvorum.store.protocol.entries import Stored
from kvorum.store.protocol.events import (
    Adopt,
    Answer,
    BallotChanged,
    Cancel,
    Claim,
    Clock,
    DatagramReceived,
    Deliver,
    DiskFailed,
    DiskRefused,
    DiskSynced,
    Effect,
    Event,
    Left,
    MembersChanged,
    Moved,
    Note,
    Outcome,
    Published,
    PublishLocal,
    Request,
    RequestOverdue,
    Status,
    TimerExpired,
)
from kvorum.store.protocol.leases import Leases
from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Ballot, View
from kvorum.store.protocol.replication import Replication
from kvorum.store.protocol.requests import Requests
from kvorum.store.protocol.view_change import REJOIN_AFTER, Phase, ViewChange
from kvorum.store.protocol.wire import UnknownVersion, Wire
from kvorum.store.protocol.withdrawal import Withdrawal
from kvorum.store.tree import Tree

QUEUE_MAX = 4096


class Replica:
    """One node's copy of the store.

    Pass each event to ``step``, which returns a list of effects. Carry out these effects in order, with
    one exception: datagrams (``SendDatagram``) and disk writes (``Persist``) may start before the other
    effects. The disk writes must keep their order among themselves.
    """

    def __init__(
        self,
        me: int,
        name: str,
        incarnation: str,
        stored: Stored,
        ballot: Ballot,
        leases: Leases | None = None,
        wire: Wire | None = None,
    ) -> None:
        """Create a replica from the state that was ``stored`` on disk.

        ``me`` is this node's id, and ``name`` is its name. ``incarnation`` is an id for this run of the
        daemon, and must never be reused.
        """
        self._state = state = MemberState(me, name, stored, leases or Leases(), wire or Wire())
        self._outbox = state.outbox
        self._requests = Requests(incarnation)
        self._claims = Claims(state)
        self._view_change = ViewChange(state, ballot, self._begin_view, self._end_view)
        self._withdrawal = Withdrawal(state, self._view_change)
        self._replication: Replication | None = None
        """The object that replicates changes among the connected nodes.

        It is ``None`` while the store is not writable.
        """
        self._refusing = False
        """Whether new requests are refused at once, because the store has been read-only for too long."""

    @property
    def tree(self) -> Tree:
        """The configuration. Do not change it."""
        return self._state.entries.tree

    @property
    def version(self) -> int:
        """The version of the history's last entry."""
        return self._state.entries.version

    @property
    def root(self) -> bytes:
        """The checksum of the whole tree."""
        return self._state.entries.root

    @property
    def leases(self) -> Leases:
        """The leases that this replica knows."""
        return self._state.leases

    @property
    def view(self) -> View:
        """The newest view that this replica has formed or learned of."""
        return self._state.view

    @property
    def status(self) -> Status:
        """Whether this replica may write, and the reason if not."""
        return self._outbox.status

    @property
    def is_synced(self) -> bool:
        """Whether no write waits for the disk."""
        return self._state.stalls.synced_all

    @property
    def phase(self) -> Phase:
        """The current phase of the view change."""
        return self._view_change.phase

    def step(self, event: Event) -> list[Effect]:
        """Take one event, and return the effects to carry out. The class's docstring gives their order."""
        self._outbox.effects = []
        self._dispatch(event)
        if self._replication is not None:
            self._replication.send_requests()
        return self._outbox.effects

    def _dispatch(self, event: Event) -> None:
        # Each case that is tried costs time. So the frequent cases come first, and avoid positional patterns.
        match event:
            case DatagramReceived():
                self._on_datagram(event.sender, event.frame)
            case DiskSynced():
                self._disk_synced(event.serial)
            case Request():
                self._request(event)
            case Deliver():
                self._deliver(event.sender, event.frame)
            case MembersChanged():
                if not self._withdrawal.withdrawn:
                    self._view_change.members_changed(event)
            case BallotChanged(ballot):
                self._view_change.ballot_changed(ballot)
            case TimerExpired(number):
                if number == self._outbox.timer:
                    self._timer_expired()
            case Left() | Moved() | DiskFailed():
                self._on_membership_lost(event)
            case Clock():
                self._state.leases.clock(event.now)
                self._withdrawal.clock(event.now, event.date, has_rested=event.has_rested)
            case DiskRefused(reason):
                self._withdrawal.leave(
                    f"{reason}; this node is read-only until its disk can be written to again"
                )
            case Cancel() | RequestOverdue() | PublishLocal() | Claim() | Adopt():
                self._on_local_call(event)

    # Views

    def _begin_view(self, members: frozenset[int], endpoints: dict[int, bytes]) -> None:
        """Start replicating in a new view (a set of connected nodes), and resume the pending requests.

        Before this call, every node in the view has written two things to disk: the leader's history of
        changes, and the view itself.
        """
        self._refusing = False
        self._replication = Replication(self._state, self._requests, members, endpoints)
        self._requests.resume(self._state.entries.origins.get(self._requests.origin), self.version)

    def _end_view(self) -> None:
        """Stop replicating and fail the pending lease requests.

        Called when the cluster's members or votes have changed.
        """
        self._replication = None
        self._claims.give_up()

    def _on_membership_lost(self, event: Left | Moved | DiskFailed) -> None:
        """Handle an event that removes this node from the group of nodes that replicate the store.

        If the event is a change of address (``Moved``), the node leaves the group and then rejoins it.
        """
        if isinstance(event, DiskFailed):
            self._withdrawal.leave_permanently(event.reason)
            return
        if self._withdrawal.withdrawn:
            return
        if isinstance(event, Left):
            self._view_change.persist_connected()
            self._view_change.leave_group(event.reason, changing=False, refuse_after=REJOIN_AFTER)
        elif self.phase is not Phase.ALONE:
            self._withdrawal.leave_and_rejoin(event.reason)

    def _timer_expired(self) -> None:
        """Fail the waiting requests and refuse new ones, if the store is still not writable."""
        if self.status.writable:
            return
        self._view_change.report_unfinished()
        self._refusing = True
        self._outbox.effects += self._requests.give_up(self.status.reason)

    def _disk_synced(self, serial: int) -> None:
        self._state.stalls.mark_synced(serial)
        self._withdrawal.rejoin()
        if self._replication is not None:
            self._replication.on_disk_synced(serial)
        self._view_change.on_disk_synced(serial)

    # Local callers

    def _request(self, request: Request) -> None:
        if self._refusing:
            self._outbox.effects.append(Answer(request.id, Outcome.NO_QUORUM, text=self.status.reason))
        elif len(self._requests) >= QUEUE_MAX:
            text = f"{QUEUE_MAX} changes are already waiting; nothing was changed, try again later"
            self._outbox.effects.append(Answer(request.id, Outcome.NO_QUORUM, text=text))
        else:
            self._requests.add(request)

    def _on_local_call(self, event: Cancel | RequestOverdue | PublishLocal | Claim | Adopt) -> None:
        match event:
            case Adopt(without_quorum):
                self._view_change.adopt(without_quorum=without_quorum)
            case Cancel(request_id):
                self._outbox.effects += self._requests.cancel(request_id)
            case RequestOverdue():
                if self._replication is not None:
                    self._replication.on_request_overdue()
            case PublishLocal(key, value, ttl):
                if self.phase is Phase.ALONE:
                    self._outbox.effects.append(Published(self._state.name, key, value, ttl))
                else:
                    self._outbox.send(messages.Publish(self._state.name, key, value, ttl))
            case Claim():
                if self._replication is not None:
                    self._claims.make(event)
                else:
                    answer = Answer(event.id, Outcome.NO_QUORUM, text=self.status.reason)
                    self._outbox.effects.append(answer)

    # Messages of the group

    def _deliver(self, sender: int, frame: bytes) -> None:
        if sender not in self._view_change.members:
            return
        try:
            message = self._state.wire.decode(sender, frame)
        except UnknownVersion as error:
            self._view_change.mark_unknown_version(sender, error.version)
        except ValueError as error:
            self._outbox.effects.append(Note(f"dropped a message of node id {sender}: {error}"))
        else:
            if message is not None:
                self._handle(sender, message)

    def _on_datagram(self, sender: int, frame: bytes) -> None:
        if sender not in self._view_change.members or sender == self._state.nodeid:
            return
        try:
            message = self._state.wire.decode_whole(frame)
        except UnknownVersion:
            return
        except ValueError as error:
            self._outbox.effects.append(Note(f"dropped a datagram of node id {sender}: {error}"))
        else:
            if isinstance(message, messages.BY_DATAGRAM):
                self._handle(sender, message)

    def _handle(self, sender: int, message: messages.Message) -> None:
        match message:
            case (
                messages.Propose()
                | messages.Append()
                | messages.Ack()
                | messages.AckRequest()
                | messages.Resend()
            ):
                if self._replication is not None:
                    self._replication.handle(sender, message)
            case messages.Hold() | messages.Held():
                if self._replication is not None and message.view == self.view.number:
                    self._claims.handle(sender, message, self._view_change.members)
            case messages.Publish(name, key, value, ttl):
                self._outbox.effects.append(Published(name, key, value, ttl))
            case _:
                self._view_change.handle(sender, message)
