"""Delivers this node's notifications from a queue on disk.

Each notification stays in a file until its target has accepted it. So the code that reports an event never
waits for a server. If the daemon dies after a delivery but before it removes the file, the target gets the
notification twice. Both copies of a mail then have the same Message-ID.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.core import durable
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler, Signal
from kvorum.notifications.errors import (
    DeliveryError,
    LoginRefused,
    RecipientsRefused,
    Refused,
    Rejected,
    TargetGone,
)
from kvorum.notifications.model import Notification
from kvorum.notifications.states import TargetStates
from kvorum.notifications.waiting import (
    GIVE_UP_S,
    LOGIN_PAUSE_S,
    Hold,
    Waiting,
    delivered,
    exceeded_limit,
    expired,
    failed,
    next_due,
    resumed,
)
from kvorum.store.cluster_log import Severity

log = logging.getLogger(__name__)

Send = Callable[[Waiting], Awaitable[str]]
"""A function that delivers a notification, or raises ``KvorumError``. It returns what was lost, or ""."""
ClusterLog = Callable[[str, Severity], None]


class Deliveries:
    """This node's queue of notifications. It keeps them on disk, sends them, and retries after failures."""

    def __init__(
        self,
        folder: Path,
        send: Send,
        states: TargetStates,
        cluster_log: ClusterLog,
        clock: Callable[[], float] = time.time,
    ) -> None:
        """Keep the queue in ``folder``. ``cluster_log`` writes a message to the cluster log."""
        self._folder = folder
        self._send = send
        self._states = states
        self.cluster_log = cluster_log
        self._clock = clock
        self._waiting: dict[str, Waiting] = {}
        self._busy: dict[str, asyncio.Task[None]] = {}
        self.changed = Signal()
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
        id = f"{time.time_ns():x}-{next(self._id_counter)}"
        queued = Waiting(id, target, notification, self._clock(), mailto)
        if limit := exceeded_limit(self._waiting.values(), queued):
            self._warn(queued, f"was dropped, because {limit} others are already waiting for their targets")
            return
        async with self._load_lock:
            await self._write_file(queued)
            self._waiting[id] = queued
        self.changed.notify()

    async def withdraw(self, type: str) -> None:
        """Drop the waiting notifications of a type, except those that are being sent."""
        for id in [each.id for each in self.waiting if each.notification.fields.get("type") == type]:
            if (queued := self._waiting.get(id)) is not None and queued.target not in self._busy:
                await self._drop(queued)
        self.changed.notify()

    def skip(self, notification: Notification, cause: str) -> None:
        """Write to the cluster log that a notification reaches no target."""
        severity = Severity.INFO if notification.severity == "info" else Severity.WARNING
        self.cluster_log(f"notification '{notification.title}' reaches no target: {cause}", severity)

    async def test(self, target: str, send: Awaitable[str]) -> None:
        """Wait for a delivery that bypasses the queue, and record its result. Raises its error.

        After a success, all notifications for the target are due.
        """
        hold = self._states.hold(target, self._clock())
        try:
            loss = await send
        except KvorumError as error:
            self._record_failure(target, error, hold)
            raise
        else:
            self._record_success(target, loss)
            self._states.change(target, test_time=self._clock())
            self._waiting = resumed(self._waiting, target)
        finally:
            self.changed.notify()
            await self._states.share(self.waiting)

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        async with self._load_lock:
            self._waiting = {**await asyncio.to_thread(self._load), **self._waiting}
            await self._states.load()
        self.changed.notify()
        try:
            await Reconciler(
                "notifications",
                self._send_due,
                on=[self.changed.watch, *self._states.sources],
                every_s=TICK_S,  # holds end with time, and the system clock may be set
                while_=lambda: self._waiting or self._states.paused(),
            ).run()
        finally:
            for task in self._busy.values():
                task.cancel()
            await asyncio.gather(*self._busy.values(), return_exceptions=True)

    async def _send_due(self) -> float | None:
        now = self._clock()
        await self._review_holds(now)
        ready, next_time = next_due(self.waiting, {*self._busy, *self._states.paused()}, now)
        for queued in ready:
            self._busy[queued.target] = asyncio.create_task(self._deliver(queued), name=f"send {queued.id}")
        await self._states.share(self.waiting)
        return None if next_time is None else next_time - now + 0.05

    async def _review_holds(self, now: float) -> None:
        """End the holds and pauses whose cause may be gone, and drop what has waited for too long."""
        paused = self._states.paused()
        holds = {(queued.target, queued.held) for queued in self.waiting if queued.held is not None}
        holds.update(paused.items())
        current = {target: self._states.hold(target, now) for target in dict(holds)}
        for target, hold in holds:
            pause_is_over = hold == paused.get(target) and abs(now - hold.since) >= LOGIN_PAUSE_S
            if pause_is_over or hold.is_ended_by(current[target]):
                self._states.change(target, paused=None)
                self._waiting = resumed(self._waiting, target)
        for queued in expired(self.waiting, self._states.paused(), now):
            if queued.target not in self._busy:
                await self._give_up(queued)

    async def _deliver(self, queued: Waiting) -> None:
        # The settings may change during the attempt. A hold must name those that have failed.
        hold = self._states.hold(queued.target, self._clock())
        try:
            loss = await self._send(queued)
        except TargetGone as error:
            await self._drop(queued, f"is dropped: {error}")
        except KvorumError as error:
            await self._on_failed(queued, error, hold)
        except Exception as error:
            log.exception("notification '%s'", queued.notification.title)
            await self._on_failed(queued, KvorumError(f"internal error: {describe_unexpected(error)}"), hold)
        else:
            self._record_success(queued.target, loss)
            if loss:
                self._warn(queued, f"is incomplete: {loss}")
            await self._remove_file(queued)
            self._waiting = delivered(self._waiting, queued)
        finally:
            self._busy.pop(queued.target, None)
            self.changed.notify()

    async def _on_failed(self, queued: Waiting, error: KvorumError, hold: Hold) -> None:
        self._record_failure(queued.target, error, hold)
        later = error.later if isinstance(error, RecipientsRefused) else ()
        if isinstance(error, RecipientsRefused) and error.never:
            self._warn(queued, f"does not reach {', '.join(error.never)}: {error}")
            if not later:
                await self._drop(queued)
                return
        if isinstance(error, Rejected) and not queued.target:  # such a mail has no settings to correct
            await self._drop(queued, f"is dropped: {error}")
            return
        refused = isinstance(error, Refused) or not isinstance(error, DeliveryError)
        self._waiting = failed(self._waiting, queued, self._clock(), refused=refused, mailto=later)
        if (retry := self._waiting.get(queued.id)) is None:
            await self._give_up(queued)
            return
        if isinstance(error, Rejected):
            retry = self._waiting[queued.id] = replace(retry, held=hold)
            self._warn(queued, f"waits until the target is changed or passes a test: {error}")
        else:
            level = logging.INFO if queued.attempts else logging.WARNING
            log.log(level, "%s could not be delivered yet: %s", _label(queued), error)
        await self._write_file(retry)

    def _record_success(self, target: str, loss: str) -> None:
        now = self._clock()
        self._states.change(target, success_time=now, is_failing=False, paused=None)
        if loss:
            self._states.change(target, error=loss, error_code="", error_time=now)

    def _record_failure(self, target: str, error: KvorumError, hold: Hold) -> None:
        code = error.cause["code"] if error.cause is not None else ""
        self._states.change(
            target, error=str(error), error_code=code, error_time=self._clock(), is_failing=True
        )
        if isinstance(error, LoginRefused):
            if self._states[target].paused is None:
                self.cluster_log(f"notification target '{target}' is paused: {error}", Severity.WARNING)
            self._states.change(target, paused=hold)

    async def _give_up(self, queued: Waiting) -> None:
        hours, reason = GIVE_UP_S / 3600, self._states[queued.target].error
        await self._drop(queued, f"was not delivered within {hours:g} hours and is dropped: {reason}")

    async def _drop(self, queued: Waiting, note: str = "") -> None:
        if note:
            self._warn(queued, note)
        self._waiting.pop(queued.id, None)
        await self._remove_file(queued)

    def _warn(self, queued: Waiting, text: str) -> None:
        self.cluster_log(f"{_label(queued)} {text}", Severity.WARNING)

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


def _label(queued: Waiting) -> str:
    return f"notification '{queued.notification.title}' to '{queued.target or ', '.join(queued.mailto)}'"
