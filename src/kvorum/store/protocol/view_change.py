"""Runs view changes, in which the members agree on a new view and on whether they may write.

The members are the nodes that can reach each other. Together they form a partition. A view is a numbered set
of members. Each member keeps a history of writes and the resulting file tree.

A view change starts whenever the membership changes. It also starts when a change of votes affects whether
the partition may write.

1. Every member multicasts its ``State``.
2. When all states have arrived, each member works out which member has the newest history. That member is the
   leader. Each member also works out whether this partition may write (see ``views``).
3. If a member's tree differs from the leader's, the member fetches the difference.
4. Each member writes the history and the new view to disk, and multicasts ``Ready``.
5. When all members are ready, the view begins.

The members stay in step, because Corosync delivers these messages to all of them in the same order.

    ALONE ──members──▶ GATHERING ──all states──▶ SYNCING ──all ready──▶ ACTIVE or READ_ONLY
                           ▲────────────── members, votes ─────────────────┘
"""

from __future__ import annotations

import enum
from collections.abc import Callable

from msgspec.structs import replace

from kvorum.store.protocol import epochs, messages, views, wire
from kvorum.store.protocol.entries import Applied
from kvorum.store.protocol.events import Changed, Leave, MembersChanged, SetPeers, Status
from kvorum.store.protocol.member_state import MemberState
from kvorum.store.protocol.messages import Ballot, Tag, View
from kvorum.store.protocol.view_change_round import ViewChangeRound

REFUSE_AFTER = 2.0
"""How long requests wait after a loss of quorum before they are refused, in seconds.

The wait lets requests survive a short interruption.
"""
REJOIN_AFTER = 10.0
"""How many seconds requests wait before they are refused, if this node has left the store's Corosync group.

For example, a node leaves that group when its Corosync stops.
"""
PERSIST_CONNECTED_EVERY = 3600.0
"""The interval in seconds at which a node notes on disk that all members of its view are still connected."""
VIEW_CHANGE_TIMEOUT = 10.0
"""How long a view change may take, in seconds. After this time, the node refuses requests and reports which
members have not answered.
"""
FORCED_GAP = 1 << 16
"""How many versions a forced view skips. Its history is then longer than that of a missing node which only
has some unacknowledged entries more.
"""


class Phase(enum.Enum):
    """The phases of a view change. The diagram in the module's docstring shows their order."""

    ALONE = "alone"
    GATHERING = "gathering"
    SYNCING = "syncing"
    READ_ONLY = "read-only"
    ACTIVE = "active"


class ViewChange:
    """Runs view changes on one member."""

    def __init__(
        self,
        state: MemberState,
        ballot: Ballot,
        on_begin: Callable[[frozenset[int], dict[int, bytes]], None],
        on_interrupted: Callable[[], None],
    ) -> None:
        """Start in the phase ``ALONE``, not yet connected to the other nodes.

        ``on_begin`` is called at the start of each view that allows writes. It gets the members'
        node ids, and a mapping from each node id to the address and encryption key for datagrams.

        ``on_interrupted`` is called when a change of members or votes ends the current view or interrupts a
        view change.
        """
        self.phase = Phase.ALONE
        self._state = state
        self._entries = state.entries
        self._outbox = state.outbox
        self._wire = state.wire
        self._on_begin = on_begin
        self._on_interrupted = on_interrupted
        self._round = ViewChangeRound(Tag((0, 0), (), 0), frozenset())
        self._ballot = ballot
        self._ballots: dict[int, Ballot] = {}
        self._kept_quorum = False
        """Whether this node took part in its newest known view, and has had quorum ever since."""
        self._adoption: View | None = None
        """The first view of a new epoch, from ``adopt`` until the members have decided on it."""
        self._endpoint = b""
        """This node's datagram address and encryption key, valid until the next membership change."""
        self._now = 0.0
        """The time of the last membership change, in Unix seconds."""

    @property
    def members(self) -> frozenset[int]:
        """The node ids of the group's members."""
        return self._round.ids

    def handle(
        self,
        sender: int,
        message: messages.State | messages.Votes | messages.Index | messages.Piece | messages.Ready,
    ) -> None:
        """Handle a view change message, which arrives in the group's total order."""
        match message:
            case messages.State():
                self._on_state(sender, message)
            case messages.Votes(ballot):
                self._on_votes(sender, ballot)
            case messages.Index():
                self._on_index(sender, message)
            case messages.Piece():
                self._on_piece(sender, message)
            case messages.Ready():
                self._on_ready(sender, message)

    def leave_group(self, reason: str, *, changing: bool, refuse_after: float) -> None:
        """End the current view or view change, because this node is no longer in the group.

        ``reason`` and ``changing`` become part of the node's ``Status``. Requests wait for ``refuse_after``
        seconds before they are refused.
        """
        if self.phase is Phase.ACTIVE:
            self._state.mark_connected(self._state.date)
        self.phase = Phase.ALONE
        self._on_interrupted()
        self._kept_quorum = False
        self._adoption = None
        self._round = ViewChangeRound(self._round.tag, frozenset())
        self._ballots = {}
        self._wire.reset()
        self._set_status(False, changing, reason)
        self._outbox.start_timer(refuse_after)

    def members_changed(self, change: MembersChanged) -> None:
        ring, members = change.ring, change.members
        ids = frozenset(node for node, _ in members)
        # Corosync reports each change twice, once for the group and once for the ring. No ballots arrive
        # between the two reports, so the last known ballots are kept for the quorum check below. Each
        # member's ``State`` replaces its ballot before the view change decides anything.
        ballots = {node: ballot for node, ballot in self._ballots.items() if node in ids}
        if not views.count(ballots).quorate:
            self._kept_quorum = False
        if self._ballot.qdevice:
            self._ballot = replace(self._ballot, settled=False)
        if self.phase is Phase.ACTIVE:  # the view change writes this time to disk
            self._state.mark_connected(change.now)
        self._now, self._endpoint = change.now, change.endpoint
        self._ballots = ballots
        self._adoption = None  # the administrator's decision was about the previous members
        self._wire.reset()
        self._start_round(ViewChangeRound(Tag(ring, tuple(sorted(members)), 0), ids))

    def persist_connected(self) -> None:
        """Record on disk that all members of the view are connected right now.

        If this node later starts alone, its status shows this time as "last seen together".
        """
        if self.phase is not Phase.ACTIVE or len(self._round.ids) == 1:
            return
        self._state.mark_connected(self._state.date)
        view = self._state.view
        self._outbox.persist(self._entries, Applied((), ()), view=view, time=view.time)

    def adopt(self, *, without_quorum: bool) -> None:
        """Begin a new epoch without the missing nodes, if this partition waits for them (see ``epochs``).

        A partition with forced quorum may do that too.
        """
        verdict = self._round.verdict
        if verdict is None or self._adoption is not None:
            return
        if self._outbox.status.adoptable or verdict.forced:
            self._send_state()  # a second state makes all members start a new attempt (see ``_on_state``)
        elif verdict.count.exclusive_majority or not without_quorum:
            return
        # Without quorum, the votes that bring it start the new attempt (see ``_on_votes``).
        # Nobody writes in this view, but a member may store it if the adoption is interrupted. So the view
        # lists the missing nodes, which are then still waited for. It also lists the present ones, so that
        # the missing nodes can't begin the same epoch without them.
        present = {node: state.name for node, state in self._round.states.items()}
        number = epochs.first_view_number(verdict.newest.number, self._state.date, self._state.nodeid)
        self._adoption = replace(self._state.view, number=number, members=verdict.newest.members | present)

    def _start_round(self, attempt: ViewChangeRound) -> None:
        self._round = attempt
        self.phase = Phase.GATHERING
        self._on_interrupted()
        self._set_status(False, True, "the members of the cluster changed; comparing their states")
        self._outbox.start_timer(VIEW_CHANGE_TIMEOUT)
        self._send_state()

    def _send_state(self) -> None:
        state = self._state.state_message(
            self._round.tag, self._kept_quorum, self._ballot, time=self._now, endpoint=self._endpoint
        )
        if self._adoption is not None:
            # Each member derives the next view number and version from the highest ones in the states. So
            # all of them enter the new epoch.
            state = replace(
                state,
                view=self._adoption,
                version=max(state.version, epochs.first_version(self._adoption.number)),
                kept_quorum=False,
                ballot=replace(state.ballot, adopt=True),
            )
        self._outbox.send(state)

    def _on_state(self, sender: int, state: messages.State) -> None:
        if state.tag != self._round.tag:
            return
        if sender in self._round.states:
            # The sender has sent two states with the same tag. This happens when a process leaves and rejoins
            # within one ring: the first state belongs to an earlier view change. All members see the second
            # state before the view change can end, so they all start a new attempt. ``_on_votes`` and
            # ``adopt`` also send a second state, to ask for a new attempt.
            self._start_round(self._round.next_attempt())
            return
        self._round.states[sender] = state
        self._ballots[sender] = state.ballot
        if self._round.complete:
            self._on_all_states()

    def _on_all_states(self) -> None:
        own = self._round.states.get(self._state.nodeid)  # a node that has left the group has sent none
        if own is not None and own.ballot.adopt:
            self._adoption = None
        foreign = views.foreign_cluster_errors(self._round.states, self._ballots)
        if foreign:
            # Each foreign member leaves the group by itself, which starts a new view change without it.
            if self._state.nodeid in foreign:
                self._outbox.effects.append(Leave(foreign[self._state.nodeid]))
            return
        version = wire.common_version(self._round.states)
        if not version:
            self._set_status(False, False, wire.incompatible_message(self._round.states))
            self._outbox.start_timer(REFUSE_AFTER)
            return
        self._wire.use(version)
        verdict, history = self._round.judge(self._ballots)
        self.phase = Phase.SYNCING
        self._outbox.effects.append(SetPeers(self._round.endpoints))
        if not verdict.count.quorate:
            self._kept_quorum = False
        if verdict.newest.number > self._state.view.number:
            # Another member knows a newer view. This member stores that view, so that it still knows the view
            # after a restart. It did not take part in the view, so ``_kept_quorum`` becomes false.
            newest = verdict.newest
            self._state.view = replace(newest, history=history, forced=self._state.view.forced)
            self._kept_quorum = False
        elif self._state.view.history != history:
            self._state.view = replace(self._state.view, history=history)
        if self._entries.root == self._round.leader_state.root:
            self._take_leader_history()
        else:
            self._round.begin_fetching()
            self._outbox.send(messages.Index(self._round.tag, self._entries.checksums.entries))

    def _on_index(self, sender: int, index: messages.Index) -> None:
        is_leader = self._state.nodeid == self._round.leader
        if is_leader and index.tag == self._round.tag and self.phase is Phase.SYNCING:
            self._outbox.send(self._round.first_piece(self._entries, sender, index))

    def _on_piece(self, sender: int, piece: messages.Piece) -> None:
        attempt = self._round
        if piece.tag != attempt.tag or self.phase is not Phase.SYNCING or sender != attempt.leader:
            return
        if sender == self._state.nodeid:
            next_piece = attempt.next_piece(piece.to)
            if next_piece is not None:
                self._outbox.send(next_piece)
        elif piece.to == self._state.nodeid and attempt.fetched is not None and attempt.fetched.add(piece):
            self._take_leader_history()

    def _take_leader_history(self) -> None:
        """Take the leader's history, and write it to disk together with the new view.

        If this member's tree differs from the leader's, fetch all differences before calling this method.
        """
        attempt = self._round
        # Within one epoch, the leader has all writes of regular views. Another epoch may lack some.
        own_view, leader_view = self._entries.last_view, attempt.leader_state.last_view
        outranked = own_view > 0 and epochs.epoch_of(own_view) != epochs.epoch_of(leader_view)
        applied = self._entries.sync_from_leader(attempt.leader_state, attempt.fetched)
        attempt.fetched = None
        has_forced_writes = self._state.view.forced
        outranked |= has_forced_writes
        if attempt.forming is not None:
            # This member now has the leader's history, so it may count itself as part of the new view. But
            # ``_kept_quorum`` is only set when the view begins. Until then, another member may not have the
            # new view on disk. That member could continue alone from the previous view, which did not
            # include this member.
            self._state.view, attempt.forming = attempt.forming, None
        forced = attempt.leader_state.view.forced or (has_forced_writes and not applied.changes)
        self._state.view = replace(self._state.view, forced=forced)
        who = f"fetched from {attempt.leader_state.name}" if applied.changes else ""
        view, origins = self._state.view, self._entries.origins
        self._outbox.persist(
            self._entries, applied, view=view, origins=origins, who=who, time=self._now, set_aside=outranked
        )
        attempt.ready_serial = self._outbox.serial
        if applied.changes:
            self._outbox.effects.append(Changed(self._entries.version, applied.changes, self._entries.root))

    def on_disk_synced(self, serial: int) -> None:
        """Handle a disk sync: send ``Ready`` if the leader's history and the new view are now on disk."""
        ready_serial = self._round.ready_serial
        if self.phase is Phase.SYNCING and ready_serial is not None and serial >= ready_serial:
            self._round.ready_serial = None
            self._outbox.send(messages.Ready(self._round.tag))

    def _on_ready(self, sender: int, ready: messages.Ready) -> None:
        verdict = self._round.verdict
        if ready.tag != self._round.tag or self.phase is not Phase.SYNCING or verdict is None:
            return
        self._round.ready.add(sender)
        if not self._round.all_ready:
            return
        if verdict.writable:
            self._begin(verdict)
        else:
            self.phase = Phase.READ_ONLY
            self._set_status(False, False, verdict.reason, verdict)
            if not verdict.count.quorate or verdict.count.exclusive_majority:
                self._outbox.start_timer(REFUSE_AFTER)
            else:
                self._outbox.stop_timer()  # the QDevice's vote will count soon, so requests wait for it

    def _begin(self, verdict: views.Verdict) -> None:
        """Begin the new view by adding an empty entry to the history.

        Called once all members have written the leader's history and the new view to disk.
        """
        entries, leases, leader = self._entries, self._state.leases, self._round.leader_state
        self.phase = Phase.ACTIVE
        self._kept_quorum = True
        entries.version = max(state.version for state in self._round.states.values()) + 1
        if verdict.forced:
            entries.version += FORCED_GAP
        else:
            entries.last_view = self._state.view.number
        view = self._state.view = replace(self._state.view, forced=verdict.forced)
        leases.replace_all(leader.leases, leader.lease_count, leader.pause_seconds)
        new_epoch = epochs.epoch_of(entries.last_view) != epochs.epoch_of(leader.last_view)
        if new_epoch or any(ballot.adopt for ballot in self._ballots.values()):
            leases.pause_grants()
        self._outbox.persist(entries, Applied((), ()), view=view, node=self._state.name, time=self._now)
        self._outbox.effects.append(Changed(entries.version, (), entries.root))
        self._on_begin(self._round.ids, self._round.endpoints)
        self._set_status(True, False, "", verdict if verdict.forced else None)

    def ballot_changed(self, ballot: Ballot) -> None:
        """Tell the members of this node's new votes."""
        if ballot != self._ballot:
            self._ballot = ballot
            if self.phase is not Phase.ALONE:
                self._outbox.send(messages.Votes(ballot))

    def _on_votes(self, sender: int, ballot: Ballot) -> None:
        self._ballots[sender] = ballot
        votes = views.count(self._ballots)
        if not votes.quorate:
            self._kept_quorum = False
        verdict = self._round.verdict
        if verdict is None:
            return
        is_regular_again = verdict.forced and not votes.is_minority
        if votes.exclusive_majority != verdict.count.exclusive_majority or is_regular_again:
            self._start_round(self._round.next_attempt())
        elif verdict.adoptable and votes.majority_of_members and not verdict.count.majority_of_members:
            # The members were waiting for a missing node, but now have a majority without the QDevice. This
            # happens when that node is removed. A second ``State`` makes every member start a new attempt
            # (see ``_on_state``).
            self._send_state()

    def mark_unknown_version(self, member: int, version: int) -> None:
        """Record that ``member`` sent a message in a protocol version that this node does not support.

        The sender may run an incompatible version of Kvorum. Or the message may be left over from an earlier
        view, in which all members supported that protocol version.
        """
        self._round.unsupported_versions[member] = version

    def report_unfinished(self) -> None:
        """Report this node as read-only if the view change has still not finished.

        The status names the members that have not answered.
        """
        if self._outbox.status.changing:
            gathering = self.phase is Phase.GATHERING
            missing = self._round.waiting_for(self._state.view.members, states=gathering)
            self._set_status(False, False, missing or self._outbox.status.reason)

    def _set_status(
        self, writable: bool, changing: bool, reason: str, stale: views.Verdict | None = None
    ) -> None:
        """``stale`` is the verdict on a partition that may lack the changes of the missing nodes."""
        status = Status(writable, changing, reason, self._round.ids)
        if stale is not None:
            status = replace(
                status, adoptable=stale.adoptable, forced=stale.forced, current_at=stale.newest.time
            )
        self._outbox.set_status(status)
