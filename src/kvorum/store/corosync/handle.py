"""Provides ``Handle``, the base class of all connections to Corosync.

A handle retries calls while Corosync is busy, dispatches events to callbacks, and closes the connection. Use
it in one thread at a time. Callbacks never run in the C library, since events are queued until the library's
dispatch function has returned. So a callback may send messages, close the handle or raise an exception.

When Corosync exits, the first call that notices the exit raises ``CorosyncGone``. If the handle is attached
to an event loop, the loop also calls ``on_gone``, exactly once. Calling ``close`` does not trigger
``on_gone``.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, ClassVar, Self

from kvorum.store.corosync.errors import CorosyncBusy, CorosyncError, CorosyncGone, error_of
from kvorum.store.corosync.native.library import (
    CS_ERR_INTERRUPT,
    CS_ERR_TRY_AGAIN,
    CS_OK,
    DISPATCH_ONE_NONBLOCKING,
    call,
    ffi,
    library,
)

if TYPE_CHECKING:
    import asyncio


DISPATCH_BATCH = 64
"""The maximum number of messages to dispatch in one turn of the event loop.

The limit keeps a flood of messages from blocking the loop.
"""


class Handle:
    """A connection to one of Corosync's services. Use it as a context manager, or call ``close``."""

    _service: ClassVar[str]
    _prefix: ClassVar[str]

    def __init__(self) -> None:
        self._handle: int | None = None
        self._fileno = -1
        self._events: deque[Callable[[], None]] = deque()
        self._callback_refs: list[object] = []
        self._loop: asyncio.AbstractEventLoop | None = None
        self._on_gone: Callable[[CorosyncGone], None] | None = None
        self._gone_error: CorosyncGone | None = None
        self._wakeups: set[asyncio.Event] = set()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def fileno(self) -> int:
        """The file descriptor that becomes readable when events are waiting, or -1 after ``close``."""
        return self._fileno

    @property
    def closed(self) -> bool:
        """Whether the handle was closed, or Corosync has ended."""
        return self._handle is None

    def attach(self, on_gone: Callable[[CorosyncGone], None]) -> None:
        """Dispatch events in the running event loop. ``on_gone`` is called once when Corosync ends.

        An exception in a callback goes to the loop's exception handler. Later events are still dispatched.
        """
        import asyncio  # imported here, since commands that only make one query don't need it

        assert self._loop is None, "attached twice"
        self._require_open()
        self._loop = asyncio.get_running_loop()
        self._on_gone = on_gone
        self._loop.add_reader(self._fileno, self._readable)
        self._loop.call_soon(self._readable)

    def dispatch(self, limit: int = DISPATCH_BATCH) -> int:
        """Dispatch at most ``limit`` events without blocking, and return how many were dispatched.

        Raises ``CorosyncGone`` if Corosync has ended. An exception from a callback is passed on to the
        caller.
        """
        count = 0
        while count < limit:
            self._drain()
            if self._handle is None:
                return count
            code = getattr(library(self._service), f"{self._prefix}_dispatch")(
                self._handle, DISPATCH_ONE_NONBLOCKING
            )
            if code in (CS_ERR_TRY_AGAIN, CS_ERR_INTERRUPT):
                break
            if code != CS_OK:
                raise self._mark_gone(error_of(f"{self._prefix}_dispatch", code))
            count += 1
        self._drain()
        return count

    def close(self) -> None:
        """Close the connection. No callback is called afterwards. Closing it again does nothing."""
        self._release()
        self._on_gone = None
        self._events.clear()

    # For subclasses

    def _open(self, function: str, *arguments: Any) -> None:
        """Connect to the service with ``function(handle*, *arguments)``, and store the file descriptor."""
        handle = ffi.new("uint64_t *")
        call(self._service, function, handle, *arguments)
        self._handle = int(handle[0])
        descriptor = ffi.new("int *")
        try:
            call(self._service, f"{self._prefix}_fd_get", self._handle, descriptor)
        except CorosyncError:
            self.close()
            raise
        self._fileno = int(descriptor[0])

    def _call(self, function: str, *arguments: Any) -> None:
        """Call ``function(handle, *arguments)``, and raise ``CorosyncError`` if it fails.

        If the call finds that Corosync has exited, the handle is closed and ``on_gone`` is scheduled.
        """
        self._require_open()
        try:
            call(self._service, function, self._handle, *arguments)
        except CorosyncGone as error:
            raise self._mark_gone(error) from None

    async def _retry_while_busy[T](self, attempt: Callable[[], T], timeout: float) -> T:
        """Retry ``attempt`` while Corosync is busy, and return its result.

        The pause between attempts doubles from 2 ms up to 100 ms. An event from Corosync ends a pause early.
        Raises ``CorosyncBusy`` if Corosync is still busy after ``timeout`` seconds.
        """
        import asyncio

        loop = asyncio.get_running_loop()
        deadline, pause = loop.time() + timeout, 0.002
        wakeup = asyncio.Event()
        self._wakeups.add(wakeup)
        try:
            while True:
                wakeup.clear()
                try:
                    return attempt()
                except CorosyncBusy:
                    remaining_s = deadline - loop.time()
                    if remaining_s <= 0:
                        raise
                try:
                    async with asyncio.timeout(min(pause, remaining_s)):
                        await wakeup.wait()
                except TimeoutError:
                    pause = min(pause * 2, 0.1)
        finally:
            self._wakeups.discard(wakeup)

    def _queue(self, event: Callable[[], None]) -> None:
        self._events.append(event)

    def _require_open(self) -> None:
        if self._handle is None:
            raise self._gone_error or CorosyncGone(
                self._prefix, "CS_ERR_BAD_HANDLE", f"this connection to corosync ({self._service}) is closed"
            )

    # Helpers

    def _mark_gone(self, error: CorosyncError) -> CorosyncGone:
        gone = error if isinstance(error, CorosyncGone) else CorosyncGone(error.call, error.name, str(error))
        if self._gone_error is None:
            self._gone_error = gone
            loop, on_gone = self._loop, self._on_gone
            self._release()
            if loop is not None and on_gone is not None:
                loop.call_soon(self._notify_gone)
        return self._gone_error

    def _notify_gone(self) -> None:
        on_gone, self._on_gone = self._on_gone, None
        if on_gone is not None and self._gone_error is not None:
            on_gone(self._gone_error)

    def _release(self) -> None:
        handle, self._handle = self._handle, None
        if self._loop is not None:
            self._loop.remove_reader(self._fileno)
            self._loop = None
        self._fileno = -1
        if handle is not None:
            getattr(library(self._service), f"{self._prefix}_finalize")(handle)
        self._callback_refs.clear()
        self._wake()

    def _readable(self) -> None:
        loop = self._loop
        if loop is None:
            return
        try:
            if self.dispatch() == DISPATCH_BATCH:
                loop.call_soon(self._readable)
        except CorosyncGone:
            if self._gone_error is None:
                raise  # the error came from a callback that used another handle
        finally:
            if self._events:
                loop.call_soon(self._readable)
            self._wake()

    def _drain(self) -> None:
        while self._events:
            self._events.popleft()()

    def _wake(self) -> None:
        for event in self._wakeups:
            event.set()


async def open_with_retry[H: "Handle"](open_handle: Callable[[], H], *, timeout: float) -> H:
    """Open a handle, and retry until Corosync accepts connections.

    This has to poll, because no event announces that Corosync is ready. After ``timeout`` seconds, the last
    ``CorosyncGone`` or ``CorosyncBusy`` is raised. Other errors are raised at once.
    """
    from kvorum.core.reconciler import until

    def attempt() -> H | None:
        try:
            return open_handle()
        except (CorosyncGone, CorosyncBusy):
            return None

    try:
        return await until(attempt, every_s=0.1, within_s=timeout)
    except TimeoutError:
        return open_handle()
