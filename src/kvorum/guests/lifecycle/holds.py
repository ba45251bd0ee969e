"""Lets one operation at a time hold a guest. Others wait up to ``BUSY_WAIT_S``, and then get an error."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from kvorum.guests.errors import GuestLocked
from kvorum.guests.hibernate.state import SUSPENDED

BUSY_WAIT_S = 10.0


class Holds:
    """The operations that hold guests of this node now."""

    def __init__(self) -> None:
        self._locks: dict[int, asyncio.Lock] = {}
        self._holders: dict[int, str] = {}
        self.on_hold: Callable[[int, str], Awaitable[None]] | None = None
        """The callback that runs before each operation. It gets the guest's id and the purpose."""

    @contextlib.asynccontextmanager
    async def exclusive(self, vmid: int, purpose: str) -> AsyncIterator[None]:
        """Hold a guest for one operation. Raises ``GuestLocked`` if another one holds it for too long."""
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
            if self.on_hold is not None:
                await self.on_hold(vmid, purpose)
            yield
        finally:
            self._holders.pop(vmid, None)
            lock.release()

    def purpose(self, vmid: int) -> str:
        """Returns the purpose of the operation that holds a guest; empty if there is none."""
        return self._holders.get(vmid, "")


def locked(vmid: int, lock: str) -> str:
    """Returns the message for a guest whose configuration has a lock."""
    if lock == SUSPENDED:
        return f"VM is locked ({lock}): its memory is saved on disk; run 'qm start {vmid}' to resume it"
    return (
        f"VM is locked ({lock}): wait until that operation has ended; if no operation is running, run "
        f"'qm unlock {vmid}' to remove the lock"
    )
