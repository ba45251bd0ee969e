"""Defines the messages on the store's socket. Each is MessagePack, prefixed with a 4-byte big-endian length.

Client and server belong to one installation, but their versions may differ during an upgrade. So a new field
must come last and have a default, and the number that identifies a kind of message (``tag``) is never reused.

The server answers an unknown request with an error, and a client ignores an unknown message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, get_args

import msgspec

from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown, ParameterError
from kvorum.store.api import Change, Expect, File, Membership, Operation
from kvorum.store.revision import Revision

FRAME_BYTES = 32 << 20
SNAPSHOT_BYTES = 1 << 20


class Hello(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The client's first message. ``checksum`` is the checksum of the tree in the client's mirror."""

    checksum: bytes = msgspec.field(default=b"", name="mark")


class Transact(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Requests a change. The answer is ``Reply``."""

    id: int
    operations: tuple[Operation, ...]
    expect: tuple[Expect, ...]
    who: str
    timeout: float


class PublishValue(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Publishes a value in memory. The answer is ``Reply``."""

    id: int
    key: str
    value: bytes
    ttl: float
    keep: bool = False
    """Whether pve-cluster renews the value while this client is connected."""


class Adopt(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Tells the store to continue without the missing nodes (``pvecm adopt``). The answer is ``Reply``."""

    id: int
    without_quorum: bool = False


class ReadHistory(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Requests the history of ``path``. The answer is ``History``, or ``Reply`` with an error."""

    id: int
    path: str
    number: int = 0
    """Selects the revision whose content is returned. 0 lists the revisions without their contents."""
    limit: int = msgspec.field(default=100, name="most")


class ReadRevisions(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Requests a page of ``Store.revisions``. The answer is ``History``, or ``Reply`` with an error."""

    id: int
    patterns: tuple[str, ...]
    below: int


class Hold(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Claims, renews or releases a lease. The answer is ``Leased``, or ``Reply`` with an error."""

    id: int
    name: str
    owner: str
    seconds: float


class Welcome(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The server's first message. ``checksum`` is the checksum of the server's tree."""

    node: str
    version: int
    checksum: bytes = msgspec.field(name="mark")


class Snapshot(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """One chunk of the whole tree.

    The server sends the whole tree if a client's mirror is so old that ``Changes`` messages can't bring it up
    to date. The client applies all chunks together when the last one arrives. Only the last chunk has the
    tree's checksum (``checksum``) and the directories.
    """

    last: bool
    version: int
    checksum: bytes = msgspec.field(name="mark")
    files: tuple[File, ...] = ()
    directories: tuple[str, ...] = ()


class Changes(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Reports one applied transaction to a client. ``checksum`` is the tree's checksum afterwards."""

    version: int
    checksum: bytes = msgspec.field(name="mark")
    changes: tuple[Change, ...]


class Members(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The current membership."""

    membership: Membership


class Value(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A published value, with the seconds until it expires."""

    node: str
    key: str
    value: bytes
    ttl: float


class Reply(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The answer to a request. ``error`` is a key of ``ERRORS``, or empty on success."""

    id: int
    version: int = 0
    error: str = ""
    text: str = ""


class History(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The answer to ``ReadHistory`` or ``ReadRevisions``, newest first."""

    id: int
    revisions: tuple[Revision, ...]


class Leased(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The answer to ``Hold``: the time at which the lease ends, in seconds of CLOCK_BOOTTIME."""

    id: int
    until: float


class Holders(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Maps the name of each lease to its owner. Sent when a lease gets another owner or is released."""

    owners: dict[str, str]


type ClientMessage = Hello | Transact | PublishValue | Adopt | ReadHistory | Hold | ReadRevisions
type ServerMessage = Welcome | Snapshot | Changes | Members | Value | Reply | History | Leased | Holders

_encoder = msgspec.msgpack.Encoder()
client_decoder: msgspec.msgpack.Decoder[ClientMessage] = msgspec.msgpack.Decoder(ClientMessage)
server_decoder: msgspec.msgpack.Decoder[ServerMessage] = msgspec.msgpack.Decoder(ServerMessage)


ERRORS: dict[str, Callable[[str], KvorumError]] = {
    "conflict": Conflict,
    "no_quorum": NoQuorum,
    "unknown": OutcomeUnknown,
    "parameter": lambda text: ParameterError({}, text),
    "error": KvorumError,
}
"""The exception for each error name in a ``Reply``. New names may be added, but old ones must not change."""


class Unknown(msgspec.Struct, frozen=True):
    """A message of an unknown kind, which means that the sender runs a newer version of Kvorum."""

    id: int
    """The request's id, if the message is a request."""


def read_client_message(data: bytes) -> ClientMessage | Unknown:
    """Decode a client's message. Raises ``msgspec.MsgspecError`` or ``ValueError`` for invalid data."""
    try:
        return client_decoder.decode(data)
    except msgspec.ValidationError:
        if (unknown := _unknown(data, client_decoder)) is None:
            raise
        return unknown


def read_server_message(data: bytes) -> ServerMessage | Unknown:
    """Decode a server's message. Raises ``msgspec.MsgspecError`` or ``ValueError`` for invalid data."""
    try:
        return server_decoder.decode(data)
    except msgspec.ValidationError:
        if (unknown := _unknown(data, server_decoder)) is None:
            raise
        return unknown


def _unknown(data: bytes, decoder: msgspec.msgpack.Decoder[Any]) -> Unknown | None:
    """Returns ``Unknown`` if ``data`` has a tag that none of the decoder's messages has, else ``None``."""
    match msgspec.msgpack.decode(data):
        case [int(tag), *rest] if tag not in {
            struct.__struct_config__.tag for struct in get_args(decoder.type.__value__)
        }:
            return Unknown(rest[0] if rest and isinstance(rest[0], int) else 0)
    return None


def error_name(error: KvorumError) -> str:
    """Returns the key of ``ERRORS`` that stands for this exception in a ``Reply``."""
    match error:
        case Conflict():
            return "conflict"
        case NoQuorum():
            return "no_quorum"
        case OutcomeUnknown():
            return "unknown"
        case ParameterError():
            return "parameter"
    return "error"


def frame(message: ClientMessage | ServerMessage) -> bytes:
    """Returns the message with its length in front."""
    data = _encoder.encode(message)
    return len(data).to_bytes(4, "big") + data


async def read_frame(reader: asyncio.StreamReader) -> bytes:
    """Returns the content of the next frame.

    Raises ``asyncio.IncompleteReadError`` at the end of the stream, and ``ValueError`` for a frame that is
    too long.
    """
    length = int.from_bytes(await reader.readexactly(4), "big")
    if length > FRAME_BYTES:
        raise ValueError(f"a message has {length} bytes; at most {FRAME_BYTES} are allowed")
    return await reader.readexactly(length)
