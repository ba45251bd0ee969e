"""The Unix socket of pve-ha-lrm, through which pvedaemon and pve-ha-crm of the same node talk to the LRM.

Messages are JSON, one per line. All times are seconds of CLOCK_MONOTONIC, which is the same for all processes
of a node.

    async with connected(path) as link:
        link.send(Need(True))
        async for message in link.messages():
            ...
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TypeAlias

import msgspec

from kvorum.ha.agent import Leaving
from kvorum.ha.ballots import Ballot
from kvorum.ha.daemons.wire import WireBeat

SOCKET = "ha-lrm.sock"
MAX_LINE = 1 << 20


class Need(msgspec.Struct, frozen=True, tag="need"):
    """From pvedaemon: whether this node runs resources or is about to."""

    lease: bool
    runs: bool = False
    """Whether a resource runs here."""
    version: int = 0
    """The version of the newest file on which pvedaemon acts."""
    frozen: bool = False
    """Whether the manager leaves this node's resources alone, so that the LRM may end."""
    final: bool = True
    """Whether the watchdog may be disarmed if no lease is needed (``agent.may_disarm``)."""


class Subscribe(msgspec.Struct, frozen=True, tag="subscribe"):
    """From pve-ha-crm: a request for all heartbeats."""


class Grant(msgspec.Struct, frozen=True, tag="grant"):
    """From the LRM: until when guests may be started."""

    until: float
    version: int = 0
    """The version up to which the store's state is final."""
    leaving: Leaving | None = None
    """Why the LRM has to end. It ends as soon as the manager leaves the node's resources alone."""
    reason: str = ""
    """Why no guest may be started now, as a sentence."""
    slow: str = ""
    """Why this node does not use the requested short times, as a sentence."""


class SeenHeartbeat(msgspec.Struct, frozen=True, tag="heard"):
    """From the LRM: a heartbeat that it sent or received."""

    beat: WireBeat


class Counting(msgspec.Struct, frozen=True, tag="counting"):
    """From the LRM: the votes that some node may still use, the newest last."""

    ballots: tuple[Ballot, ...]


class LogText(msgspec.Struct, frozen=True, tag="told"):
    """From pve-ha-crm: a text for the cluster's log, which pvedaemon writes."""

    text: str
    severity: int


Message: TypeAlias = Need | Subscribe | Grant | SeenHeartbeat | Counting | LogText
_DECODER: msgspec.json.Decoder[Message] = msgspec.json.Decoder(Message)


class Link:
    """One connection, on either side."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    def send(self, message: Message) -> None:
        """Send a message. It is lost if the other side has gone or does not read."""
        if not self._writer.is_closing() and self._writer.transport.get_write_buffer_size() < MAX_LINE:
            self._writer.write(msgspec.json.encode(message) + b"\n")

    async def messages(self) -> AsyncIterator[Message]:
        """Yield the other side's messages until it has gone."""
        with contextlib.suppress(OSError, ValueError):  # a line that is too long is a ``ValueError``
            while line := await self._reader.readline():
                try:
                    yield _DECODER.decode(line)
                except msgspec.MsgspecError:
                    continue  # another version may send messages that this one does not know

    def close(self) -> None:
        """End the connection."""
        self._writer.close()


@contextlib.asynccontextmanager
async def connected(path: Path) -> AsyncIterator[Link]:
    """Connect to the LRM of this node. Raises ``OSError`` if it is not running."""
    link = Link(*await asyncio.open_unix_connection(str(path), limit=MAX_LINE))
    try:
        yield link
    finally:
        link.close()
