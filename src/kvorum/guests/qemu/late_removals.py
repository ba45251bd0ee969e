"""Applies changes that had to wait until a guest released a device.

A guest may release a device long after the request, at the latest when it reboots. Then the pending change
takes effect: the device is removed or replaced.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging

from kvorum.core.errors import KvorumError
from kvorum.guests.change import Changes
from kvorum.guests.errors import QmpLost
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.heartbeat import LOST_PAUSE_S

log = logging.getLogger(__name__)

RETRY_S = 30.0


class LateRemovals:
    """Watches every guest that ``GuestManager`` adopts for devices that the guest releases late."""

    def __init__(self, manager: GuestManager, changes: Changes) -> None:
        self._manager = manager
        self._changes = changes
        self._following: set[asyncio.Task[None]] = set()
        manager.on_adopt(self.follow)

    def follow(self, guest: RunningGuest) -> None:
        """React to devices that the guest releases from now on, or released while no daemon was running."""
        task = asyncio.create_task(self._follow(guest), name=f"late removals of VM {guest.vmid}")
        self._following.add(task)
        task.add_done_callback(self._following.discard)

    async def close(self) -> None:
        """Stop watching the guests. The next daemon applies any changes that are still pending."""
        tasks = list(self._following)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _follow(self, guest: RunningGuest) -> None:
        while await guest.until_it_answers():
            with contextlib.suppress(QmpLost):
                async with guest.monitor.listen("DEVICE_DELETED") as events:
                    while True:
                        await self._catch_up(guest)
                        await events.next()
            if await guest.process.wait(LOST_PAUSE_S):
                return  # otherwise only the connection was lost, and there will be another

    async def _catch_up(self, guest: RunningGuest) -> None:
        """Apply the pending changes. Retries after errors, such as another operation using the guest."""
        told = ""
        while self._manager.running(guest.vmid) is guest:
            async for membership in self._manager.store.watch_membership():
                if membership.quorate:
                    break
            try:
                if self._manager.registry.exists(guest.vmid):  # else the guest is migrating to or from here
                    await self._changes.catch_up(guest)
                    return
            except QmpLost:
                raise
            except KvorumError as error:
                if told != (told := str(error)):
                    log.warning(
                        "VM %d: can't complete the removal of a device: %s; trying again", guest.vmid, error
                    )
            await asyncio.sleep(RETRY_S)
