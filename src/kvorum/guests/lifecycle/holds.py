"""Serializes the operations on each guest.

An operation "holds" a guest while it has the guest's mutex. Other operations wait up to ``BUSY_WAIT_S``, and
then fail with an error.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from kvorum.guests.errors import GuestLocked
from kvorum.guests.hibernate.state import SUSPENDED

BUSY_WAIT_S = 10.0
BeforeOperation = Callable[[int, str], Awaitable[None]]
"""A function that runs before each operation. It gets the guest's id and the operation's purpose."""


class GuestMutexes:
    """Keeps one mutex for each guest on this node, and remembers which operation holds it."""

    def __init__(self, before_operation: BeforeOperation) -> None:
        self._locks: dict[int, asyncio.Lock] = {}
        self._holders: dict[int, str] = {}
        self._before_operation = before_operation

    @contextlib.asynccontextmanager
    async def exclusive(self, vmid: int, purpose: str) -> AsyncIterator[None]:
        """Acquire a guest's mutex for one operation. Raises ``GuestLocked`` after waiting ``BUSY_WAIT_S``."""
        lock = self._locks.setdefault(vmid, asyncio.Lock())
        try:
            async with asyncio.timeout(BUSY_WAIT_S):
                await lock.acquire()
        except TimeoutError:
            holder = self._holders.get(vmid, "another operation")
            raise GuestLocked(
                f"VM {vmid} is busy ({holder}); wait until this has ended, then try again"
            ) from None
        self._holders[vmid] = purpose
        try:
            await self._before_operation(vmid, purpose)
            yield
        finally:
            self._holders.pop(vmid, None)
            lock.release()

    def purpose(self, vmid: int) -> str:
        """Returns the purpose of a guest's current operation, such as ``start``. Empty if there is none."""
        return self._holders.get(vmid, "")


def locked(vmid: int, lock: str) -> str:
    """Returns the error message for an operation that is refused because the guest's ``lock`` is set."""
    if lock == SUSPENDED:
        return f"VM is locked ({lock}): its memory is saved on disk; run 'qm start {vmid}' to resume it"
    return (
        f"VM is locked ({lock}): wait until that operation has ended; if no operation is running, run "
        f"'qm unlock {vmid}' to remove the lock"
    )
