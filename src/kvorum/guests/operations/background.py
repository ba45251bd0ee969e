"""Runs the daemon's services that manage guests, and attaches to the guests that are running."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from kvorum.core import reconciler
from kvorum.core.background import cancelled_on_exit
from kvorum.core.recovery import Recovery
from kvorum.guests.lifecycle.container_runner import logs_of
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.recalls import Recalls
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.lifecycle.vm.ballooning import Ballooning
from kvorum.guests.lifecycle.vm.usb_watch import UsbWatch
from kvorum.guests.model.disk_ids import follow_hand_edits
from kvorum.guests.operations.migration.target import Incoming
from kvorum.guests.operations.vm.found_running import FoundRunning, SilentGuests
from kvorum.guests.operations.vm.late_removals import LateRemovals
from kvorum.guests.placement import offers
from kvorum.guests.qemu.host_resources import SystemHostResources
from kvorum.guests.qemu.process import end, left_over

log = logging.getLogger(__name__)


@asynccontextmanager
async def attached(
    manager: GuestManager, incoming: Incoming, late_removals: LateRemovals, found: FoundRunning
) -> AsyncIterator[None]:
    """Attach to the running guests while the context is open. They continue to run after it has ended."""
    async with AsyncExitStack() as stack:
        manager.starter.files.prepare()
        late_removals.start()
        stack.push_async_callback(late_removals.close)
        await manager.registry.read_all()
        incoming.attach(await attach_all(manager))
        stack.push_async_callback(manager.detach)
        stack.push_async_callback(incoming.close)
        found.note(manager.all_qemus())
        if isinstance(manager.starter.resources, SystemHostResources):
            await asyncio.to_thread(_kill_leftover_processes)
        yield


@asynccontextmanager
async def running(manager: GuestManager, host: HostGuests) -> AsyncIterator[None]:
    """Publish the guests' status while the context is open. The daemon must be ``attached``."""
    store, storages = manager.store, manager.storages
    reconcilers = [
        manager.stale_locks.reconciler(),
        Recalls(store, storages).reconciler,
        offers.publisher(store, manager.starter, storages),
        reconciler.Reconciler("disk ids", lambda: follow_hand_edits(store)),
        Ballooning(manager).reconciler,
        manager.starter.host_devices.reconciler(),
        manager.crashes.reconciler,
        logs_of(manager).reconciler,
    ]
    tasks = map(asyncio.create_task, (UsbWatch(manager).run(), manager.publisher.run()))
    try:
        async with reconciler.running(*reconcilers), cancelled_on_exit(*tasks):
            host.resume()
            yield
    finally:
        host.mark_exiting()


@asynccontextmanager
async def cleaning_up_after_silence(
    manager: GuestManager, found: FoundRunning, recovery: Recovery
) -> AsyncIterator[None]:
    """While the context is open, catch up on the clean-ups that a paused or hanging guest has prevented."""

    def on_end(vmid: int) -> None:
        found.note_answering(vmid)
        recovery.retry_now()

    async with reconciler.running(SilentGuests(manager, on_end).reconciler):
        yield


def _kill_leftover_processes() -> None:
    """Kill the processes that a killed daemon has left behind, such as a half-started QEMU.

    If they stayed, they could go on using guests' disks unnoticed.
    """
    for pid in left_over():
        log.warning("ending pid %d, which an earlier pvedaemon started and did not finish", pid)
        end(pid)
