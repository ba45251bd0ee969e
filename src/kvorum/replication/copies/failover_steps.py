"""Decides the next step for the record of a failover. Does no I/O.

Every node applies this table to every record, and again after a crash. Each step ends with one transaction
that fails if the record or the guest's configuration has changed. The first matching row counts.

Before the replica is promoted:

    the guest no longer exists                      any node     FORGET
    the guest was moved, changed or started by hand  its node    ABANDON
    it has not failed ``ATTEMPTS`` times             its node    PROMOTE
    the source is still part of the cluster          its node    UNDO
    otherwise                                        its node    ABANDON

After the promotion:

    its replica's record or stale snapshots remain   its node    TIDY
    the source has left the cluster                  any node    FORGET
    the source has a new replica, or gets none       the source  HAND_OVER

After ``UNDO``, the guest is on its lost node again, and the refused replica is no longer announced. So HA
recovers the guest as before: from the next replica, or on the source when that node is back.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from kvorum.replication.records.record import Failover

ATTEMPTS = 3
"""How often a node tries its replica before it gives up. The next replica is older, so it loses more."""
FIRST_PAUSE_S, LONGEST_PAUSE_S = 15.0, 3600.0


class Step(Enum):
    """What a node does about a record."""

    NOTHING = auto()
    PROMOTE = auto()
    """Give the guest the replica's disks, and unlock it."""
    UNDO = auto()
    """Refuse the replica, move the guest back to the source with its old lock, and remove the record."""
    ABANDON = auto()
    """Leave the guest where it is, restore its old lock, and remove the record."""
    TIDY = auto()
    """Remove the rest of the replica, and the stale snapshots in shared disks."""
    HAND_OVER = auto()
    """Keep the guest's old disks as a last state, and remove the record."""
    FORGET = auto()
    """Remove the record."""


@dataclass(frozen=True, slots=True)
class Situation:
    """What a node knows about the guest of a record."""

    node: str
    owner: str
    """The node that has the guest. It is empty if the guest is gone, or if another guest has its id."""
    untouched: bool = True
    """Whether the guest is off, and still has the identity and the disks that it had on the source."""
    failures: int = 0
    """How often in a row the switch has failed on this node."""
    source_exists: bool = True
    """Whether the source is part of the cluster. It may be offline."""
    replicates_back: bool = True
    """Whether the job still exists, and has the source as its target."""
    replicated_back: bool = False
    """Whether the source has a complete replica of the guest."""


def next_step(record: Failover, now: Situation) -> Step:
    """Returns what the node ``now.node`` does next about a record."""
    return _after_switch(record, now) if record.settled else _before_switch(record, now)


def _before_switch(record: Failover, now: Situation) -> Step:
    if not now.owner:
        return Step.FORGET
    if now.owner != now.node:
        return Step.NOTHING
    if now.owner != record.target or not now.untouched:
        return Step.ABANDON
    if now.failures < ATTEMPTS:
        return Step.PROMOTE
    return Step.UNDO if now.source_exists else Step.ABANDON


def _after_switch(record: Failover, now: Situation) -> Step:
    if now.owner == now.node and record.untidy:
        return Step.TIDY
    if now.owner and record.untidy:
        return Step.NOTHING
    if not now.source_exists:
        return Step.FORGET
    if now.node == record.source and (not now.owner or now.replicated_back or not now.replicates_back):
        return Step.HAND_OVER
    return Step.NOTHING


@dataclass(frozen=True, slots=True)
class Refusal:
    """Says that a restore point on this node could not be used. A newer restore point ends the refusal."""

    vmid: int
    at: float
    """The time of the restore point, in Unix seconds."""
    reason: str
    pause_s: float
    check_at: float | None
    """When the node looks at the replica again, on the monotonic clock. ``None`` if it looked whole then."""


def refused(earlier: Refusal | None, record: Failover, reason: str, now: float) -> Refusal:
    """Returns the refusal after a failed failover. The pause grows each time that the same point fails."""
    again = earlier is not None and earlier.at == record.at
    pause_s = min(4 * earlier.pause_s, LONGEST_PAUSE_S) if earlier is not None and again else FIRST_PAUSE_S
    return Refusal(record.vmid, record.at, reason, pause_s, now + pause_s)
