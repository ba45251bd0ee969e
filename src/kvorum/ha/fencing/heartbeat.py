"""Implements heartbeats and their echoes, with which nodes confirm to each other that they are running.

Once a second, each node sends a numbered heartbeat. The heartbeat includes an *echo* for each other node: the
highest heartbeat number received from that node. When a majority has echoed one of a node's heartbeats, the
node renews its *lease*, the time-limited right to run HA guests.

To fence a lost node, the HA manager writes a *fencing record* for it into the store. While the record exists,
the other nodes echo no new heartbeats of the lost node, so its lease expires. The module ``fencing``
calculates when the lease expires, counting from the last new echo.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import IntEnum
from types import MappingProxyType
from typing import NamedTuple


class Incarnation(NamedTuple):
    """Identifies one run of a node's HA daemon, from its start to its exit.

    The daemon needs a lease, which is the time-limited right to run HA guests. Only heartbeats from the
    daemon's current run can renew the lease.
    """

    boot: int
    """The boot number, which grows with each boot of the node."""
    start: int
    """The start number, which grows with each start of the daemon."""


_NO_BEAT = (Incarnation(0, 0), 0)


class Report(NamedTuple):
    """What one node (the reporter) knows about another node (the peer)."""

    silent_s: float
    """Seconds since the reporting node last received a heartbeat from the peer."""
    echo_age_s: float
    """Seconds since the reporting node last confirmed (echoed) a new heartbeat from the peer."""
    record: int
    """The version of the peer's fencing record, or 0 if the reporting node knows of no such record.

    The HA manager writes this record into the store to fence the peer. While the reporting node knows of the
    record, it does not confirm new heartbeats from the peer.
    """
    idle: float
    """The seconds for which the peer has been announcing in its heartbeats that it runs no HA guest."""
    reset_in_s: float
    """Seconds within which the peer's watchdog resets the peer, unless more heartbeats are confirmed."""


class Going(IntEnum):
    """Whether a node's heartbeats are about to end in an orderly way (see ``departure``)."""

    STAYS = 0
    DAEMON = 1
    """Only pve-ha-lrm ends, and the node keeps its vote."""
    NODE = 2
    """The node shuts down or reboots."""


class Beat(NamedTuple):
    """One heartbeat."""

    node: str
    incarnation: Incarnation
    number: int
    echoes: Mapping[str, tuple[Incarnation, int]]
    reports: Mapping[str, Report]
    ballot: int = 0
    """The version of the newest ballot (distribution of votes) that the sender uses."""
    idle: bool = False
    """Whether no resource runs on the node."""
    fenced: float = 0.0
    """The sum of the sender's lease time, watchdog timeout and safety margin (``Timing.fenced``).

    If no later heartbeat renews the sender's lease, the sender is reset within this many seconds. The value
    0 stands for the default timeouts.
    """
    going: Going = Going.STAYS
    spares: Mapping[str, Incarnation] = MappingProxyType({})
    """The leaving nodes that the sender can do without."""
    misses_datagrams: bool = False
    """Whether some node's heartbeats reach the sender only through the store (see ``detour``)."""


class Echoes:
    """Tracks the other nodes' heartbeats, and provides the confirmations (echoes) that this node sends back.

    The class reads no clock. The caller passes this node's monotonic time as ``now``.
    """

    def __init__(
        self, others: Collection[str], records: Mapping[str, int], now: float, default_wait: float
    ) -> None:
        """Begin tracking the heartbeats of the nodes in ``others``.

        ``records`` maps each node that is being fenced to the version of its fencing record. The heartbeats
        of these nodes are not confirmed. Read the records from the store before sending the first heartbeat.

        Each node announces in its heartbeats how soon it is reset without confirmations (``Beat.fenced``).
        For a node that has not announced this time, ``default_wait`` seconds are assumed.
        """
        self._default_wait = default_wait
        self._reset_deadlines = dict.fromkeys(others, now + default_wait)
        """The time by which each peer will be reset, if that peer gets no more confirmations."""
        self.numbers: dict[str, tuple[Incarnation, int]] = {}
        self._latest: dict[str, tuple[Incarnation, int]] = {}
        self._received_at = dict.fromkeys(others, now)
        self._idle_since: dict[str, float] = {}
        self._echo_advanced_at = dict.fromkeys(others, now)
        self._records = dict(records)
        self._stored_records = dict(records)

    def receive_beat(self, beat: Beat, now: float) -> None:
        """Process another node's heartbeat. Duplicate and outdated heartbeats are ignored."""
        if beat.node not in self._received_at:
            return
        if (beat.incarnation, beat.number) <= self._latest.get(beat.node, _NO_BEAT):
            return
        self._latest[beat.node] = (beat.incarnation, beat.number)
        self._received_at[beat.node] = now
        if not beat.idle:
            self._idle_since.pop(beat.node, None)
        elif beat.node not in self._idle_since:
            self._idle_since[beat.node] = now
        if beat.node not in self._records:
            self.numbers[beat.node] = (beat.incarnation, beat.number)
            self._echo_advanced_at[beat.node] = now
            # Never shorten the wait: the sender's lease may stem from an earlier, longer timeout.
            until = now + (beat.fenced or self._default_wait)
            self._reset_deadlines[beat.node] = max(self._reset_deadlines[beat.node], until)

    def set_nodes(self, others: Collection[str], now: float) -> None:
        """Set the nodes whose heartbeats this node confirms."""
        self._received_at = {node: self._received_at.get(node, now) for node in others}
        self._echo_advanced_at = {node: self._echo_advanced_at.get(node, now) for node in others}
        self._reset_deadlines = {
            node: self._reset_deadlines.get(node, now + self._default_wait) for node in others
        }
        self.numbers = {node: self.numbers[node] for node in others if node in self.numbers}

    def apply_records(self, records: Mapping[str, int]) -> None:
        """Apply the store's current fencing records, given as a mapping from node to record version.

        A fencing record stops this node from confirming another node's heartbeats. A new record takes effect
        at once. A deleted record stays in effect until ``confirm_deletions`` is called for it.
        """
        self._stored_records = dict(records)
        self._records.update(records)

    @property
    def unconfirmed_deletions(self) -> dict[str, int]:
        """The fencing records that are deleted from the store but still in effect, as {node: record version}.

        While a node's record is in effect, its heartbeats are not confirmed. A deleted record stays in effect
        because the store could still roll the deletion back.

        To make the deletions final, send an empty transaction and wait for its acknowledgement. Then pass the
        records to ``confirm_deletions``.
        """
        return {node: version for node, version in self._records.items() if node not in self._stored_records}

    def confirm_deletions(self, records: Mapping[str, int]) -> None:
        """Forget these deleted fencing records, given as {node: record version}.

        Call this only after the deletions are final. A node's newer record stays in effect.
        """
        for node, version in records.items():
            if node not in self._stored_records and self._records.get(node) == version:
                del self._records[node]

    def confirms(self, node: str) -> bool:
        """Returns whether this node confirms (echoes) new heartbeats from ``node``.

        The HA manager can stop these confirmations by writing a fencing record for ``node`` into the store.
        """
        return node not in self._records

    def reports(self, now: float) -> dict[str, Report]:
        """Returns this node's report about each other node, by name, for the next heartbeat."""
        return {
            node: Report(
                now - received_at,
                now - self._echo_advanced_at[node],
                self._records.get(node, 0),
                now - self._idle_since.get(node, now),
                self._reset_deadlines[node] - now,
            )
            for node, received_at in self._received_at.items()
        }
