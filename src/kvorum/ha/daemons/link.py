"""Defines the protocol with which pvedaemon and pve-ha-crm talk to pve-ha-lrm on the same node.

They connect to the LRM's Unix socket. Messages are JSON, one per line. All times are seconds of
CLOCK_MONOTONIC, which is the same for all processes of a node.

    async with connected(path) as link:
        link.send(Need(True))
        async for message in link.messages():
            ...
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec

from kvorum.core.error_codes import Cause
from kvorum.core.reconciler import Reconciler
from kvorum.ha.agent import Leaving
from kvorum.ha.daemons.pausing import Pausables
from kvorum.ha.daemons.wire import WireBeat
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status.reports import LISTENING, PauseReport, WatchdogReport
from kvorum.store import Store

SOCKET = "ha-lrm.sock"
MAX_LINE = 1 << 20
RECONNECT_S = 1.0


class Need(msgspec.Struct, frozen=True, tag="need"):
    """pvedaemon's message to the LRM about whether this node needs a lease.

    The node needs one if it runs resources or is about to run some.
    """

    lease: bool
    runs_resources: bool = msgspec.field(default=False, name="runs")
    """Whether a resource runs here."""
    version: int = 0
    """The highest store version among the files on which pvedaemon bases its HA decisions."""
    frozen: bool = False
    """Whether the LRM may exit. ``agent.may_end`` decides this from the states of this node's resources."""
    may_disarm: bool = msgspec.field(default=True, name="final")
    """Whether the LRM may disarm the watchdog (``agent.may_disarm``). Matters only if no lease is needed."""
    pausables: Pausables = Pausables()


class Subscribe(msgspec.Struct, frozen=True, tag="subscribe"):
    """A message with which pve-ha-crm asks the LRM to forward all heartbeats."""


class Grant(msgspec.Struct, frozen=True, tag="grant"):
    """The LRM's permission for pvedaemon to start guests.

    The permission expires at the time ``until``. If ``until`` is 0, the permission is denied.
    """

    until: float
    version: int = 0
    """The version up to which the store's changes are acknowledged and can't be rolled back."""
    leaving: Leaving | None = None
    """Why the LRM is exiting, or ``None`` if it isn't.

    The LRM delays its exit until pvedaemon allows it, by sending a ``Need`` message with ``frozen`` set.
    """
    reason: str = ""
    """Why no guest may be started now, as a sentence."""
    slow_reason: str = msgspec.field(default="", name="slow")
    """Why this node can't use the short timeouts of ``timing=fast``, as a sentence (otherwise empty)."""
    watchdog: WatchdogReport = WatchdogReport()
    has_waiver: bool = False
    """Whether the watchdog is disarmed, and the store has acknowledged a waiver (``Agent.has_waiver``)."""
    is_protected: bool = False
    """Whether the node has a lease and an armed watchdog.

    After each change of HA's files, even such a node gets a denial until the store has confirmed the change.
    """
    pause: PauseReport = PauseReport()


class SeenHeartbeat(msgspec.Struct, frozen=True, tag="heard"):
    """A heartbeat that the LRM sent or received, forwarded to pve-ha-crm."""

    beat: WireBeat


class Counting(msgspec.Struct, frozen=True, tag="counting"):
    """The LRM's message that tells pve-ha-crm how to count majorities.

    A ballot gives each node's votes according to one version of corosync.conf. The message lists all ballots
    that may still be in use on some node, oldest first.
    """

    ballots: tuple[Ballot, ...]


class LogText(msgspec.Struct, frozen=True, tag="told"):
    """A line that pve-ha-crm asks pvedaemon to write to the cluster's log. The LRM forwards the request."""

    text: str
    severity: int
    cause: Cause | None = None


type Message = Need | Subscribe | Grant | SeenHeartbeat | Counting | LogText
_DECODER: msgspec.json.Decoder[Message] = msgspec.json.Decoder(Message)


class Link:
    """One end of a connection to the LRM's socket. Both the LRM and its clients use this class."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    def send(self, message: Message) -> None:
        """Send a message. The message is dropped if the peer has disconnected or has stopped reading."""
        if not self._writer.is_closing() and self._writer.transport.get_write_buffer_size() < MAX_LINE:
            self._writer.write(msgspec.json.encode(message) + b"\n")

    async def messages(self) -> AsyncIterator[Message]:
        """Yield the peer's messages until the peer disconnects."""
        with contextlib.suppress(OSError, ValueError):  # a line that is too long is a ``ValueError``
            while line := await self._reader.readline():
                try:
                    yield _DECODER.decode(line)
                except msgspec.MsgspecError:
                    continue  # another version of Kvorum may send unknown messages

    def close(self) -> None:
        """End the connection."""
        self._writer.close()


@contextlib.asynccontextmanager
async def connected(path: Path) -> AsyncIterator[Link]:
    """Connect to the LRM of this node. Raises ``OSError`` if the LRM is not running."""
    link = Link(*await asyncio.open_unix_connection(str(path), limit=MAX_LINE))
    try:
        yield link
    finally:
        link.close()


def client(store: Store, path: Path, serve: Callable[[Link], Awaitable[None]]) -> Reconciler:
    """Returns a reconciler that calls ``serve`` with a new connection whenever the LRM is running."""

    async def connect() -> float | None:
        try:
            async with connected(path) as link:
                await serve(link)
        except OSError as error:
            # With resources, don't rely on the LRM's event: it needs a working store.
            if isinstance(error, FileNotFoundError) and not ((file := store.read(RESOURCES)) and file.data):
                return None
        return RECONNECT_S

    return Reconciler(
        "link to pve-ha-lrm", connect, on=[store.on_published(LISTENING), store.on_files(RESOURCES)]
    )
