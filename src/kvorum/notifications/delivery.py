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
from kvorum.core.errors import KvorumError
from kvorum.notifications.errors import DeliveryError, Refused
from kvorum.notifications.model import Notification
from kvorum.notifications.waiting import GIVE_UP_S, MAX_QUEUED, Waiting, delivered, failed, next_due

log = logging.getLogger(__name__)

LONGEST_WAIT_S = 60.0
"""The maximum time between two checks of the queue, in seconds.

The wait is limited because the system clock may be changed in the meantime.
"""
Send = Callable[[Waiting], Awaitable[None]]
"""A function that delivers a notification, or raises ``KvorumError``."""


class Deliveries:
    """This node's queue of notifications. It keeps them on disk, sends them, and retries after failures."""

    def __init__(
        self, folder: Path, send: Send, note: Callable[[str], None], clock: Callable[[], float] = time.time
    ) -> None:
        """Keep the queue in ``folder``. ``note`` is a function that writes a message to the cluster log."""
        self._folder = folder
        self._send = send
        self._cluster_log = note
        self._clock = clock
        self._waiting: dict[str, Waiting] = {}
        self._busy: dict[str, asyncio.Task[None]] = {}
        self._changed = asyncio.Event()
        self._numbers = itertools.count()
        self._adding = asyncio.Lock()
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
        id = f"{time.time_ns():x}-{next(self._numbers)}"
        new = Waiting(id, target, notification, now, mailto)
        async with self._adding:
            await self._store(new)
            self._waiting[id] = new
        self._changed.set()

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        async with self._adding:
            self._waiting = {**await asyncio.to_thread(self._load), **self._waiting}
        try:
            while True:
                self._changed.clear()
                now = self._clock()
                ready, following = next_due(self._waiting.values(), self._busy, now)
                for each in ready:
                    self._busy[each.target] = asyncio.create_task(self._deliver(each), name=f"send {each.id}")
                wait = LONGEST_WAIT_S if following is None else min(LONGEST_WAIT_S, following - now + 0.05)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(wait):
                        await self._changed.wait()
        finally:
            for task in self._busy.values():
                task.cancel()
            await asyncio.gather(*self._busy.values(), return_exceptions=True)

    async def _deliver(self, each: Waiting) -> None:
        try:
            await self._send(each)
        except DeliveryError as error:
            partly = error.mailto if isinstance(error, Refused) else ()
            await self._failed(each, str(error), refused=isinstance(error, Refused), mailto=partly)
        except KvorumError as error:
            await self._failed(each, str(error), refused=True)
        except Exception as error:
            log.exception("notification '%s'", each.notification.title)
            await self._failed(each, f"internal error: {error!r}", refused=True)
        else:
            await self._forget(each)
            self._waiting = delivered(self._waiting, each)
        finally:
            self._busy.pop(each.target, None)
            self._changed.set()

    async def _failed(self, each: Waiting, why: str, *, refused: bool, mailto: tuple[str, ...] = ()) -> None:
        self._waiting = failed(self._waiting, each, self._clock(), refused=refused, mailto=mailto)
        named = f"notification '{each.notification.title}' to '{each.target or ', '.join(each.mailto)}'"
        if (left := self._waiting.get(each.id)) is not None:
            (log.info if each.attempts else log.warning)("%s could not be delivered yet: %s", named, why)
            await self._store(left)
        else:
            self._cluster_log(
                f"{named} was not delivered within {GIVE_UP_S / 3600:g} hours and is dropped: {why}"
            )
            await self._forget(each)

    async def _store(self, each: Waiting) -> None:
        try:
            await durable.in_thread(durable.write, self._file(each), msgspec.json.encode(each))
        except OSError as error:
            log.error("notifications: can't write '%s': %s", self._file(each), error.strerror)

    async def _forget(self, each: Waiting) -> None:
        try:
            await durable.in_thread(durable.remove, self._file(each))
        except OSError as error:
            log.error("notifications: can't remove '%s': %s", self._file(each), error.strerror)

    def _file(self, each: Waiting) -> Path:
        return self._folder / f"{each.id}.json"

    def _load(self) -> dict[str, Waiting]:
        found = {}
        for path in sorted(self._folder.glob("*.json")):
            try:
                each = msgspec.json.decode(path.read_bytes(), type=Waiting)
                found[each.id] = each
            except (OSError, msgspec.MsgspecError) as error:
                log.error("notifications: can't read '%s', so it is skipped: %s", path, error)
        return found
