"""Runs the daemon's services that manage guests, and attaches to the guests that are running."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.guest_types import GuestType
from kvorum.guests.disk_ids import follow_hand_edits
from kvorum.lifecycle.host_boot import HostGuests
from kvorum.lifecycle.manager import GuestManager
from kvorum.lifecycle.recalls import Recalls
from kvorum.lifecycle.vm.attach import attach_all
from kvorum.lifecycle.vm.ballooning import Ballooning
from kvorum.lifecycle.vm.usb_watch import UsbWatch
from kvorum.operations.migration.target import Incoming
from kvorum.operations.vm.found_running import FoundRunning
from kvorum.operations.vm.late_removals import LateRemovals
from kvorum.placement import offers
from kvorum.qemu.host_resources import SystemHostResources
from kvorum.qemu.process import end, left_over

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
        stack.push_async_callback(manager.starter.tracker.close)
        stack.push_async_callback(incoming.close)
        found.note(manager.all_qemus())
        if isinstance(manager.starter.resources, SystemHostResources):
            await asyncio.to_thread(_kill_leftover_processes)
        yield


@asynccontextmanager
async def running(manager: GuestManager, host: HostGuests) -> AsyncIterator[None]:
    """Publish the guests' status while the context is open. The daemon must be ``attached``."""
    store, storages = manager.store, manager.storages
    host_devices, configs = manager.starter.host_devices, f"{GuestType.VM.config_folder(store.node)}/"
    tasks = [
        keep_running("locks of fenced nodes", manager.stale_locks.run),
        keep_running("recall of NFS delegations", Recalls(store, storages).run),
        keep_running("the node's offer", lambda: offers.publish_forever(store, manager.starter, storages)),
        keep_running("disk ids", lambda: follow_hand_edits(store)),
        keep_running("ballooning", Ballooning(manager).run),
        keep_running("changes of CPU models", lambda: offers.watch_cpu_models(store, manager.starter)),
        keep_running("return of PCI devices", host_devices.release_forever),
        keep_running("changes of mappings", host_devices.watch_mappings),
        keep_running("changes of guests' devices", lambda: host_devices.watch_configs(configs)),
        keep_running("USB devices", UsbWatch(manager).run),
        keep_running("record of crashes", manager.crashes.keep_saving),
        keep_running("guests' statistics", manager.publish_forever),
    ]
    try:
        async with cancelled_on_exit(*tasks):
            host.resume()
            yield
    finally:
        host.mark_exiting()


def _kill_leftover_processes() -> None:
    """Kill the processes that a killed daemon has left behind, such as a half-started QEMU.

    If they stayed, they could go on using guests' disks unnoticed.
    """
    for pid in left_over():
        log.warning("ending pid %d, which an earlier pvedaemon started and did not finish", pid)
        end(pid)
