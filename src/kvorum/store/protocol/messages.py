"""Defines the messages that replicas exchange in version 3 of the protocol, encoded as MessagePack.

The format is append-only. New fields go at the end and have a default. Type tags and field positions are
never reused. If members with an older package would misread a changed message, the change needs a new
protocol version (see ``wire``).
"""

from __future__ import annotations

import msgspec

from kvorum.store.api import Expect, File, Operation


class View(msgspec.Struct, frozen=True, array_like=True):
    """A numbered set of members that may write together. ``members`` maps node ids to node names."""

    number: int = 0
    members: dict[int, str] = {}
    time: float = 0.0
    """The last time at which all members were known to be connected. Unix seconds, for display only."""
    history: str = ""
    """A unique name for this cluster's data. It is chosen when the cluster's first ``View`` is formed, and
    never changes. Members compare the name to detect a node with another cluster's data.
    """
    forced: bool = False
    """Whether the member's history ends with entries that were made under forced quorum (see ``views``)."""


class Ballot(msgspec.Struct, frozen=True, array_like=True):
    """The votes that one node knows of: its own, the expected total, and the QDevice's."""

    votes: int = 1
    expected: int = 1
    """The total number of votes in the cluster, including the QDevice's."""
    qdevice: int = 0
    """The QDevice's votes if Corosync counts them for this partition, else 0."""
    settled: bool = False
    """Whether this partition has held the QDevice's vote so long that no other partition still uses it.

    The module ``group.qdevice_settling`` calculates how long that takes.
    """
    adopt: bool = False
    """Whether an administrator has allowed this partition to continue without the missing nodes (``pvecm
    adopt``).
    """
    configured: int = 0
    """The sum of all nodes' votes in corosync.conf, or 0 if the node has not read that file."""
    borrowed: int = 0
    """The part of ``votes`` that corosync.conf does not give to the node."""


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """Records what the store did with the requests of one daemon process.

    The store has processed all requests up to ``request_number``. It refused the requests whose numbers are
    in ``failed``, and applied all others.
    """

    request_number: int
    version: int
    """The version that the store had after it last applied a request from this ``Origin``.

    When there are too many ``Origin`` records, the record with the lowest version is dropped.
    """
    failed: tuple[int, ...] = ()


class Tag(msgspec.Struct, frozen=True, array_like=True):
    """Identifies one attempt to agree on a new ``View``, the set of members that may write together."""

    ring: tuple[int, int]
    """The id of Corosync's Totem ring, as (node id of the ring's representative, ring counter)."""
    members: tuple[tuple[int, int], ...]
    """Pairs of node id and process id, sorted."""
    attempt: int


class Lease(msgspec.Struct, frozen=True, array_like=True):
    """A lease as it was last granted."""

    name: str
    owner: str
    seconds: float
    number: int
    """The grant's serial number among all grants in the cluster."""


class State(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The state of a member at the start of a view change."""

    tag: Tag
    name: str
    view: View
    """The newest view that this member has formed or learned of."""
    last_view: int
    """The number of the view that produced the last entry in the sender's history."""
    version: int
    root: bytes
    """The checksum of the whole tree."""
    kept_quorum: bool
    """Whether the sender belonged to the view ``self.view``, and has had quorum ever since."""
    ballot: Ballot
    applied: dict[str, Origin]
    time: float
    leases: tuple[Lease, ...] = ()
    lease_count: int = 0
    pause_seconds: float = 0.0
    """The remaining seconds of the sender's pause in granting leases, or 0 (see ``Leases.pause_grants``)."""
    endpoint: bytes = b""
    """The sender's address and key for datagrams; empty when it has no datagram transport."""
    versions: tuple[int, int] = (3, 3)
    """The oldest and the newest protocol version that the sender speaks (see the module ``wire``)."""
    package: str = ""
    """The version of the sender's Kvorum package, for display only."""


class Votes(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Announces that the sender's vote count (``Ballot``) has changed, while the members stayed the same."""

    ballot: Ballot


class Index(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Lists the checksum of each path in the sender's file tree.

    When the members form a new ``View``, the member with the newest data is their leader. A member whose tree
    differs from the leader's tree sends this message to request the differences.
    """

    tag: Tag
    entries: dict[str, bytes]


class Piece(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Carries a part of the differences between the leader's tree and the tree of the member ``to``."""

    tag: Tag
    to: int
    last: bool
    files: tuple[File, ...] = ()
    directories: tuple[str, ...] = ()
    deleted: tuple[str, ...] = ()


class Ready(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Announces that the sender has written the leader's history and the new view to disk."""

    tag: Tag


class Change(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """One write request, as part of a ``Propose`` or an ``Append``.

    ``origin`` identifies the daemon process that made the request, and ``request_number`` is the request
    number within that process.

    In version 2 of the protocol, each ``Change`` was sent as a separate message. That is why the struct still
    has a type tag.
    """

    view: int
    origin: str
    request_number: int
    floor: int
    """The request number of the sender's oldest unanswered request."""
    operations: tuple[Operation, ...]
    expect: tuple[Expect, ...]
    who: str
    time: float
    """The time of the request in Unix seconds, by the sender's clock.

    The written files get it as their modification time.
    """


class Ack(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Acknowledges that the sender has all messages up to the sequence number ``seqno`` on disk."""

    view: int
    seqno: int


class Publish(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Publishes a value under the sender's name. The value is kept in memory only."""

    name: str
    key: str
    value: bytes
    ttl: float
    """How long the value is kept, in seconds."""


class Propose(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Sends one member's requests to the sequencer, the member that orders the requests of all members."""

    changes: tuple[Change, ...]
    after: int = 0
    """The number of the last request in the sender's previous ``Propose``.

    The value is 0 if this is the sender's first ``Propose`` since the current ``View`` was formed. If
    ``Propose`` messages arrive out of order, their receiver uses this number to sort them.
    """

    @property
    def view(self) -> int:
        """The number of the view in which this message was sent."""
        return self.changes[0].view if self.changes else 0


class Hold(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Claims or renews a lease, or releases it if ``seconds`` is 0."""

    view: int
    claim: int
    """The sender's number for this claim."""
    name: str
    owner: str
    seconds: float
    replaces: int
    """The number of the lease's last grant, which this claim replaces; 0 if the lease has no owner."""


class Held(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Confirms a claim for a lease. ``claimant`` is the node that made the claim."""

    view: int
    claimant: int
    claim: int


class AckRequest(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Asks all members to acknowledge the sequence number ``seqno``.

    A member multicasts this request when an ``Ack`` is overdue, because the datagram with that ``Ack`` may
    have been lost. A receiver that has the message ``seqno`` on disk then multicasts its ``Ack``.
    """

    view: int
    seqno: int


class Append(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Carries one member's requests from the sequencer to all members, with a sequence number."""

    view: int
    seqno: int
    """The message's sequence number. The numbers start at 1 in each view and have no gaps."""
    sender: int
    changes: tuple[Change, ...]


class Resend(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Asks for all messages after ``seqno`` to be sent again.

    ``seqno`` is the last sequence number that the sender has applied. The request is answered by the
    sequencer, the member that assigns the sequence numbers.
    """

    view: int
    seqno: int


type Message = (
    State
    | Votes
    | Index
    | Piece
    | Ready
    | Ack
    | Publish
    | Propose
    | Hold
    | Held
    | AckRequest
    | Append
    | Resend
)

BY_DATAGRAM = (Ack, Append, Propose)
"""The message types that may arrive by datagram or by multicast. All other types are only multicast."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode(message: Message) -> bytes:
    """Returns the message as MessagePack, without the header of a frame."""
    return _encoder.encode(message)


def decode(data: bytes) -> Message:
    """Returns the message in ``data``. Raises ``ValueError`` for damaged data."""
    try:
        return _decoder.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise ValueError(f"{len(data)} bytes are not a message of the store: {error}") from error
