"""Implements heartbeats and their echoes, with which nodes confirm to each other that they are running.

Once a second, each node sends a numbered heartbeat. It includes the node's *echoes*: the highest number that
it has received from each other node. A node that gets its own number back from a majority knows that the
majority has heard it recently. This is its lease (``lease``).

While the store has a *fencing record* of a node, the other nodes echo no newer heartbeat of that node. So the
node's lease expires. ``fencing`` calculates the time of expiry from the age of the most recent echo.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple


class Incarnation(NamedTuple):
    """One run of a node's HA daemon. Echoes of an earlier incarnation don't count."""

    boot: int
    """The boot number, which grows with each boot of the node."""
    start: int
    """The start number, which grows with each start of the daemon."""


_NOTHING = (Incarnation(0, 0), 0)


class Report(NamedTuple):
    """What one node (the reporter) knows about another node (the peer)."""

    heard: float
    """Seconds since the reporter received a heartbeat of the peer."""
    confirmed: float
    """Seconds since the reporter last raised its echo of the peer."""
    record: int
    """The version of the peer's fencing record that the reporter obeys, or 0."""
    idle: float = 0.0
    """The seconds for which the peer has reported that it runs no resource."""
    certain: float | None = None
    """The seconds until the peer has certainly been reset, if no node raises its echo again.

    ``None`` if the reporter runs an earlier version of Kvorum.
    """


class Beat(NamedTuple):
    """One heartbeat."""

    node: str
    life: Incarnation
    number: int
    echoes: Mapping[str, tuple[Incarnation, int]]
    reports: Mapping[str, Report]
    ballot: int = 0
    """The version of the newest ballot that the node uses."""
    idle: bool = False
    """Whether no resource runs on the node."""
    fenced: float = 0.0
    """The seconds after which the node has certainly been reset, if a majority confirms no later heartbeat.

    0 if the node runs an earlier version of Kvorum, which uses the usual times.
    """


class Echoes:
    """The echoes that this node sends. It reads no clock: ``now`` is the node's own monotonic time."""

    def __init__(self, others: Collection[str], records: Mapping[str, int], now: float, usual: float) -> None:
        """``records`` has the store's fencing records, which must be read before the first heartbeat.

        ``usual`` is ``Timing.fenced`` for a node that does not report its own.
        """
        self._usual = usual
        self._certain = dict.fromkeys(others, now + usual)
        """The time at which each node has certainly been reset, if no node raises its echo again."""
        self.numbers: dict[str, tuple[Incarnation, int]] = {}
        self._latest: dict[str, tuple[Incarnation, int]] = {}
        self._heard = dict.fromkeys(others, now)
        self._idle_since: dict[str, float] = {}
        self._raised = dict.fromkeys(others, now)
        self._records = dict(records)
        self._shown = dict(records)

    def hear(self, beat: Beat, now: float) -> None:
        """Receive a heartbeat, on any path and with any delay."""
        if beat.node not in self._heard:
            return
        if (beat.life, beat.number) <= self._latest.get(beat.node, _NOTHING):
            return
        self._latest[beat.node] = (beat.life, beat.number)
        self._heard[beat.node] = now
        if not beat.idle:
            self._idle_since.pop(beat.node, None)
        elif beat.node not in self._idle_since:
            self._idle_since[beat.node] = now
        if beat.node not in self._records:
            self.numbers[beat.node] = (beat.life, beat.number)
            self._raised[beat.node] = now
            # An earlier heartbeat may have promised a longer time, and the lease may still depend on it.
            until = now + (beat.fenced or self._usual)
            self._certain[beat.node] = max(self._certain[beat.node], until)

    def see_nodes(self, others: Collection[str], now: float) -> None:
        """Set the nodes whose heartbeats this node confirms."""
        self._heard = {node: self._heard.get(node, now) for node in others}
        self._raised = {node: self._raised.get(node, now) for node in others}
        self._certain = {node: self._certain.get(node, now + self._usual) for node in others}
        self.numbers = {node: self.numbers[node] for node in others if node in self.numbers}

    def show(self, records: Mapping[str, int]) -> None:
        """Apply the fencing records that the store has now. A new one is obeyed at once."""
        self._shown = dict(records)
        self._records.update(records)

    @property
    def doubtful(self) -> dict[str, int]:
        """The fencing records that are obeyed but no longer in the store.

        Their deletion may still be rolled back. Send an empty transaction, and call ``settle`` with these
        records when it is acknowledged.
        """
        return {node: version for node, version in self._records.items() if node not in self._shown}

    def settle(self, records: Mapping[str, int]) -> None:
        """Stop obeying these records, unless the store has them again."""
        for node, version in records.items():
            if node not in self._shown and self._records.get(node) == version:
                del self._records[node]

    def confirms(self, node: str) -> bool:
        """Return whether this node raises the echo of another one."""
        return node not in self._records

    def reports(self, now: float) -> dict[str, Report]:
        """Return what this node knows about the others."""
        return {
            node: Report(
                now - heard,
                now - self._raised[node],
                self._records.get(node, 0),
                now - self._idle_since.get(node, now),
                self._certain[node] - now,
            )
            for node, heard in self._heard.items()
        }
