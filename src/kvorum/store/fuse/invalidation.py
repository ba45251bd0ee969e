"""Sends notifications that tell the kernel which of its cached data is out of date.

The notifications are sent from a separate thread. A notification may block in the kernel until a pending
request on the same inode is answered. The event loop answers the requests, so sending a notification from the
loop could deadlock.
"""

from __future__ import annotations

import asyncio
import logging
import queue
import threading
import time
from collections.abc import Callable

log = logging.getLogger(__name__)

QUEUE_MAX = 300_000
"""The maximum number of queued notifications. It is larger than the number of files and directories that the
store can hold.
"""
STALL_SECONDS = 5.0
"""The longest time that the kernel may take for one notification, in seconds."""
_STALL_CHECKS = 5
"""How many times per ``STALL_SECONDS`` the event loop checks whether a notification is stuck.

A notification counts as stuck when it is still unfinished after this many checks in a row. Measuring the
elapsed time instead would raise a false alarm after the machine was paused. A pause of any length counts as
only one check.
"""
WAIT_SECONDS = 0.25
"""The longest time that ``when_processed`` waits, in seconds. The limit is reached when the node is too busy
to run the notification thread.
"""


class Invalidation:
    """A bounded queue of notifications that tell the kernel which cached data is out of date.

    ``on_stalled`` is called once if the kernel stops accepting the notifications.
    """

    def __init__(self, on_stalled: Callable[[], None]) -> None:
        self._queue: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._on_stalled = on_stalled
        self._loop = asyncio.get_running_loop()
        self._stall_timer: asyncio.TimerHandle | None = None
        self._last_check: tuple[float | None, int] = (None, 0)
        """The result of the last check for a stuck notification, as a pair.

        The first item is the start time (``_started_at``) of the notification that was in progress. The
        second item counts how many checks in a row have found that same notification.
        """
        self._started_at: float | None = None
        """The start time of the notification that is in progress."""
        self._given_up = False
        self._queued_count = self._processed_count = 0
        """Two counters. ``_queued_count`` counts the notifications that were queued, and ``_processed_count``
        counts those that the kernel has processed.
        """
        self._last_awaited = 0
        """A new ``when_processed`` callback waits until ``_processed_count`` reaches this value."""
        self._last_unawaited = 0
        """The value of ``_queued_count`` after the last call of ``put`` with ``awaited=False``.

        The notification from that call may get stuck in the kernel. So ``when_processed`` waits neither for
        it nor for the notifications that are stuck behind it in the queue.
        """
        self._waiting: list[tuple[int, Callable[[], None]]] = []
        self._wake_at: int | None = None
        """When ``_processed_count`` reaches this value, the thread wakes the loop for the next callback."""
        self._wait_timer: asyncio.TimerHandle | None = None
        self._thread = threading.Thread(target=self._run, name="store-invalidate", daemon=True)
        self._thread.start()

    def put(self, notify: Callable[[], None], awaited: bool = True) -> None:
        """Queue a notification. Never blocks.

        The kernel may hold up a notification until a FUSE request on the same inode has been answered. Pass
        ``awaited=False`` if that can happen. ``when_processed`` then waits neither for this notification nor
        for those that are stuck behind it in the queue.
        """
        if self._queue.qsize() < QUEUE_MAX:
            self._queued_count += 1
            if not awaited:
                self._last_unawaited = self._queued_count
            elif self._processed_count >= self._last_unawaited:
                self._last_awaited = self._queued_count
            self._queue.put(notify)
        else:
            self._give_up()
        if self._stall_timer is None and not self._given_up:
            self._schedule_stall_check()

    def when_processed(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once the kernel has processed the notifications queued so far.

        The wait lasts at most ``WAIT_SECONDS``. Some notifications are exempt from the wait; see ``put``.
        Callbacks run in the order in which they were registered.
        """
        if not self._waiting and self._processed_count >= self._last_awaited:
            callback()
            return
        self._waiting.append((self._last_awaited, callback))
        if self._wait_timer is None:
            self._wait_timer = self._loop.call_later(WAIT_SECONDS, self._run_all_callbacks)
        self._run_due_callbacks()

    def close(self) -> None:
        """Send the queued notifications, then stop. Waiting callbacks are called at once."""
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        self._queue.put(None)
        self.stop_waiting()

    def stop_waiting(self) -> None:
        """Stop waiting for the notifications that are already queued, and call the waiting callbacks now.

        This avoids a circular wait: a callback waits for a notification, the notification waits in the kernel
        for a new request to finish, and the request waits for the callback.
        """
        self._last_awaited, self._last_unawaited = 0, self._queued_count
        if self._waiting:
            self._run_all_callbacks()

    def _run_due_callbacks(self) -> None:
        """Call each ``when_processed`` callback whose notifications the kernel has processed.

        If a callback must wait longer, ``_wake_at`` becomes the ``_processed_count`` that it waits for. The
        thread that sends the notifications wakes the event loop when that count is reached.
        """
        while self._waiting:
            self._wake_at, callback = self._waiting[0]
            if self._processed_count < self._wake_at:
                return
            del self._waiting[0]
            callback()
        self._run_all_callbacks()

    def _run_all_callbacks(self) -> None:
        waiting, self._waiting, self._wake_at = self._waiting, [], None
        if self._wait_timer is not None:
            self._wait_timer.cancel()
            self._wait_timer = None
        for _, callback in waiting:
            callback()

    def _schedule_stall_check(self) -> None:
        self._stall_timer = self._loop.call_later(STALL_SECONDS / _STALL_CHECKS, self._check_stall)

    def _check_stall(self) -> None:
        self._stall_timer = None
        started_at = self._started_at
        previous, checks = self._last_check
        self._last_check = started_at, checks + 1 if started_at is not None and started_at == previous else 1
        if started_at is not None and self._last_check[1] > _STALL_CHECKS:
            self._give_up()
        elif started_at is not None or not self._queue.empty():
            self._schedule_stall_check()

    def _give_up(self) -> None:
        if not self._given_up:
            self._given_up = True
            log.critical(
                "the kernel does not accept notifications; unmounting /etc/pve and restarting the store"
            )
            self._on_stalled()

    def _run(self) -> None:
        while (notify := self._queue.get()) is not None:
            self._started_at = time.monotonic()
            try:
                notify()
            except FileNotFoundError:
                continue  # normal: the kernel does not know the entry
            except OSError as error:
                log.warning("the kernel refused a notification: %s", error)
            finally:
                self._started_at = None
                self._processed_count += 1
                if self._wake_at is not None and self._processed_count >= self._wake_at:
                    self._wake()

    def _wake(self) -> None:
        try:
            self._loop.call_soon_threadsafe(self._run_due_callbacks)
        except RuntimeError:
            log.debug("the event loop is closed already")
