"""Applies changes that had to wait until a guest released a device.

A device can only be hot-unplugged when the guest's operating system releases it. That may happen long after
the request, at the latest when the guest reboots. This module then completes the pending change, which
removes or replaces the device.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging

from kvorum.core.background import cancelled_on_exit, start_task
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import QmpLost
from kvorum.core.reconciler import Reconciler, until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.vm.change import Changes
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.heartbeat import RECONNECT_DELAY_S

log = logging.getLogger(__name__)

RETRY_S = 30.0


class LateRemovals:
    """Watches all running guests of this node, and completes a hot-unplug when a guest finally allows it."""

    def __init__(self, manager: GuestManager, changes: Changes) -> None:
        self._manager = manager
        self._changes = changes
        self._tasks: set[asyncio.Task[None]] = set()
        self._followed: dict[int, RunningGuest] = {}

    def start(self) -> None:
        """Start watching the running guests, and those that start later, for completed hot-unplugs.

        Whenever a guest releases a device, the guest's pending configuration changes are applied. This also
        covers devices that were released while the daemon was down.
        """
        watch = Reconciler("late removals", self._follow_new_guests, on=[self._manager.changes])
        start_task(watch.run(), keep_in=self._tasks, name=watch.name)

    async def _follow_new_guests(self) -> None:
        before, self._followed = self._followed, {guest.vmid: guest for guest in self._manager.all_qemus()}
        for vmid, guest in self._followed.items():
            if before.get(vmid) is not guest:
                start_task(self._follow(guest), keep_in=self._tasks, name=f"late removals of VM {vmid}")

    async def close(self) -> None:
        """Stop watching the guests for released devices.

        If a hot-unplug is still pending, the daemon completes it after restarting.
        """
        async with cancelled_on_exit(*self._tasks):
            pass

    async def _follow(self, guest: RunningGuest) -> None:
        while await guest.wait_until_responsive():
            with contextlib.suppress(QmpLost):
                async with guest.monitor.listen("DEVICE_DELETED") as events:
                    await self._catch_up(guest)
                    while await events.next():
                        await self._catch_up(guest)
            # If QEMU keeps running, only the connection was lost, and the heartbeat will reconnect.
            if await guest.process.wait(RECONNECT_DELAY_S):
                return

    async def _catch_up(self, guest: RunningGuest) -> None:
        """Apply a guest's pending changes. Retries after errors, for example if the guest is locked."""
        last_error, store = "", self._manager.store

        async def attempt() -> bool:
            nonlocal last_error
            if self._manager.qemu(guest.vmid) is not guest:
                return True
            try:
                # The configuration is missing while the guest migrates to or from this node.
                if store.membership.quorate and self._manager.registry.exists(guest.vmid):
                    await self._changes.catch_up(guest)
                    return True
            except QmpLost:
                raise
            except KvorumError as error:
                if last_error != (last_error := str(error)):
                    log.warning(
                        "VM %d: can't complete the removal of a device: %s; trying again", guest.vmid, error
                    )
            return False

        await until(attempt, on=[store.watch_membership], every_s=RETRY_S)
