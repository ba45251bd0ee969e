"""Combines one node's heartbeats, lease and fencing decisions for its HA daemons.

    liveness = Liveness("n1", incarnation, ballots, timing, records, clock())
    liveness.apply_records(records)                 # whenever a fencing record changes in the store
    liveness.receive_beat(beat, clock())            # for each heartbeat that arrives
    send(liveness.beat(clock(), idle=not running))  # once a second
    if question := liveness.question:               # an empty transaction is needed
        liveness.answer(question, await store.transact([]))

The store shows changes before they are final, and may still roll them back. The LRM (local resource manager)
must not act on such a change. So before the LRM starts, stops or moves a guest, it calls ``may_act`` with the
version of the data that it has read. If that version may not be final yet, the LRM sends an empty transaction
to the store. Once the store acknowledges this transaction, all earlier changes are final.

A *gap* is a time in which the daemon was paused or the node had no lease. During a gap, other nodes may have
taken over this node's guests, and the local store may not show that yet. So after each gap, the LRM also
waits for the acknowledgement of an empty transaction.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kvorum.ha.fencing.ballots import Ballot, Ballots
from kvorum.ha.fencing.departure import Departures
from kvorum.ha.fencing.fencer import Judge
from kvorum.ha.fencing.heartbeat import Beat, Echoes, Incarnation
from kvorum.ha.fencing.lease import Lease
from kvorum.ha.fencing.timing import Timing


class Question(NamedTuple):
    """Tells the LRM to send an empty transaction to the store. The fields say why.

    When the store acknowledges this transaction, all earlier changes in the store are final.
    """

    gaps: int
    """The number of gaps so far. A gap is a time in which the LRM was paused or the node had no lease.

    Once the store acknowledges the empty transaction, this node has all changes made during these gaps.
    """
    version: int
    """The store version of the data that the LRM wants to act on.

    The LRM must wait until the store can no longer roll this version back.
    """
    records: Mapping[str, int]
    """The fencing records whose deletion the store could still roll back.

    Maps each node's name to the version of its deleted record. Once the store acknowledges the empty
    transaction, these deletions are final.
    """
    beat: int = 0
    """The number of a heartbeat that needs the quorum device's vote, or 0 if none does.

    If it is not 0, the empty transaction must check that this node has no fencing record. When the store
    acknowledges that transaction, the device counts as having voted for all heartbeats up to this number.
    """


class Liveness:
    """Uses heartbeats to decide whether this node holds its lease, and which other nodes are lost.

    A lease is a node's time-limited right to run HA guests.

    The class does no I/O and reads no clock, so the caller passes the time.
    """

    def __init__(
        self,
        node: str,
        incarnation: Incarnation,
        ballots: Sequence[Ballot],
        timing: Timing,
        records: Mapping[str, int],
        now: float,
        *,
        until: float = 0.0,
        watchdog: float = 0.0,
    ) -> None:
        """Set up the heartbeats and the lease of ``node``.

        A ballot lists each node's votes, and so defines what counts as a majority. ``ballots`` contains the
        current ballot, plus any older ones that the daemon saved before it restarted. ``records`` maps nodes
        to the versions of their fencing records.

        A lease survives a restart of the daemon, but not a reboot. To continue a lease, pass its end as
        ``until`` and its watchdog timeout as ``watchdog``.
        """
        self.ballots = Ballots(ballots)
        self.lease = Lease(node, incarnation, self.ballots, timing, until=until, watchdog=watchdog)
        self.judge = Judge(self.ballots, timing)
        self._node, self._incarnation, self._timing = node, incarnation, timing
        self.departures = Departures(node, self._others(), incarnation, timing, now)
        self.departures.longest_lease = until
        self._echoes = Echoes(self._others(), records, now, timing.fenced)
        self._gaps, self._proven_gaps = 1, 0
        self._version = self._proven_version = 0
        self._was_unprotected = False
        self._last_beat_at = now
        self.ballots.mark_applied(node, self.ballots.newest.version)

    def _others(self) -> list[str]:
        return [node for node in self.ballots.newest.votes if node != self._node]

    def apply_ballot(self, ballot: Ballot, now: float) -> None:
        """Apply a new ballot, which lists the cluster's nodes and their votes.

        Before it sends the next heartbeat, the caller must save the ballots in use (``self.ballots.active``)
        to disk.
        """
        self.ballots.add(ballot)
        self.ballots.mark_applied(self._node, self.ballots.newest.version)
        self._echoes.set_nodes(self._others(), now)

    def beat(self, now: float, *, idle: bool, timing: Timing | None = None, armed: bool = False) -> Beat:
        """Returns the next heartbeat, which the caller must send right away.

        ``idle`` is whether no resource runs on this node. ``timing`` overrides the default timeouts.
        ``armed`` is whether the node's watchdog is armed.
        """
        timing = timing or self._timing
        self.departures.apply_lease(self.lease.until, now)
        spares = {} if armed and self.endangered_by(now) else self.departures.leavers(now)
        if now - self._last_beat_at > 2 * self._timing.interval:
            self._gaps += 1
        self._last_beat_at = now
        had_lease = self.lease.holds(now)
        number = self.lease.send(now, timing)
        self.departures.longest_lease = max(self.departures.longest_lease, now + timing.lease)
        self._note_new_lease(had_lease, now)
        echoes = self._echoes
        version = self.ballots.newest.version
        echoes_and_reports = dict(echoes.numbers), echoes.reports(now)
        beat = Beat(self._node, self._incarnation, number, *echoes_and_reports, version, idle, timing.fenced)
        beat = beat._replace(going=self.departures.going, spares=spares)
        self.judge.receive_beat(beat, now)
        return beat

    def endangered_by(self, now: float) -> list[str]:
        """Returns the leaving nodes if their leaving may cost this node its lease, and otherwise no nodes.

        An endangered node must not arm its watchdog.
        """
        leavers = self.departures.leavers(now)
        return sorted(leavers) if leavers and not self.lease.lasts_without(leavers) else []

    def lease_to_save(self, now: float, *, armed: bool) -> float:
        """Returns the end of the lease that the daemon's next run may continue.

        The next run doesn't know which nodes have left. It must not arm the watchdog on their last echoes.
        """
        is_doubtful = self.departures.going or self.endangered_by(now)
        return 0.0 if is_doubtful and not armed else self.lease.until

    def receive_beat(self, beat: Beat, now: float) -> None:
        """Receive another node's heartbeat."""
        self.ballots.mark_applied(beat.node, beat.ballot)
        self._echoes.receive_beat(beat, now)
        self.departures.receive_beat(beat, now)
        had_lease = self.lease.holds(now)
        self.lease.receive_beat(beat)
        self._note_new_lease(had_lease, now)
        self.judge.receive_beat(beat, now)

    def _note_new_lease(self, had_lease: bool, now: float) -> None:
        """If the node has just gained a lease, count the time without a lease as one *gap*.

        ``had_lease`` is whether the node had a lease before the latest heartbeat was processed.
        """
        if not had_lease and self.lease.holds(now):
            self._gaps += 1

    def apply_records(self, records: Mapping[str, int]) -> None:
        """Apply the fencing records that the store has now."""
        self._echoes.apply_records(records)

    def confirms(self, node: str) -> bool:
        """Returns whether this node echoes new heartbeats of ``node``."""
        return self._echoes.confirms(node)

    @property
    def question(self) -> Question | None:
        """A ``Question`` if the LRM must send an empty transaction to the store now, or else ``None``."""
        deletions = self._echoes.unconfirmed_deletions
        proven = self._proven_gaps == self._gaps and self._proven_version >= self._version
        beat = self.lease.number if self.lease.needs_device and self._echoes.confirms(self._node) else 0
        if proven and not deletions and not beat:
            return None
        return Question(self._gaps, self._version, deletions, beat)

    def answer(self, question: Question, version: int) -> None:
        """Record that the store has acknowledged the empty transaction that ``question`` asked for.

        ``version`` is the store's version in the acknowledgement. The caller must have read ``question``
        before it sent the transaction.
        """
        self._proven_gaps = max(self._proven_gaps, question.gaps)
        self._proven_version = max(self._proven_version, version)
        self._version = min(self._version, version)
        self._echoes.confirm_deletions(question.records)
        self.lease.confirm_by_device(question.beat)

    def may_act(self, now: float, version: int) -> bool:
        """Returns whether pve-ha-lrm may act on the data that it has read from the store at ``version``.

        Three conditions must hold:

        - The node has a lease.
        - The store has acknowledged a transaction at ``version`` or later, so the data is final.
        - The store has acknowledged a transaction since the last gap (a pause, or a time without a lease).

        If an acknowledgement is missing, ``question`` tells the daemon to send an empty transaction.
        """
        return self._is_current(version) and self.lease.holds(now)

    def may_end_pause(self, now: float, version: int, *, is_unprotected: bool) -> bool:
        """Like ``may_act``, for the fate of paused guests (see ``pause``).

        ``is_unprotected`` says that the node needs no watchdog any more, as after a rescue. It then needs no
        lease either. But a takeover may have come before, so the store must acknowledge once more.
        """
        self._gaps += is_unprotected and not self._was_unprotected
        self._was_unprotected = is_unprotected
        return self._is_current(version) if is_unprotected else self.may_act(now, version)

    def _is_current(self, version: int) -> bool:
        if version > self._proven_version:
            self._version = version
            return False
        return self._proven_gaps == self._gaps
