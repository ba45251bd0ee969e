"""Manages the SPICE sessions of this node's guests.

A session begins when a user requests a connection file for the SPICE client. The file contains the session's
ticket and password. The client uses them to open one connection for each channel (display, inputs, sound,
USB, …). The first channel must connect within ``CONNECT_TIMEOUT_S``. More channels may connect as long as at
least one is open.

Each session appears as a task in the task list. The session and its task end when the last channel closes. To
connect again, the user needs a new file.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Coroutine, Iterator
from dataclasses import dataclass, field

from kvorum.api.declaration import Identity, TaskLog, WebSocket
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.waiting import until_first
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm.console import spice_link
from kvorum.guests.lifecycle.vm.console.ending import why_ended
from kvorum.guests.lifecycle.vm.console.passing import HANDSHAKE_DEADLINE_S, connected, relay
from kvorum.guests.lifecycle.vm.console.rfb import ByteStream
from kvorum.guests.lifecycle.vm.console.spice_messages import Messages
from kvorum.guests.qemu.guest import RunningGuest

CONNECT_TIMEOUT_S = 40.0
"""How long a session waits for its client."""
MAX_SESSIONS, MAX_CHANNELS = 100, 64
MAX_UNAUTHENTICATED = 16
"""The maximum number of unauthenticated channels in one session.

The limit is needed because anyone with the session's ticket can open a channel without knowing the password.
"""


@dataclass(eq=False, slots=True)
class SpiceSession:
    """A SPICE session. It lasts from the creation of its connection file until its last channel closes."""

    vmid: int
    identity: Identity
    """The session's user, whose ``VM.Console`` privilege is checked again for each new channel."""
    id: str = field(default_factory=lambda: secrets.token_hex(8))
    password: str = field(default_factory=spice_link.new_password, repr=False)
    client_connected: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the first channel has authenticated."""
    disconnected: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the last channel has ended."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the session is ended, for example because its task was stopped.

    All channels must then close.
    """
    channels: set[object] = field(default_factory=set)
    unauthenticated: int = 0
    """The number of channels that are still in their handshake."""
    reason: str = ""
    log: TaskLog | None = None

    @contextlib.contextmanager
    def authenticating(self) -> Iterator[None]:
        """Count a channel as unauthenticated while the ``with`` block runs.

        Raises ``KvorumError`` if the session already has ``MAX_UNAUTHENTICATED`` unauthenticated channels.
        """
        if self.unauthenticated >= MAX_UNAUTHENTICATED:
            raise KvorumError(
                f"{MAX_UNAUTHENTICATED} SPICE channels of this session are being opened; try again"
            )
        self.unauthenticated += 1
        try:
            yield
        finally:
            self.unauthenticated -= 1

    @contextlib.contextmanager
    def channel(self, name: str) -> Iterator[None]:
        """Register an authenticated channel as open while the ``with`` block runs.

        Raises ``KvorumError`` if the session has ended.
        """
        if self.disconnected.is_set() or self.ended.is_set():
            raise KvorumError("this SPICE session has ended; request a new connection file")
        token = object()
        self.channels.add(token)
        self.client_connected.set()
        if self.log is not None:
            self.log.line(f"channel {name}")
        try:
            yield
        finally:
            self.channels.discard(token)
            if not self.channels:
                self.disconnected.set()


class SpiceSessions:
    """The SPICE sessions of this node's guests."""

    def __init__(self) -> None:
        self._open: dict[str, SpiceSession] = {}

    def begin(self, vmid: int, identity: Identity) -> SpiceSession:
        """Create a session. Raises ``KvorumError`` if too many are open."""
        if len(self._open) >= MAX_SESSIONS:
            raise KvorumError(
                f"{MAX_SESSIONS} SPICE sessions are open on this node, which is the limit; close some"
            )
        session = SpiceSession(vmid, identity)
        self._open[session.id] = session
        return session

    def find(self, id: str, vmid: int) -> SpiceSession:
        """Returns the session with this id, for a new channel.

        Raises ``KvorumError`` if the guest has no such open session, or if the session has too many channels.
        """
        session = self._open.get(id)
        if session is None or session.vmid != vmid:
            raise KvorumError("the ticket belongs to no SPICE session; request a new connection file")
        if len(session.channels) >= MAX_CHANNELS:
            raise KvorumError(f"{MAX_CHANNELS} SPICE channels are open in this session, which is the limit")
        return session

    def end(self, session: SpiceSession) -> None:
        """End a session and its channels."""
        self._open.pop(session.id, None)
        session.ended.set()

    async def serve(
        self, session: SpiceSession, manager: GuestManager, guest: RunningGuest, log: TaskLog
    ) -> None:
        """Run the session's task: wait until a client has connected and disconnected again.

        Raises ``KvorumError`` if no client connects in time, or if the guest stops or migrates first.
        """
        session.log = log
        try:
            log.line("waiting for a client")
            if not await _wait_for_client(session, guest):
                raise KvorumError(await why_ended(manager, guest))
            await session.disconnected.wait()
            log.line(session.reason or "the client has disconnected")
        finally:
            session.log = None
            self.end(session)


async def relay_channel(
    socket: WebSocket, manager: GuestManager, guest: RunningGuest, session: SpiceSession
) -> str:
    """Relay one SPICE channel between a client and QEMU until either side disconnects.

    Returns why the channel ended, or an empty string if the client disconnected. Raises ``KvorumError`` if
    the client's password is wrong, or if the session ends while the channel is open.
    """
    if not (await guest.monitor.execute("query-spice")).get("enabled"):
        raise GuestError(f"VM {guest.vmid} runs without SPICE; stop it and start it again")
    async with contextlib.AsyncExitStack() as stack:
        with session.authenticating():
            display = await stack.enter_async_context(connected(guest, "spice"))
            client, server = ByteStream(socket.receive), ByteStream(display.read)
            try:
                async with asyncio.timeout(HANDSHAKE_DEADLINE_S):
                    channel = await spice_link.link(
                        client, socket.send, server, display.write, session.password
                    )
            except TimeoutError:
                raise KvorumError(f"no SPICE channel was set up within {HANDSHAKE_DEADLINE_S:g} s") from None
        with session.channel(str(channel)):
            messages = Messages(mini=channel.mini)
            await display.write(client.rest())
            for message in messages.split(server.rest()):
                await socket.send(message)
            relaying = relay(socket, manager, guest, display, messages.split)
            session.reason = await _run_until_session_ends(session, relaying)
            return session.reason


async def _wait_for_client(session: SpiceSession, guest: RunningGuest) -> bool:
    """Wait for the session's client to connect. Returns false if the guest's QEMU exits first.

    Raises ``KvorumError`` if neither happens within ``CONNECT_TIMEOUT_S``.
    """
    connecting = asyncio.create_task(session.client_connected.wait(), name=f"SPICE client of VM {guest.vmid}")
    ended = asyncio.create_task(guest.process.ended.wait(), name=f"end of VM {guest.vmid}")
    await until_first(connecting, ended, timeout_s=CONNECT_TIMEOUT_S)
    if not session.client_connected.is_set() and not guest.process.ended.is_set():
        raise KvorumError(f"no client connected within {CONNECT_TIMEOUT_S:g} s")
    return session.client_connected.is_set()


async def _run_until_session_ends(session: SpiceSession, relaying: Coroutine[None, None, str]) -> str:
    """Await the coroutine ``relaying``, which relays a channel, and return its result.

    Raises ``KvorumError`` if the session is ended before the coroutine finishes.
    """
    relay_task = asyncio.create_task(relaying, name=f"pass VM {session.vmid}")
    ended = asyncio.create_task(session.ended.wait(), name=f"SPICE session of VM {session.vmid}")
    if relay_task in await until_first(relay_task, ended):
        return relay_task.result()
    raise KvorumError("this SPICE session was ended")
