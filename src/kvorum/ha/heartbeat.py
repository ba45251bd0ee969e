"""Implements heartbeats and their echoes, with which nodes confirm to each other that they are running.

Once a second, each node sends a numbered heartbeat. The heartbeat includes an *echo* for each other node: the
highest heartbeat number received from that node. A node that gets its own number back from a majority knows
that the majority has heard it recently. This renews the node's lease (``lease``).

While the store has a *fencing record* for a node, the other nodes echo no newer heartbeat of that node, so
its lease expires. ``fencing`` calculates the time of expiry from the age of the most recent echo.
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
    """Seconds since the reporter last echoed a new heartbeat of the peer."""
    record: int
    """The version of the fencing record that stops the reporter from echoing the peer, or 0 if none."""
    idle: float = 0.0
    """The seconds for which the peer has reported that it runs no resource."""
    certain: float | None = None
    """Seconds until the peer is certain to be reset, if none of its later heartbeats is echoed.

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
    """Seconds after this heartbeat by which the sender is certain to be reset, unless it renews its lease.

    0 if the sender runs an earlier version of Kvorum, which uses the default timeouts.
    """


class Echoes:
    """The echoes that this node sends. It reads no clock: ``now`` is the node's own monotonic time."""

    def __init__(self, others: Collection[str], records: Mapping[str, int], now: float, usual: float) -> None:
        """Start to track the heartbeats of the nodes in ``others``.

        ``records`` maps nodes to the versions of their fencing records. The caller must read these from the
        store before it sends the first heartbeat. ``usual`` is the value of ``Timing.fenced`` to assume for
        nodes whose heartbeats don't state one.
        """
        self._usual = usual
        self._certain = dict.fromkeys(others, now + usual)
        """For each node, the time by which it is certain to be reset if no later heartbeat is echoed."""
        self.numbers: dict[str, tuple[Incarnation, int]] = {}
        self._latest: dict[str, tuple[Incarnation, int]] = {}
        self._heard = dict.fromkeys(others, now)
        self._idle_since: dict[str, float] = {}
        self._raised = dict.fromkeys(others, now)
        self._records = dict(records)
        self._shown = dict(records)

    def hear(self, beat: Beat, now: float) -> None:
        """Process another node's heartbeat. Duplicate and outdated heartbeats are ignored."""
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
        """Apply the store's current fencing records, given as a mapping from node to record version.

        A new record takes effect at once. A deleted record stays in effect until ``settle`` is called for it.
        """
        self._shown = dict(records)
        self._records.update(records)

    @property
    def doubtful(self) -> dict[str, int]:
        """The fencing records that are gone from the store but still in effect, as versions by node.

        Their deletion may still be rolled back. Send an empty transaction, and call ``settle`` with these
        records when it is acknowledged.
        """
        return {node: version for node, version in self._records.items() if node not in self._shown}

    def settle(self, records: Mapping[str, int]) -> None:
        """Resume echoing the nodes in ``records``, unless the store has a fencing record for them again."""
        for node, version in records.items():
            if node not in self._shown and self._records.get(node) == version:
                del self._records[node]

    def confirms(self, node: str) -> bool:
        """Returns whether this node echoes new heartbeats of ``node``. A fencing record prevents that."""
        return node not in self._records

    def reports(self, now: float) -> dict[str, Report]:
        """Returns this node's report about each other node, by name, for the next heartbeat."""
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
