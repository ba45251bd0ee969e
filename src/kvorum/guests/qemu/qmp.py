"""Connects to a guest's QEMU by QMP, using the QEMU project's package ``qemu.qmp``.

A command returns QEMU's answer, or raises a ``QmpError``: ``QmpRefused``, ``QmpLost`` (the connection ended)
or ``QmpLate`` (a timeout). QEMU may still carry out a command after the timeout. If that command is in
``_UNDO_COMMANDS``, such as ``device_add``, this module undoes it.

The connection ends when QEMU exits, when an error occurs, or when ``close`` is called. In all three cases,
``closed`` (an ``asyncio.Event``) is set, and all waiting callers get ``QmpLost``.

Each QMP event carries its arrival time, so that callers can measure durations such as a migration's downtime.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from qemu.qmp import QMPClient, Runstate
from qemu.qmp.error import QMPError
from qemu.qmp.message import Message
from qemu.qmp.qmp_client import ExecuteError

from kvorum.core.background import start_task
from kvorum.core.guest_errors import QmpError, QmpLate, QmpLost, QmpRefused

log = logging.getLogger(__name__)

DEADLINE_S = 10.0
GRACE_PERIOD_S = 30.0
"""How long QEMU gets to catch up after a command has timed out, in seconds.

While an answer is overdue, a new command's deadline is no earlier than the end of this period. Out-of-band
commands get no extra time, and neither do commands with a deadline below ``DEADLINE_S``.
"""
MAX_UNANSWERED = 6
"""The maximum number of commands in flight, not counting out-of-band ones.

The limit must stay below eight. When eight commands are queued, QEMU stops reading from the socket, so even
out-of-band commands don't get through (monitor/qmp.c in QEMU).
"""
_EVENT_QUEUE = 1000
_UNDO_COMMANDS: Mapping[str, tuple[str, str, str]] = {
    "device_add": ("device_del", "id", "id"),
    "netdev_add": ("netdev_del", "id", "id"),
    "object-add": ("object-del", "id", "id"),
    "blockdev-add": ("blockdev-del", "node-name", "node-name"),
    "getfd": ("closefd", "fdname", "fdname"),
    "add-fd": ("remove-fd", "fdset-id", "fdset-id"),
}
"""How to undo each command that adds something to QEMU.

Each value has three parts. The first is the undo command, and the second is the name of its id argument. The
third says which key holds the id in the original command's arguments or answer.
"""


@dataclass(frozen=True, slots=True)
class Event:
    """An event from QEMU. ``at`` is the time of its arrival, from ``time.monotonic``."""

    name: str
    data: Mapping[str, Any]
    at: float


class Subscription:
    """A queue of the QMP events listed in ``names``. ``guest_name`` is used in error messages."""

    def __init__(self, names: frozenset[str], guest_name: str = "the guest") -> None:
        self.names = names
        self.queue: asyncio.Queue[Event | None] = asyncio.Queue(_EVENT_QUEUE)
        self._guest_name = guest_name

    async def next(self, deadline_s: float | None = None) -> Event:
        """Wait for the next event, and return it.

        Raises ``QmpLost`` if the connection ends, and ``TimeoutError`` if the deadline passes.
        """
        async with asyncio.timeout(deadline_s):
            event = await self.queue.get()
        if event is None:
            self.queue.put_nowait(None)
            raise QmpLost(f"{self._guest_name}: the connection to QEMU was lost; QEMU may have ended")
        return event

    async def until(self, matches: Callable[[Event], bool], deadline_s: float) -> Event:
        """Wait for the first event for which ``matches`` returns true, and return it.

        Raises ``QmpLost`` if the connection ends, and ``QmpLate`` if the deadline passes.
        """
        try:
            async with asyncio.timeout(deadline_s):
                while True:
                    event = await self.next()
                    if matches(event):
                        return event
        except TimeoutError:
            names = " or ".join(sorted(self.names)) or "anything"
            raise QmpLate(
                f"{self._guest_name}: QEMU did not report {names} within {deadline_s:g} s"
            ) from None


class _Client(QMPClient):
    """A QMP client without the debug logging of ``qemu.qmp``, which would format every message."""

    def _cb_outbound(self, msg: Message) -> Message:
        return msg

    def _cb_inbound(self, msg: Message) -> Message:
        return msg


class Monitor:
    """One QMP session."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.closed = asyncio.Event()
        self._client = _Client(name)
        self._client.logger = self._client.logger.getChild("quiet")
        self._client.logger.disabled = True  # callers get every failure as an exception
        self._subscriptions: set[Subscription] = set()
        self._tasks: list[asyncio.Task[None]] = []
        self._disconnecting: asyncio.Task[None] | None = None
        self._send_fd_lock = asyncio.Lock()
        self._command_slots = asyncio.Semaphore(MAX_UNANSWERED)
        self._late: dict[asyncio.Task[Any], str] = {}
        """Commands that QEMU may still carry out although their callers have got an error."""
        self._late_since = 0.0
        self._undo_tasks: set[asyncio.Task[None]] = set()

    @classmethod
    async def connect(
        cls, name: str, address: str | socket.socket, deadline_s: float = DEADLINE_S
    ) -> Monitor:
        """Connect to QEMU's socket and complete the QMP handshake. Raises ``QmpLost`` or ``QmpLate``.

        ``address`` is the socket's path, or a socket that is already connected. QEMU may not be ready to
        answer yet. In that case, the call waits for QEMU's greeting.

        The caller closes its own socket, at any time. The monitor uses a duplicate, because the event loop
        would never read a later connection that gets the number of a closed descriptor which it watches.
        """
        monitor = cls(name)
        connection = socket.socket(socket.AF_UNIX) if isinstance(address, str) else address.dup()
        try:
            connection.setblocking(False)
            async with asyncio.timeout(deadline_s):
                if isinstance(address, str):
                    await asyncio.get_running_loop().sock_connect(connection, address)
                await monitor._client.connect(connection)
        except TimeoutError:
            connection.close()
            raise QmpLate(f"{name}: QEMU did not answer within {deadline_s:g} s") from None
        except (OSError, EOFError, QMPError) as error:
            connection.close()
            raise QmpLost(f"{name}: QEMU can't be reached: {_reason(error)}") from error
        except asyncio.CancelledError:
            connection.close()
            raise
        monitor._tasks = [
            asyncio.create_task(monitor._dispatch_events(), name=f"qmp events {name}"),
            asyncio.create_task(monitor._watch_connection(), name=f"qmp end {name}"),
        ]
        return monitor

    async def execute(
        self, command: str, arguments: Mapping[str, object] | None = None, *, deadline_s: float = DEADLINE_S,
        oob: bool = False,
    ) -> Any:  # fmt: skip
        """Run a command and return its answer.

        With ``oob``, the command runs out-of-band, which works even while QEMU's main loop hangs. QEMU allows
        this for only a few commands. Raises ``QmpRefused`` if QEMU rejects the command, ``QmpLost`` if QEMU
        is gone, and ``QmpLate`` if the deadline passes.
        """
        if self.closed.is_set():
            raise QmpLost(f"{self.name}: the connection to QEMU was lost; QEMU may have ended")
        if self._late and not oob and deadline_s >= DEADLINE_S:
            # Allow extra time, because this command often has to clean up after the overdue command.
            deadline_s = max(deadline_s, self._late_since + GRACE_PERIOD_S - time.monotonic())
        deadline = time.monotonic() + deadline_s
        try:
            if not oob:
                async with asyncio.timeout(deadline_s):
                    await self._command_slots.acquire()
            answer = self._send(command, arguments, oob)
            try:
                await asyncio.wait({answer}, timeout=max(0.0, deadline - time.monotonic()))
                if not answer.done():
                    raise TimeoutError
            except BaseException:  # also a cancellation at the moment at which the answer arrives
                self._await_late(answer, command, arguments or {})
                raise
            return answer.result()
        except TimeoutError:
            raise QmpLate(f"{self.name}: QEMU did not answer '{command}' within {deadline_s:.3g} s") from None
        except ExecuteError as error:
            raise QmpRefused(f"{self.name}: QEMU refused '{command}': {error}", error.error_class) from error
        except (QMPError, OSError, EOFError) as error:
            raise QmpLost(f"{self.name}: the connection to QEMU was lost during '{command}'") from error

    async def send_fd(self, descriptor: int, command: str, arguments: Mapping[str, object]) -> Any:
        """Pass a file descriptor to QEMU with ``getfd`` or ``add-fd``. The caller's descriptor stays open.

        Descriptors are passed one at a time, because QEMU keeps only the last one that it received. If an
        earlier ``getfd`` or ``add-fd`` has timed out and is still unanswered, the call fails with
        ``QmpLate``. Other errors are the same as for ``execute``.
        """
        async with self._send_fd_lock:
            if {"getfd", "add-fd"} & set(self._late.values()):
                raise QmpLate(
                    f"{self.name}: QEMU has not received an earlier file descriptor yet; try again later"
                )
            try:
                self._client.send_fd_scm(descriptor)
            except BlockingIOError:
                raise QmpLate(f"{self.name}: QEMU does not read its commands: '{command}'") from None
            except (QMPError, OSError) as error:
                raise QmpLost(f"{self.name}: QEMU ended before '{command}'") from error
            return await self.execute(command, arguments)

    @contextlib.asynccontextmanager
    async def listen(self, *names: str) -> AsyncIterator[Subscription]:
        """Collect the events with these names while the block runs. Without names, collect all events."""
        subscription = Subscription(frozenset(names), self.name)
        if self.closed.is_set():
            subscription.queue.put_nowait(None)
        self._subscriptions.add(subscription)
        try:
            yield subscription
        finally:
            self._subscriptions.discard(subscription)

    async def close(self) -> None:
        """Close the QMP connection. QEMU and its guest continue to run."""
        try:
            await self._disconnect()
        finally:
            tasks = [*self._tasks, *self._undo_tasks, *self._late]
            for task in tasks:
                if task is not asyncio.current_task():
                    task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _send(self, command: str, arguments: Mapping[str, object] | None, oob: bool) -> asyncio.Task[Any]:
        async def ask() -> Any:
            return await self._client.execute(command, arguments, oob=oob)

        answer = asyncio.create_task(ask(), name=f"qmp {self.name} {command}")
        if not oob:
            answer.add_done_callback(lambda _: self._command_slots.release())
        return answer

    def _await_late(self, answer: asyncio.Task[Any], command: str, arguments: Mapping[str, object]) -> None:
        """Keep waiting for the answer to a command after its caller has given up.

        The command may still succeed. If it has added something to QEMU, such as a device, that addition is
        removed again.
        """

        def on_answer(answer: asyncio.Task[Any]) -> None:
            del self._late[answer]
            if answer.cancelled() or answer.exception() is not None:
                return
            log.info("%s: QEMU answered '%s' late", self.name, command)
            if command in _UNDO_COMMANDS:
                undo_command, name, id_key = _UNDO_COMMANDS[command]
                result = answer.result()
                id_in_result = isinstance(result, dict) and id_key in result
                value = result[id_key] if id_in_result else arguments.get(id_key)
                start_task(self._undo(undo_command, {name: value}), keep_in=self._undo_tasks)

        if not self._late:
            self._late_since = time.monotonic()
        self._late[answer] = command
        answer.add_done_callback(on_answer)

    async def _undo(self, command: str, arguments: Mapping[str, object]) -> None:
        with contextlib.suppress(QmpError):  # the caller may have removed it already
            await self.execute(command, arguments)

    async def _dispatch_events(self) -> None:
        async for message in self._client.events:
            event = Event(str(message["event"]), _mapping(message.get("data")), time.monotonic())
            for subscription in self._subscriptions:
                if not subscription.names or event.name in subscription.names:
                    with contextlib.suppress(asyncio.QueueFull):
                        subscription.queue.put_nowait(event)

    async def _watch_connection(self) -> None:
        while self._client.runstate == Runstate.RUNNING:
            await self._client.runstate_changed()
        await self._disconnect()

    async def _disconnect(self) -> None:
        if not self.closed.is_set():
            self.closed.set()
            for subscription in self._subscriptions:
                while subscription.queue.full():
                    subscription.queue.get_nowait()
                subscription.queue.put_nowait(None)
        # The library leaves the connection open if its disconnect is cancelled.
        self._disconnecting = self._disconnecting or asyncio.create_task(self._disconnect_client())
        await asyncio.shield(self._disconnecting)

    async def _disconnect_client(self) -> None:
        with contextlib.suppress(QMPError, OSError, EOFError):
            await self._client.disconnect()


def _mapping(value: object) -> dict[str, Any]:
    return dict(value) if isinstance(value, dict) else {}


def _reason(error: BaseException) -> str:
    inner = getattr(error, "exc", None)
    return str(inner or error) or type(inner or error).__name__
