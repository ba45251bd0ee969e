"""Lets a node leave in an orderly way without getting another node reset.

A node's lease needs the other nodes' echoes. So a node says in its heartbeats that it is about to leave, and
keeps echoing until every other node has answered that it can do without it:

    departures.going = Going.NODE                    # on the leaving node, once its own guests are done
    while departures.waits_for(clock()):
        ...                                          # keep sending heartbeats

A node that would lose its lease is *endangered*. It writes a *waiver* into the store, which tells the HA
manager not to rely on the node's watchdog. It disarms the watchdog only after the store's acknowledgement:

    match waiver_step(...):                          # on every node, once a second
        case Step.WRITE: ...
        case Step.DELETE: ...

The heartbeats only prevent needless resets. That no guest runs twice depends on the waiver alone.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum, auto

from kvorum.ha.fencing.heartbeat import Beat, Going, Incarnation
from kvorum.ha.fencing.timing import Timing

FREEZE_WAIT_S = 10.0
"""How long a leaving node waits for the HA manager to freeze its guests, before it writes a waiver."""
LINGER_S = 60.0
"""How long a leaving node keeps sending heartbeats for nodes that have not disarmed their watchdogs."""
_UNHEARD = Incarnation(0, 0)


def shutdown_record_path(node: str) -> str:
    """Returns the path of a node's shutdown record."""
    return f"nodes/{node}/shutdown.json"


class Departures:
    """Tracks which nodes are leaving, and which can do without this node. Reads no clock."""

    def __init__(
        self, node: str, others: Collection[str], incarnation: Incarnation, timing: Timing, now: float
    ) -> None:
        self.going = Going.STAYS
        """What this node announces in its heartbeats."""
        self.longest_lease = 0.0
        """The latest end of a lease that this node's heartbeats so far can give."""
        self._node, self._incarnation, self._timing = node, incarnation, timing
        # A node that has not been heard yet may already rely on this run's echoes.
        self._latest = {other: (now, Beat(other, _UNHEARD, 0, {}, {})) for other in others}
        self._counts_until: dict[str, float] = {}
        """For each leaving node, the time until which this node's lease may rest on that node."""
        self._voters = set[str]()
        """The nodes that are shutting down, but whose votes still count in Corosync."""

    def receive_beat(self, beat: Beat, now: float) -> None:
        """Process another node's heartbeat. Outdated heartbeats are ignored."""
        latest = self._latest.get(beat.node)
        if latest and (beat.incarnation, beat.number) <= (latest[1].incarnation, latest[1].number):
            return
        self._latest[beat.node] = (now, beat)
        self._voters.discard(beat.node)
        self._counts_until.pop(beat.node, None)
        if beat.going:
            self._counts_until[beat.node] = self._lease_end(now)
        if beat.going is Going.NODE:
            self._voters.add(beat.node)

    def apply_members(self, members: Collection[str], now: float) -> None:
        """Note the nodes that are in this node's Corosync membership. Call this before each heartbeat.

        With a quorum device, the store's acknowledgements renew a lease (see ``lease``). If the device is
        off, they rest on the leaving node's vote, which outlasts that node's heartbeats.
        """
        for node in self._voters:
            self._counts_until[node] = self._lease_end(now)
        self._voters.intersection_update(members)

    def apply_shutdowns(self, members: Collection[str], now: float) -> None:
        """Note the Corosync members that have a shutdown record. Call this before each heartbeat.

        A member's last heartbeat may be older than this run of the daemon, while its vote still renews the
        lease (see ``apply_members``). Without a quorum device, such a member does not matter.

        The record counts for ``LINGER_S`` at most, because it may be left from the member's previous boot.
        """
        for node in self._latest.keys() & members:
            since, beat = self._latest[node]
            if beat.incarnation == _UNHEARD and now - since < LINGER_S:
                self._counts_until[node] = self._lease_end(now)

    def apply_lease(self, until: float, now: float) -> None:
        """Note the end of this node's lease. Call this before each heartbeat.

        A lease that outlasts all that a leaving node can have given was renewed without that node. So a
        node with a long lease need not stay disarmed for the whole length of that lease.
        """
        for node, end in self._counts_until.items():
            if until > end:
                self._counts_until[node] = min(end, now + self._timing.lease)

    def _lease_end(self, now: float) -> float:
        return max(now + self._timing.lease, self.longest_lease) + self._timing.interval

    def leavers(self, now: float) -> dict[str, Incarnation]:
        """Returns the nodes that are leaving, or have left so recently that the lease may rest on them."""
        return {
            node: self._latest[node][1].incarnation for node, end in self._counts_until.items() if now < end
        }

    def waits_for(self, now: float) -> list[str]:
        """Returns the nodes that may still need this leaving node's echoes."""
        return sorted(
            node
            for node, (received_at, beat) in self._latest.items()
            if now - received_at < self._timing.fenced
            and not beat.going
            and beat.spares.get(self._node) != self._incarnation
        )


class Step(Enum):
    """What a node does with its waiver. Both transactions must fail if the node has a fencing record."""

    WRITE = auto()
    DELETE = auto()
    """The node must forget the store's acknowledgement first, and delete only the version that it has read.

    A deletion that arrives late then can't remove a newer waiver.
    """


def waiver_step(
    *, stored: bool, acknowledged: bool, armed: bool, must_disarm: bool, is_idle: bool
) -> Step | None:
    """Returns the transaction that a node has to send for its waiver, or ``None``.

    - ``stored``: the node's copy of the store shows a waiver.
    - ``acknowledged``: the store has acknowledged the waiver to this run of the daemon.
    - ``must_disarm``: the node is endangered, or is leaving and its guests have not been frozen.
    - ``is_idle``: the node needs no watchdog anyway, because its guests are off or frozen.
    """
    if is_idle or (armed and not must_disarm):
        return Step.DELETE if stored or acknowledged else None
    if stored and acknowledged:
        return None
    return Step.WRITE if armed or stored or acknowledged else None


def may_waive(*, must_disarm: bool, stored: bool, acknowledged: bool) -> bool:
    """Returns whether a node may disarm its watchdog although the HA manager protects its guests."""
    return must_disarm and stored and acknowledged
