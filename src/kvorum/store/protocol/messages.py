"""The messages between replicas, in MessagePack: version 3 of the protocol.

The format is append-only. New fields go at the end and have a default; tags and positions are never reused. A
change that members with an older package would misread needs a new version (``wire``).
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from kvorum.store.api import Expect, File, Operation


class View(msgspec.Struct, frozen=True, array_like=True):
    """A membership that may write: its number, and its members (node id to name)."""

    number: int = 0
    members: dict[int, str] = {}
    time: float = 0.0
    """When all members were last together, as far as the sender knows. Unix seconds, for display only."""
    history: str = ""
    """A unique name that tells this cluster's history from other clusters'. It is chosen in the first view
    and never changes."""


class Ballot(msgspec.Struct, frozen=True, array_like=True):
    """The votes that one node knows of: its own, the expected total, and the QDevice's."""

    votes: int = 1
    expected: int = 1
    """All votes of the cluster, including the QDevice's."""
    qdevice: int = 0
    """The QDevice's votes if Corosync counts them for this partition, else 0."""
    settled: bool = False
    """Whether this partition has held the QDevice's vote for so long that no other partition can still count
    it."""
    adopt: bool = False
    """Whether an administrator declared this partition's history the valid one (``pvecm adopt``)."""


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """Records which requests of one daemon process were applied: all up to ``seq``, except ``failed``."""

    seq: int
    version: int
    """The store's version after the request ``seq``. When there are too many origins, the one with the lowest
    version is dropped."""
    failed: tuple[int, ...] = ()


class Tag(msgspec.Struct, frozen=True, array_like=True):
    """Identifies one attempt of a view change: the ring, its members, and the number of the attempt."""

    ring: tuple[int, int]
    """Totem's ring id: (representative's node id, sequence)."""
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
    """The number of the view in which this member's last entry was made."""
    version: int
    root: bytes
    """The checksum of the whole tree."""
    direct: bool
    """Whether this member was in ``view`` and has had quorum without interruption since then."""
    ballot: Ballot
    applied: dict[str, Origin]
    time: float
    leases: tuple[Lease, ...] = ()
    lease_count: int = 0
    forgotten_for: float = 0.0
    """The seconds until every lease that the sender does not remember must have expired."""
    reach: bytes = b""
    """The sender's address and key for datagrams; empty when it has no datagram transport."""
    speaks: tuple[int, int] = (3, 3)
    """The oldest and the newest protocol version that the sender speaks (``wire``)."""
    package: str = ""
    """The version of the sender's package, only shown to people. Empty for 0.1.0."""


class Votes(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The votes of a member changed while the members stayed the same."""

    ballot: Ballot


class Index(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The checksum of each path, sent by a member whose tree differs from the leader's."""

    tag: Tag
    entries: dict[str, bytes]


class Piece(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A part of the difference between the leader's tree and that of the member ``to``."""

    tag: Tag
    to: int
    last: bool
    files: tuple[File, ...] = ()
    directories: tuple[str, ...] = ()
    deleted: tuple[str, ...] = ()


class Ready(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The sender has the leader's history and the new view on disk."""

    tag: Tag


class Change(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """One write request, as part of a ``Propose`` or an ``Append``.

    It has a tag because version 2 of the protocol also sent it as a message of its own.
    """

    view: int
    origin: str
    seq: int
    floor: int
    """The ``seq`` of the sender's oldest unanswered request."""
    operations: tuple[Operation, ...]
    expect: tuple[Expect, ...]
    who: str
    time: float
    """Unix seconds by the sender's clock. Becomes the modification time of the files."""


class Ack(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Acknowledges that the sender has everything up to the sequence number ``place`` on disk."""

    view: int
    place: int


class Publish(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Publishes a value under the sender's name. It is kept in memory only."""

    name: str
    key: str
    value: bytes
    ttl: float
    """Seconds."""


class Propose(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Sends one member's requests, in their order, to the sequencer."""

    changes: tuple[Change, ...]
    after: int = 0
    """The ``seq`` of the last request in the sender's previous message of this view, or 0 if there is
    none."""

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
    follows: int
    """The number of the lease's last grant, which this claim replaces; 0 if the lease has no owner."""


class Held(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Confirms that the sender has received the successful claim of ``claimant``."""

    view: int
    claimant: int
    claim: int


class AckRequest(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Asks all members to send their ``Ack`` of ``place`` by multicast: the datagram seems lost."""

    view: int
    place: int


class Append(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """The sequencer sends this to all members: one member's requests, with their sequence number."""

    view: int
    number: int
    """The sequence number. It starts at 1 in each view and has no gaps."""
    sender: int
    changes: tuple[Change, ...]


class Resend(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Asks the sequencer to resend everything after ``place``, the last number that the sender has."""

    view: int
    place: int


Message: TypeAlias = (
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
"""The messages that may also come as datagrams. All others come by multicast alone."""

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
