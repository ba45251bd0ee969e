"""Delivers this node's notifications from a queue on disk.

Each notification stays in a file until its target has accepted it. So the code that reports an event never
waits for a server. If the daemon dies after a delivery but before it removes the file, the target gets the
notification twice. Both copies of a mail then have the same Message-ID.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.errors import KvorumError
from kvorum.notifications.errors import DeliveryError, Refused
from kvorum.notifications.model import Notification
from kvorum.notifications.waiting import GIVE_UP_S, MAX_QUEUED, Waiting, delivered, failed, next_due

log = logging.getLogger(__name__)

LONGEST_WAIT_S = 60.0
"""The maximum time between two checks for notifications that are due, in seconds.

Retries are scheduled by the system clock. If that clock is changed during a wait, this limit ensures that the
change is noticed soon.
"""
Send = Callable[[Waiting], Awaitable[None]]
"""A function that delivers a notification, or raises ``KvorumError``."""


class Deliveries:
    """This node's queue of notifications. It keeps them on disk, sends them, and retries after failures."""

    def __init__(
        self,
        folder: Path,
        send: Send,
        cluster_log: Callable[[str], None],
        clock: Callable[[], float] = time.time,
    ) -> None:
        """Keep the queue in ``folder``. ``cluster_log`` writes a message to the cluster log."""
        self._folder = folder
        self._send = send
        self._cluster_log = cluster_log
        self._clock = clock
        self._waiting: dict[str, Waiting] = {}
        self._busy: dict[str, asyncio.Task[None]] = {}
        self._changed = asyncio.Event()
        self._id_counter = itertools.count()
        self._load_lock = asyncio.Lock()
        """A lock that keeps ``run`` from loading the queue while ``put`` is adding a notification.

        Without the lock, the new notification could be sent twice.
        """

    @property
    def waiting(self) -> tuple[Waiting, ...]:
        """The waiting notifications."""
        return tuple(self._waiting.values())

    async def put(self, notification: Notification, target: str, mailto: tuple[str, ...] = ()) -> None:
        """Add a notification to the queue. Returns when it is on disk, without waiting for a server."""
        if len(self._waiting) >= MAX_QUEUED:
            self._cluster_log(
                f"notification '{notification.title}' was dropped, because {MAX_QUEUED} others are already "
                "waiting for their targets"
            )
            return
        now = self._clock()
        id = f"{time.time_ns():x}-{next(self._id_counter)}"
        queued = Waiting(id, target, notification, now, mailto)
        async with self._load_lock:
            await self._write_file(queued)
            self._waiting[id] = queued
        self._changed.set()

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        async with self._load_lock:
            self._waiting = {**await asyncio.to_thread(self._load), **self._waiting}
        try:
            while True:
                self._changed.clear()
                now = self._clock()
                ready, next_time = next_due(self._waiting.values(), self._busy, now)
                for queued in ready:
                    self._busy[queued.target] = asyncio.create_task(
                        self._deliver(queued), name=f"send {queued.id}"
                    )
                wait_s = LONGEST_WAIT_S if next_time is None else min(LONGEST_WAIT_S, next_time - now + 0.05)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await self._changed.wait()
        finally:
            for task in self._busy.values():
                task.cancel()
            await asyncio.gather(*self._busy.values(), return_exceptions=True)

    async def _deliver(self, queued: Waiting) -> None:
        try:
            await self._send(queued)
        except DeliveryError as error:
            refused_recipients = error.mailto if isinstance(error, Refused) else ()
            await self._on_failed(
                queued, str(error), refused=isinstance(error, Refused), mailto=refused_recipients
            )
        except KvorumError as error:
            await self._on_failed(queued, str(error), refused=True)
        except Exception as error:
            log.exception("notification '%s'", queued.notification.title)
            await self._on_failed(queued, f"internal error: {describe_unexpected(error)}", refused=True)
        else:
            await self._remove_file(queued)
            self._waiting = delivered(self._waiting, queued)
        finally:
            self._busy.pop(queued.target, None)
            self._changed.set()

    async def _on_failed(
        self, queued: Waiting, reason: str, *, refused: bool, mailto: tuple[str, ...] = ()
    ) -> None:
        self._waiting = failed(self._waiting, queued, self._clock(), refused=refused, mailto=mailto)
        label = f"notification '{queued.notification.title}' to '{queued.target or ', '.join(queued.mailto)}'"
        if (retry := self._waiting.get(queued.id)) is not None:
            (log.info if queued.attempts else log.warning)("%s could not be delivered yet: %s", label, reason)
            await self._write_file(retry)
        else:
            self._cluster_log(
                f"{label} was not delivered within {GIVE_UP_S / 3600:g} hours and is dropped: {reason}"
            )
            await self._remove_file(queued)

    async def _write_file(self, queued: Waiting) -> None:
        try:
            await durable.in_thread(durable.write, self._file(queued), msgspec.json.encode(queued))
        except OSError as error:
            log.error("notifications: can't write '%s': %s", self._file(queued), error.strerror)

    async def _remove_file(self, queued: Waiting) -> None:
        try:
            await durable.in_thread(durable.remove, self._file(queued))
        except OSError as error:
            log.error("notifications: can't remove '%s': %s", self._file(queued), error.strerror)

    def _file(self, queued: Waiting) -> Path:
        return self._folder / f"{queued.id}.json"

    def _load(self) -> dict[str, Waiting]:
        queue = {}
        for path in sorted(self._folder.glob("*.json")):
            try:
                queued = msgspec.json.decode(path.read_bytes(), type=Waiting)
                queue[queued.id] = queued
            except (OSError, msgspec.MsgspecError) as error:
                log.error("notifications: can't read '%s', so it is skipped: %s", path, error)
        return queue
