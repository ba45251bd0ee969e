"""Manages console sessions. Each is a task that waits for a client's websocket and then serves it.

A console belongs to the user who requested it, and shows one node or guest. It is identified by a "port"
number from 5900 to 5999, because existing clients expect a port. Nothing listens on that port.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from typing import TypedDict

from pydantic import Field

from kvorum.api.access import Authentication
from kvorum.api.declaration import Context, Parameters, TaskLog, WebSocket, WebSocketHandler, Work
from kvorum.api.tasks.runner import TaskRunner
from kvorum.core.errors import AuthenticationError, KvorumError
from kvorum.core.terminal_frames import BadFrame, Frame, Frames

PORTS = range(5900, 6000)
CONNECT_TIMEOUT_S = 40.0
"""Seconds for which a console waits for its websocket."""

type ConsoleHandler = Callable[[WebSocket], Awaitable[str]]
"""A function that runs a console over its websocket.

It returns the reason why the console ended, or "" if the client has disconnected.
"""


class ConsoleSocketParameters(Parameters):
    """The parameters that identify the console to which a websocket connects."""

    port: int = Field(ge=5900, le=5999, description="The port that 'vncproxy' or 'termproxy' returned.")
    vncticket: str = Field(max_length=512, description="The ticket that was returned together with 'port'.")


class ConsoleOffer(TypedDict):
    """The port number, ticket and task id that a client gets when it requests a console."""

    port: int
    ticket: str
    upid: str
    user: str


@dataclass(frozen=True, slots=True)
class ConsoleSettings:
    """The settings of a console."""

    path: str
    """The ACL path of the node or guest that the console shows, such as ``/nodes/n1`` or ``/vms/100``.

    The console's ticket is valid only for this path.
    """
    handler: ConsoleHandler
    task: str = "vncproxy"
    id: str = ""
    """The ``id`` field of the task's UPID: the guest's VMID, or "" for a node's console."""
    handshake: bool = True
    """Whether the connection starts with a handshake, as terminal clients expect.

    In the handshake, the client sends ``USER:TICKET`` and the server answers ``OK``.
    """


@dataclass(eq=False, slots=True)
class Console:
    """One console session. It exists from the moment a user requests it, before any client has connected."""

    port: int
    user: str
    settings: ConsoleSettings
    connected: asyncio.Future[WebSocket] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )
    ended: asyncio.Future[str] = field(default_factory=lambda: asyncio.get_running_loop().create_future())
    """Resolves when the console ends. Its result is the reason that is sent to the client, or "" for none."""


class Consoles:
    """The consoles of this node and its guests."""

    def __init__(self) -> None:
        self._open: dict[int, Console] = {}

    def reserve(self, user: str, settings: ConsoleSettings) -> Console:
        """Reserve a port number and return a new console. Raises ``KvorumError`` if too many are open."""
        for port in PORTS:
            if port not in self._open:
                self._open[port] = Console(port, user, settings)
                return self._open[port]
        raise KvorumError(f"{len(PORTS)} consoles are open on this node, which is the limit; close some")

    def find(self, port: int, user: str, path: str) -> Console:
        """Returns the console on ``port``.

        Raises ``KvorumError`` unless ``user`` requested the console for the ACL path ``path`` (such as
        ``/vms/100``), and the console is still waiting for its client.
        """
        console = self._open.get(port)
        if (
            console is None
            or (console.user, console.settings.path) != (user, path)
            or console.connected.done()
        ):
            raise KvorumError(f"no console is waiting on port {port} for '{user}'; open a new one")
        return console

    def release(self, console: Console, reason: str = "") -> None:
        """Close a console and free its port number. ``reason`` is sent to the client."""
        self._open.pop(console.port, None)
        console.connected.cancel()
        if not console.ended.done():
            console.ended.set_result(reason)

    async def serve(self, console: Console, log: TaskLog) -> None:
        """Wait for the client's websocket, then run the console. This is the body of the console's task."""
        reason = ""
        try:
            log.line(f"waiting for a client on port {console.port}")
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    socket = await console.connected
            except TimeoutError:
                raise KvorumError(f"no client connected within {CONNECT_TIMEOUT_S:g} s") from None
            log.line("a client is connected")
            reason = await console.settings.handler(socket)
            log.line(reason or "the console is closed")
        except KvorumError as error:
            reason = str(error)
            raise
        except ConnectionError:
            log.line("the client has disconnected")
        finally:
            self.release(console, reason)


def offer(ctx: Context, settings: ConsoleSettings) -> ConsoleOffer:
    """Start a console's task for the caller, and return the port number and ticket for the websocket."""
    user, consoles = ctx.identity.name, ctx.service(Consoles)
    ticket = ctx.service(Authentication).console_ticket(user, settings.path)
    console = consoles.reserve(user, settings)
    try:
        work = Work(
            settings.task,
            settings.id,
            lambda log: consoles.serve(console, log),
            on_skipped=lambda: consoles.release(console),
        )
        upid = ctx.service(TaskRunner).start(work, user)
    except BaseException:
        consoles.release(console)
        raise
    return ConsoleOffer(port=console.port, ticket=ticket, upid=upid, user=user)


def attach_handler(ctx: Context, p: ConsoleSocketParameters, path: str) -> WebSocketHandler:
    """Returns the function that connects the caller's websocket to a console.

    ``path`` is the ACL path of the node or guest that the console shows, such as ``/vms/100``.

    Raises ``AuthenticationError`` if the ticket ``p.vncticket`` has expired or was issued for another user or
    path. Raises ``KvorumError`` if no console is waiting for the caller on ``p.port``.
    """
    user, authentication = ctx.identity.name, ctx.service(Authentication)
    if not authentication.console_ticket_valid(p.vncticket, user, path):
        raise AuthenticationError("permission denied - invalid PVEVNC ticket")
    console = ctx.service(Consoles).find(p.port, user, path)

    async def handler(socket: WebSocket) -> None:
        if console.settings.handshake:
            greeting = (await socket.receive() or b"").decode("utf-8", "replace").rstrip("\n")
            name, _, ticket = greeting.partition(":")
            if name != user or not authentication.console_ticket_valid(ticket, user, path):
                raise KvorumError("permission denied - invalid PVEVNC ticket")
        if console.connected.done():
            raise KvorumError(f"another client already uses the console on port {console.port}")
        if console.settings.handshake:
            await socket.send(b"OK")
        console.connected.set_result(socket)
        if reason := await asyncio.shield(console.ended):
            raise KvorumError(reason)

    return handler


async def read_frames(socket: WebSocket) -> AsyncIterator[Frame]:
    """Yields the messages of a terminal client until it disconnects.

    Raises ``KvorumError`` if a message is invalid.
    """
    frames = Frames()
    while (data := await socket.receive()) is not None:
        try:
            decoded = frames.feed(data)
        except BadFrame as error:
            raise KvorumError(f"the client does not use the terminal's protocol: it sent {error}") from None
        for frame in decoded:
            yield frame
