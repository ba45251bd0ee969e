"""Combines one node's heartbeats, lease and fencing decisions for its HA daemons.

    liveness = Liveness("n1", life, ballots, timing, records, clock())
    liveness.show(records)                          # whenever a fencing record changes in the store
    liveness.hear(beat, clock())                    # for each heartbeat that arrives
    send(liveness.beat(clock(), idle=not running))                    # once a second
    if question := liveness.question:               # an empty transaction is needed
        liveness.answer(question, await store.transact([]))

The LRM acts only on acknowledged changes, because the store may show a change that is rolled back later.
Before it starts, stops or moves a guest, it calls ``may_act`` with the version of what it has read. If that
version is not proven yet, ``may_act`` asks for an empty transaction.

The local store may also be out of date after a gap: a pause of the daemon, or a time without a lease. Other
nodes may have taken guests over during the gap, so the LRM needs a new empty transaction after it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from kvorum.ha.ballots import Ballot, Ballots
from kvorum.ha.fencing import Judge
from kvorum.ha.heartbeat import Beat, Echoes, Incarnation
from kvorum.ha.lease import Lease
from kvorum.ha.timing import Timing


class Question(NamedTuple):
    """A request for an empty transaction. Its fields say what the store's acknowledgement would prove."""

    gaps: int
    """The number of gaps (daemon pauses, or periods without a lease) when the transaction was requested.

    The acknowledgement proves that the local store has caught up with what happened during these gaps.
    """
    version: int
    """The store's state at this version will not be rolled back."""
    records: Mapping[str, int]
    """The fencing records whose deletion the acknowledgement makes final, as versions by node."""
    beat: int = 0
    """If not 0, the quorum device's vote counts for the heartbeats up to this one.

    The transaction must then expect that this node has no fencing record.
    """


class Liveness:
    """Combines a node's echoes, lease and fencing decisions. It reads no clock and sends nothing."""

    def __init__(
        self,
        node: str,
        life: Incarnation,
        ballots: Sequence[Ballot],
        timing: Timing,
        records: Mapping[str, int],
        now: float,
        *,
        until: float = 0.0,
        watchdog: float = 0.0,
    ) -> None:
        """Set up the heartbeats and the lease of ``node``.

        ``ballots`` defines what counts as a majority. It contains the current ballot and any older ones that
        the daemon saved before it restarted. ``records`` maps nodes to the versions of their fencing records.
        If the daemon has restarted without a reboot, ``until`` and ``watchdog`` restore the end of the
        previous lease and its watchdog timeout.
        """
        self.ballots = Ballots(ballots)
        self.lease = Lease(node, life, self.ballots, timing, until=until, watchdog=watchdog)
        self.judge = Judge(self.ballots, timing)
        self._node, self._life, self._timing = node, life, timing
        self._echoes = Echoes(self._others(), records, now, timing.fenced)
        self._gaps, self._proven_gaps = 1, 0
        self._version = self._proven_version = 0
        self._last = now
        self.ballots.know(node, self.ballots.newest.version)

    def _others(self) -> list[str]:
        return [each for each in self.ballots.newest.votes if each != self._node]

    def count(self, ballot: Ballot, now: float) -> None:
        """Apply a change of votes or members. Write ``ballots.kept`` to disk before the next heartbeat."""
        self.ballots.add(ballot)
        self.ballots.know(self._node, self.ballots.newest.version)
        self._echoes.see_nodes(self._others(), now)

    def beat(self, now: float, *, idle: bool, timing: Timing | None = None) -> Beat:
        """Returns the next heartbeat, which the caller must send right away.

        ``idle`` is whether no resource runs on this node. ``timing`` overrides the default timeouts.
        """
        timing = timing or self._timing
        if now - self._last > 2 * self._timing.interval:
            self._gaps += 1
        self._last = now
        held = self.lease.holds(now)
        number = self.lease.send(now, timing)
        self._note_new_lease(held, now)
        echoes = self._echoes
        version = self.ballots.newest.version
        told = dict(echoes.numbers), echoes.reports(now)
        beat = Beat(self._node, self._life, number, *told, version, idle, timing.fenced)
        self.judge.hear(beat, now)
        return beat

    def hear(self, beat: Beat, now: float) -> None:
        """Receive another node's heartbeat."""
        self.ballots.know(beat.node, beat.ballot)
        self._echoes.hear(beat, now)
        held = self.lease.holds(now)
        self.lease.hear(beat)
        self._note_new_lease(held, now)
        self.judge.hear(beat, now)

    def _note_new_lease(self, held: bool, now: float) -> None:
        """Count a gap if the node has just gained a lease. ``held`` is whether it had one before."""
        if not held and self.lease.holds(now):
            self._gaps += 1

    def show(self, records: Mapping[str, int]) -> None:
        """Apply the fencing records that the store has now."""
        self._echoes.show(records)

    def confirms(self, node: str) -> bool:
        """Returns whether this node confirms the heartbeats of another one."""
        return self._echoes.confirms(node)

    @property
    def question(self) -> Question | None:
        """The request for an empty transaction that the LRM must send now, or ``None`` if none is needed."""
        doubtful = self._echoes.doubtful
        proven = self._proven_gaps == self._gaps and self._proven_version >= self._version
        beat = self.lease.number if self.lease.needs_device and self._echoes.confirms(self._node) else 0
        if proven and not doubtful and not beat:
            return None
        return Question(self._gaps, self._version, doubtful, beat)

    def answer(self, question: Question, version: int) -> None:
        """Record that the store has acknowledged the empty transaction for ``question`` at ``version``.

        The transaction must have been sent after ``question`` was read.
        """
        self._proven_gaps = max(self._proven_gaps, question.gaps)
        self._proven_version = max(self._proven_version, version)
        self._version = min(self._version, version)
        self._echoes.settle(question.records)
        self.lease.confirm_by_device(question.beat)

    def may_act(self, now: float, version: int) -> bool:
        """Returns whether the LRM may act on what it has read from the store at ``version``.

        The lease must hold, and the store must have acknowledged that version, so that it can't be rolled
        back. Otherwise, ``question`` asks for an empty transaction if one is needed.
        """
        if version > self._proven_version:
            self._version = version
            return False
        return self.lease.holds(now) and self._proven_gaps == self._gaps

    def silent(self, node: str, members: Collection[str], now: float) -> bool:
        """Returns whether a node is not a member and is silent (``Judge.silent``)."""
        return node not in members and self.judge.silent(node, members, now)
