"""Serves ``/api2/events``, which streams all changes in the cluster, or one task's log (``task=UPID``).

The streams consist of server-sent events (WHATWG HTML, 9.2). With ``Last-Event-ID``, a client continues where
its last stream ended. If that is not possible, the stream begins with ``event: reset``. That event also
comes when the client's permissions have changed.

The server ends a stream with ``event: cut`` if the client is too slow, and with ``event: expired`` if the
client's ticket has expired. In both cases, the client may connect again.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING

from aiohttp import web

from kvorum.api.declaration import ROOT, Authority, Identity, Services, to_json
from kvorum.api.tasks.follow import Follower, LogEnd, LogEvent, LogLine, LogProgress
from kvorum.core import loading
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import AuthenticationError, KvorumError, PermissionDenied
from kvorum.core.reconciler import TICK_S, Reconciler, running
from kvorum.core.waiting import until_first
from kvorum.node.event_data import End, Line, Notice, Progress
from kvorum.server.events.ring import Lagged, Right, Ring
from kvorum.store import Store, viewers

if TYPE_CHECKING:
    from kvorum.server.events.sources import Sources


PATH = "/api2/events"
KEEP_ALIVE_S = 15.0
BATCH_S = 0.05
"""How long events are batched before the clients are woken, in seconds.

This limits each client to 20 writes a second, however many events occur.
"""
WRITE_TIMEOUT_S = 30.0
MAX_LISTENERS = 1000
MAX_PER_USER = 20
"""The maximum number of streams per user. Root is exempt, because several people may share that account."""

_HEADERS = {
    "Content-Type": "text/event-stream",
    "Cache-Control": "no-store",
    "X-Accel-Buffering": "no",
    "X-Content-Type-Options": "nosniff",
    "Server": "kvorum",
}


class TooManyListeners(KvorumError):
    """Raised when the daemon or the user already has the maximum number of event streams."""

    code = 503


class Events:
    """Serves the event streams of one daemon. Events flow only while the ``streaming`` context is open."""

    def __init__(self, store: Store, authority: Authority, services: Services) -> None:
        self._store, self._authority, self._services = store, authority, services
        self._viewers = Reconciler("viewers", self._announce, every_s=TICK_S, while_=lambda: self._listeners)
        self._ring = Ring(secrets.token_hex(4))
        self._sources: Sources | None = None
        self._feeding = AsyncExitStack()
        self._listeners = 0
        """The number of open streams that report changes in the cluster. Streams of task logs don't count."""
        self._by_user: Counter[str] = Counter()
        """How many streams each user has open. Streams of task logs count too."""
        self._wakeup = asyncio.Event()
        self._wake_timer: asyncio.TimerHandle | None = None
        self._ended = asyncio.Event()

    @asynccontextmanager
    async def streaming(self) -> AsyncIterator[None]:
        """Collect events for the clients' streams while the context is open.

        When the context exits, all streams are closed. The clients may then connect again.
        """
        try:
            async with self._feeding, running(self._viewers):
                yield
        finally:
            self._ended.set()
            self._wake()

    async def _started_sources(self) -> Sources:
        """Start to collect events at the first client. A client reads the state after its greeting."""
        await loading.load("kvorum.server.events.sources")
        from kvorum.server.events.sources import Sources

        if self._sources is None:
            self._sources = Sources(
                self._store, self._services, self._ring, self._schedule_wake, lambda: self._listeners > 0
            )
            if not self._ended.is_set():
                feeding = asyncio.create_task(self._sources.run(), name="events")
                await self._feeding.enter_async_context(cancelled_on_exit(feeding))
        return self._sources

    async def _announce(self) -> None:
        if self._listeners:
            with suppress(KvorumError):  # the figures then come only at each tick
                await self._store.publish(*viewers.SIGN)

    async def listen(
        self, request: web.BaseRequest, identity: Identity, still_valid: Callable[[], object]
    ) -> web.StreamResponse:
        """Stream events to one client until it disconnects. Raises ``TooManyListeners``.

        ``still_valid`` raises ``AuthenticationError`` when the client's credentials are no longer valid.
        """
        response = web.StreamResponse(headers=_HEADERS)
        with self._counted(identity.user):
            self._listeners += 1
            self._viewers.wake()
            try:
                (sources := await self._started_sources()).request_compare()
                last_id = request.headers.get("Last-Event-ID", "")
                greeting, cursor = self._greeting(last_id, sources.rights_changed_at)
                await response.prepare(request)
                await self._stream(response, request, identity, still_valid, greeting, cursor)
            finally:
                self._listeners -= 1
        return response

    async def follow(
        self,
        request: web.BaseRequest,
        identity: Identity,
        follower: Follower,
        still_valid: Callable[[], object],
    ) -> web.StreamResponse:
        """Stream a task's log, from the line after ``Last-Event-ID``. Raises ``TooManyListeners``."""
        with self._counted(identity.user):
            return await self._stream_log(request, follower, still_valid)

    @contextmanager
    def _counted(self, user: str) -> Iterator[None]:
        """Count one stream of ``user`` while the context is open. Raises ``TooManyListeners``."""
        if self._by_user.total() >= MAX_LISTENERS:
            raise TooManyListeners(f"{MAX_LISTENERS} clients are already connected; try again later")
        if self._by_user[user] >= MAX_PER_USER and user != ROOT:
            raise TooManyListeners(f"'{user}' already has {MAX_PER_USER} pages or task logs open; close one")
        self._by_user[user] += 1
        try:
            yield
        finally:
            self._by_user[user] -= 1
            self._by_user += Counter()  # removes users without streams

    async def _stream_log(
        self, request: web.BaseRequest, follower: Follower, still_valid: Callable[[], object]
    ) -> web.StreamResponse:
        last_id = request.headers.get("Last-Event-ID", "")
        follower.skip(int(last_id) if last_id.isascii() and last_id.isdigit() and len(last_id) < 12 else 0)
        response = web.StreamResponse(headers=_HEADERS)
        await response.prepare(request)
        while not self._ended.is_set():
            events = await self._next_log_events(follower)
            if events is None:
                break
            frames = [_task_frame(event) for event in events] or [b": still here\n\n"]
            if not await _try_write(response, request, b"".join(frames)):
                break
            if any(isinstance(event, LogEnd) for event in events):
                break
            try:
                still_valid()
            except AuthenticationError as error:
                await _try_write(response, request, _frame("expired", Notice(message=str(error))))
                break
        return response

    async def _next_log_events(self, follower: Follower) -> list[LogEvent] | None:
        """Returns the next events of a task, or ``None`` if the daemon stops in the meantime."""
        next_events = asyncio.create_task(follower.next(KEEP_ALIVE_S))
        ending = asyncio.create_task(self._ended.wait())
        return next_events.result() if next_events in await until_first(next_events, ending) else None

    def require(self, identity: Identity, right: Right) -> None:
        """Raise ``PermissionDenied`` if the caller lacks a right."""
        if not self._is_allowed(identity, right):
            raise PermissionDenied(f"Permission check failed ({right.path}, {right.privilege})")

    def _is_allowed(self, identity: Identity, right: Right) -> bool:
        if not right.path or identity.owns(right.user):
            return True
        privileges = (name for name in (right.privilege, right.alternative) if name)
        return any(self._authority.allowed(identity, right.path, name) for name in privileges)

    def _greeting(self, last_id: str, rights_changed_at: int) -> tuple[bytes, int]:
        """Returns the first message for a new client, and the client's initial cursor in the ring buffer."""
        if last_id:
            try:
                if (cursor := self._ring.cursor(last_id)) < rights_changed_at:
                    raise Lagged("your permissions may have changed since then; read all data again")
                return b": welcome back\n\n", cursor
            except Lagged as lagged:
                return _frame(
                    "reset", Notice(message=str(lagged)), self._ring.id_at(self._ring.end)
                ), self._ring.end
        return b"id: %s\nevent: hello\ndata: {}\n\n" % self._ring.id_at(self._ring.end), self._ring.end

    async def _stream(
        self,
        response: web.StreamResponse,
        request: web.BaseRequest,
        identity: Identity,
        still_valid: Callable[[], object],
        greeting: bytes,
        cursor: int,
    ) -> None:
        chunk, grants = greeting, self._authority.grants(identity)
        while await _try_write(response, request, chunk) and not self._ended.is_set():
            wakeup = self._wakeup
            if cursor == self._ring.end:
                try:
                    async with asyncio.timeout(KEEP_ALIVE_S):
                        await wakeup.wait()
                except TimeoutError:
                    pass
            try:
                still_valid()
                chunk, cursor = self._ring.take(
                    cursor, identity.name, lambda right: self._is_allowed(identity, right)
                )
            except (Lagged, AuthenticationError) as error:
                name = "cut" if isinstance(error, Lagged) else "expired"
                await _try_write(response, request, _frame(name, Notice(message=str(error))))
                return
            # The events about what the client has lost are hidden from it, and those about gains are past.
            if (now := self._authority.grants(identity)) != grants:
                grants = now
                chunk += _frame("reset", Notice(message="your permissions have changed; read all data again"))
            chunk = chunk or b"id: %s\n: still here\n\n" % self._ring.id_at(cursor)

    def _schedule_wake(self) -> None:
        if self._wake_timer is None:
            self._wake_timer = asyncio.get_running_loop().call_later(BATCH_S, self._wake)

    def _wake(self) -> None:
        self._wake_timer = None
        self._wakeup.set()
        self._wakeup = asyncio.Event()


async def _try_write(response: web.StreamResponse, request: web.BaseRequest, data: bytes) -> bool:
    """Write ``data`` to the stream, and return whether the client is still connected.

    A client that reads nothing for ``WRITE_TIMEOUT_S`` is disconnected.
    """
    try:
        async with asyncio.timeout(WRITE_TIMEOUT_S):
            await response.write(data)
    except TimeoutError:
        with suppress(AttributeError):
            request.transport.abort()  # type: ignore[union-attr]  # the connection may have ended
        return False
    except ConnectionError:
        return False
    return True


def _frame(name: str, data: object, last_id: bytes = b"") -> bytes:
    head = b"id: %s\n" % last_id if last_id else b""
    return head + b"event: %s\ndata: %s\n\n" % (name.encode(), to_json(data))


def _task_frame(event: LogEvent) -> bytes:
    match event:
        case LogLine(number, text, mark):
            line = Line(n=number, t=text)
            if mark is not None:
                line["role"], line["shown"] = mark.role, mark.shown or text
            return _frame("log", line, str(number).encode())
        case LogProgress(fraction, doing):
            return _frame("progress", Progress(progress=fraction, doing=doing))
        case LogEnd(status, endtime, cause):
            end = End(exitstatus=status, endtime=endtime)
            if cause is not None:
                end["cause"] = cause
            return _frame("end", end)
