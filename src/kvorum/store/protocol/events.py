"""Defines the inputs (events) and outputs (effects) of the store's replication protocol.

The *replica* is this node's copy of the store (``Replica``). The *driver* passes events to the replica, and
carries out the effects that the replica returns. The *group* is the Corosync process group through which the
nodes' store daemons talk.
"""

from __future__ import annotations

import enum

import msgspec

from kvorum.store.api import Change, Expect, File, Operation, Write
from kvorum.store.protocol.messages import Ballot, Origin, View


class MembersChanged(msgspec.Struct, frozen=True):
    """A process has joined or left the store's Corosync process group.

    ``members`` contains (node id, process id) pairs, and ``ring`` is the id of Corosync's Totem ring.
    """

    ring: tuple[int, int]
    members: frozenset[tuple[int, int]]
    now: float
    """The time of the change in Unix seconds, for display only."""
    endpoint: bytes = b""
    """This node's datagram address and encryption key, valid until the next membership change. Empty if this
    node can't receive datagrams.
    """


class Left(msgspec.Struct, frozen=True):
    """This replica is no longer in the group. ``reason`` explains why, for the user."""

    reason: str


class Moved(msgspec.Struct, frozen=True):
    """This node's address for datagrams has changed. ``reason`` is the status message for the user."""

    reason: str


class Deliver(msgspec.Struct, frozen=True):
    """A frame arrived by multicast, in the total order of the group."""

    sender: int
    frame: bytes


class DatagramReceived(msgspec.Struct, frozen=True):
    """A datagram arrived from a member of this ring. Datagrams may be reordered, repeated or lost."""

    sender: int
    frame: bytes


class BallotChanged(msgspec.Struct, frozen=True):
    """This node's count of the votes (its ``Ballot``) has changed."""

    ballot: Ballot


class Adopt(msgspec.Struct, frozen=True):
    """An administrator has declared the missing nodes lost (``pvecm adopt``).

    The replica ignores this event unless its ``Status`` is ``adoptable`` or ``forced``.
    """

    without_quorum: bool = False
    """Also lets a partition without quorum adopt, as soon as the same members get quorum."""


class DiskSynced(msgspec.Struct, frozen=True):
    """All records up to the serial number ``serial`` are on disk."""

    serial: int


class DiskRefused(msgspec.Struct, frozen=True):
    """The disk refuses writes, and ``reason`` says why.

    The writes are retried, and ``DiskSynced`` reports when they have succeeded.
    """

    reason: str


class DiskFailed(msgspec.Struct, frozen=True):
    """The disk is broken, and ``reason`` says how. The replica stays read-only until the store restarts."""

    reason: str


class Clock(msgspec.Struct, frozen=True):
    """Reports the current time.

    ``now`` is in seconds of a monotonic clock, which keeps running while the process is frozen.

    ``Replica.step`` must get this event at least twice a second. If more than half a second has passed since
    the last ``Clock``, a new one must come before any other event.
    """

    now: float
    date: float = 0.0
    """The wall-clock time in Unix seconds, for display only."""
    has_rested: bool = False
    """Whether the driver has left out the last events on purpose. It may only do so without a cluster."""


class Request(msgspec.Struct, frozen=True):
    """A local caller wants to change the store."""

    id: int
    operations: tuple[Operation, ...]
    expect: tuple[Expect, ...]
    who: str
    now: float

    @property
    def size(self) -> int:
        """The total size in bytes of the contents that the request writes."""
        return sum(len(operation.data) for operation in self.operations if isinstance(operation, Write))


class Cancel(msgspec.Struct, frozen=True):
    """Reports that a caller has stopped waiting for the answer to the request ``id``."""

    id: int


class RequestOverdue(msgspec.Struct, frozen=True):
    """A request is overdue, so a datagram may have been lost. The event repeats until the answer comes."""


class Claim(msgspec.Struct, frozen=True):
    """A local caller claims or renews a lease, or releases it if ``seconds`` is 0.

    An ``Answer`` effect reports the result.
    """

    id: int
    name: str
    owner: str
    seconds: float


class TimerExpired(msgspec.Struct, frozen=True):
    """The timer ``number`` has expired. The replica ignores all timers except the newest."""

    number: int


class PublishLocal(msgspec.Struct, frozen=True):
    """A local caller publishes a value. All members keep it in memory for ``ttl`` seconds."""

    key: str
    value: bytes
    ttl: float


type Event = (
    MembersChanged
    | Left
    | Moved
    | Deliver
    | DatagramReceived
    | BallotChanged
    | Adopt
    | DiskSynced
    | DiskRefused
    | DiskFailed
    | Clock
    | Request
    | Cancel
    | RequestOverdue
    | Claim
    | TimerExpired
    | PublishLocal
)


class Multicast(msgspec.Struct, frozen=True):
    """Send these frames in order to the whole group, this node included."""

    frames: tuple[bytes, ...]


class SendDatagram(msgspec.Struct, frozen=True):
    """Send a datagram to these members. Each copy may be lost."""

    to: tuple[int, ...]
    frame: bytes


class SetPeers(msgspec.Struct, frozen=True):
    """Set the nodes with which this node exchanges datagrams.

    ``endpoints`` maps each node id to that node's address and encryption key.
    """

    endpoints: dict[int, bytes]


class Record(msgspec.Struct, frozen=True):
    """One update of the stored state, which must be written to disk atomically."""

    serial: int
    version: int
    last_view: int
    view: View | None = None
    """The newest view, if it changed."""
    changes: tuple[Change, ...] = ()
    before: tuple[File | None, ...] = ()
    """The previous content of each changed path."""
    origins: dict[str, Origin] | None = None
    """New ``Origin`` records that replace all stored ones, or ``None`` to keep the stored ones.

    Each key identifies a daemon process. Its ``Origin`` says which of its requests the store has processed.
    To update only one ``Origin``, use the field ``origin`` instead.
    """
    origin: tuple[str, Origin] | None = None
    who: str = ""
    node: str = ""
    time: float = 0.0
    set_aside: bool | msgspec.UnsetType = msgspec.UNSET
    """True if another history replaces the files in ``before``, so that they must be kept. Otherwise the
    field is unset, and takes no space in the journal.
    """


class Persist(msgspec.Struct, frozen=True):
    """Write the record to disk. Send ``DiskSynced`` to the replica once the record is on disk."""

    record: Record


class Outcome(enum.Enum):
    """The result of a request."""

    DONE = "done"
    CONFLICT = "conflict"
    NO_QUORUM = "no quorum"
    UNKNOWN = "unknown"


class Answer(msgspec.Struct, frozen=True):
    """Tell the caller of a request its result."""

    id: int
    outcome: Outcome
    version: int = 0
    text: str = ""
    errno: int = 0
    """For a conflict, the errno that the file system returns."""


class Changed(msgspec.Struct, frozen=True):
    """Tell watchers what changed; ``root`` is the checksum of the whole tree after the change."""

    version: int
    changes: tuple[Change, ...]
    root: bytes
    node: str = ""
    """The node that requested the change, or "" if the event comes from a view change."""


class Status(msgspec.Struct, frozen=True):
    """Whether this replica may write, and the reason if not."""

    writable: bool
    changing: bool
    """Whether a view change is running or about to start. If so, ``writable`` may change soon."""
    reason: str
    members: frozenset[int]
    adoptable: bool = False
    """Whether an administrator may let this partition write without the missing members."""
    forced: bool = False
    """Whether this partition writes only with fewer expected votes, or with borrowed ones."""
    current_at: float = 0.0
    """When a read-only or forced partition last knew all changes, in Unix seconds. Otherwise 0."""


class StatusChanged(msgspec.Struct, frozen=True):
    """Tell watchers of a new status."""

    status: Status


class StartTimer(msgspec.Struct, frozen=True):
    """Send ``TimerExpired`` with this number after ``seconds``. This supersedes any earlier timer."""

    number: int
    seconds: float


class Published(msgspec.Struct, frozen=True):
    """Another node, or this one, published a value."""

    node: str
    key: str
    value: bytes
    ttl: float


class LeaseTaken(msgspec.Struct, frozen=True):
    """A lease was granted or renewed, or released if ``seconds`` is 0."""

    name: str
    owner: str
    seconds: float


class Leave(msgspec.Struct, frozen=True):
    """Leave the group permanently. ``reason`` explains why, for the user."""

    reason: str


class Withdraw(msgspec.Struct, frozen=True):
    """Leave the store's Corosync process group temporarily, for the given ``reason``.

    Don't pass this group's events to ``Replica.step`` until ``step`` has returned a ``Rejoin`` effect.
    """

    reason: str


class Rejoin(msgspec.Struct, frozen=True):
    """Join the group again after ``Withdraw``."""


class Note(msgspec.Struct, frozen=True):
    """Write a message to the log."""

    text: str


type Effect = (
    Multicast
    | SendDatagram
    | SetPeers
    | Persist
    | Answer
    | Changed
    | StatusChanged
    | StartTimer
    | Published
    | LeaseTaken
    | Leave
    | Withdraw
    | Rejoin
    | Note
)
