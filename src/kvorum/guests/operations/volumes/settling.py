"""Provides helpers that finish or undo interrupted operations on guests.

If a clean-up fails, ``core.recovery`` retries it later.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.recovery import DaemonLog, Finisher, Pending, Urgency
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.qemu.guest import RunningGuest

log = logging.getLogger(__name__)

QEMU_END_S = 5.0


@dataclass(frozen=True, slots=True)
class MarkedGuests:
    """Finds the guests whose configuration or QEMU shows an interrupted operation, and cleans up for them."""

    manager: GuestManager
    kind: Kind
    """The operation. Only the types of guests that have it can be marked."""
    purpose: str
    """The operation's name in messages, such as "a snapshot"."""
    is_marked: Callable[[int], bool]
    """Gets a guest's id. Also true while the operation is still running."""
    finish_or_undo: Callable[[int, TaskLog], Awaitable[None]]
    """Cleans up for one guest. Its caller has the guest's mutex."""

    def finisher(self, urgency: Urgency) -> Finisher:
        """Returns the finisher for this kind of operation."""
        retry = asyncio.Event()
        return Finisher(
            f"clean-up after {self.purpose}", partial(self._finish, retry), self._pending, retry, urgency
        )

    def _vmids(self) -> list[int]:
        return [vmid for type in self.kind.rules.types for vmid in self.manager.registry.vmids_of(type)]

    async def _finish(self, retry: asyncio.Event, task_log: TaskLog | None) -> None:
        for vmid in self._vmids():
            await clock.pass_turn()  # there may be thousands of guests, so let other tasks run
            try:
                if self.is_marked(vmid):
                    clean_up = Operation(
                        Kind.CLEAN_UP, vmid, Origin.RECOVERY, f"clean up after {self.purpose}"
                    )
                    async with self.manager.gate.hold(clean_up):
                        await self.finish_or_undo(vmid, task_log or DaemonLog())
            except GuestLocked:
                retry.set()  # the mark may be that of a running operation, or the guest may only be busy
            except KvorumError as error:
                log.info("%s: %s: %s", self.manager.label(vmid), self.purpose, error)
                retry.set()

    async def _pending(self) -> list[Pending]:
        pending = []
        for vmid in self._vmids():
            await clock.pass_turn()
            with contextlib.suppress(KvorumError):  # the configuration is invalid, or has just been removed
                if not self.manager.gate.busy(vmid) and self.is_marked(vmid):
                    label = self.manager.label(vmid)
                    pending.append(Pending(f"{self.purpose} of {label} was not completed", vmid))
        return pending


async def alive(manager: GuestManager, vmid: int) -> RunningGuest | None:
    """Returns the running guest, or ``None`` if its QEMU is not running.

    If the QMP connection has closed, QEMU is probably exiting, so this first waits up to 5 s for the exit.
    """
    guest = manager.vm(vmid)
    if guest is not None and guest.monitor.closed.is_set():
        await guest.process.wait(QEMU_END_S)
    return manager.qemu(vmid) if guest is not None and not guest.process.ended.is_set() else None


async def run_to_completion[T](work: Awaitable[T]) -> T:
    """Await ``work`` even if the caller is cancelled. The cancellation is raised once ``work`` has ended."""
    task = asyncio.ensure_future(work)
    cancelled = False
    while not task.done():
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            if task.done() and task.cancelled():
                raise
            cancelled = True
        except BaseException:
            break
    if cancelled:
        task.exception()
        raise asyncio.CancelledError
    return task.result()


async def warn_on_error(work: Awaitable[None], log: TaskLog) -> None:
    """Await ``work``. If it raises ``KvorumError`` or times out, only log a warning."""
    try:
        await work
    except (KvorumError, TimeoutError) as error:
        log.warn(str(error))
