"""Provides helpers that finish or undo interrupted operations on guests.

If a clean-up fails, ``core.recovery`` retries it later.
"""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import TypeVar

from kvorum.core.errors import KvorumError
from kvorum.guests.errors import GuestLocked
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.interface import TaskLog

log = logging.getLogger(__name__)

QEMU_END_S = 5.0
T = TypeVar("T")


class Recoverer(ABC):
    """The base class for services that finish or undo interrupted operations on this node's guests.

    Each subclass handles one kind of operation, such as snapshots.
    """

    label: str
    """The kind of operation, for the log."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager = manager
        self._store = manager.store
        self.needs_recovery = asyncio.Event()
        """An event that is set when a clean-up has failed and must be retried."""

    @abstractmethod
    async def recover_interrupted(self, task_log: TaskLog | None = None) -> None:
        """Finish or undo the operations that a crash or a failure has interrupted. This needs quorum.

        If work remains, this method requests a retry by setting ``needs_recovery``.
        """

    async def _recover_each(
        self, purpose: str, needs_recovery: Callable[[int], bool], recover: Callable[[int], Awaitable[None]]
    ) -> None:
        """Call ``recover(vmid)`` for each guest on this node for which ``needs_recovery(vmid)`` is true.

        Skips guests that are busy with another operation. After a ``KvorumError``, this method logs the error
        and sets the event ``self.needs_recovery`` to request a retry.
        """
        for vmid in self._manager.registry.vmids():
            await asyncio.sleep(0)  # there may be thousands of guests, so let other tasks run
            try:
                if needs_recovery(vmid):
                    async with self._manager.exclusive(vmid, f"clean up after {purpose}"):
                        await recover(vmid)
            except GuestLocked:
                continue  # another operation is under way
            except KvorumError as error:
                log.info("VM %d: %s: %s", vmid, purpose, error)
                self.needs_recovery.set()


async def alive(manager: GuestManager, vmid: int) -> RunningGuest | None:
    """Returns the running guest, or ``None`` if its QEMU is not running.

    If the QMP connection has closed, QEMU is probably exiting, so this first waits up to 5 s for the exit.
    """
    guest = manager.running(vmid)
    if guest is not None and guest.monitor.closed.is_set():
        await guest.process.wait(QEMU_END_S)
    return manager.running(vmid) if guest is not None and not guest.process.ended.is_set() else None


async def run_to_completion(work: Awaitable[T]) -> T:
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
