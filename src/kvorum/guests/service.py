"""Runs the daemon's services that manage guests, and cleans up what an earlier daemon left unfinished."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.errors import KvorumError
from kvorum.guests.clone.running import cancel_stale_clone_jobs
from kvorum.guests.fit import offers
from kvorum.guests.hibernate.hibernation import Hibernator
from kvorum.guests.late_removals import LateRemovals
from kvorum.guests.lifecycle.attach import attach_all, stop_if_half_started
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.recalls import Recalls
from kvorum.guests.migration.recovery import recover_source
from kvorum.guests.migration.target import Incoming
from kvorum.guests.point_in_time import PointsInTime
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.host_resources import SystemHostResources
from kvorum.guests.qemu.process import end, left_over

log = logging.getLogger(__name__)

SETTLE_DEADLINE_S = 10.0


@asynccontextmanager
async def attached(
    manager: GuestManager,
    incoming: Incoming,
    late_removals: LateRemovals,
    hibernator: Hibernator,
    points: PointsInTime,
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
        await _end_earlier_operations(manager, hibernator, points)
        if isinstance(manager.starter.resources, SystemHostResources):
            await asyncio.to_thread(_kill_leftover_processes)
        yield


@asynccontextmanager
async def running(
    manager: GuestManager, host: HostGuests, hibernator: Hibernator, points: PointsInTime
) -> AsyncIterator[None]:
    """Publish the guests' status while the context is open. The daemon must be ``attached``."""
    store, storages = manager.store, manager.starter.storages
    tasks = [
        keep_running("locks of fenced nodes", manager.stale_locks.run),
        keep_running("recall of NFS delegations", Recalls(store, storages).run),
        keep_running("the node's offer", lambda: offers.publish_forever(store, manager.starter, storages)),
        keep_running("guests' statistics", manager.publish_forever),
    ]
    for guest in manager.all_running():
        if not guest.record.incoming:
            label, work = f"VM {guest.vmid}", _recover_guest(manager, hibernator, points, guest)
            tasks.append(asyncio.create_task(_log_errors(label, work), name=label))
    try:
        async with cancelled_on_exit(*tasks):
            host.resume()
            yield
    finally:
        host.mark_exiting()


async def _end_earlier_operations(
    manager: GuestManager, hibernator: Hibernator, points: PointsInTime
) -> None:
    """Clean up the operations that pvedaemon's restart interrupted in running guests.

    Removes leftover frozen views of disks (``PointInTime``), cancels the mirror jobs of clones, and resumes
    guests that were left paused. ``_recover_guest`` deals with unresponsive guests later.
    """
    responsive = [guest for guest in manager.all_running() if guest.responsive.is_set()]
    for guest in responsive:
        await _log_errors(f"VM {guest.vmid}", points.remove_stale_nodes(guest), SETTLE_DEADLINE_S)
        await _log_errors(f"VM {guest.vmid}", cancel_stale_clone_jobs(manager, guest), SETTLE_DEADLINE_S)
    await _log_errors("paused guests", hibernator.resume_left_paused(responsive), SETTLE_DEADLINE_S)


def _kill_leftover_processes() -> None:
    """Kill the processes that a killed daemon has left behind, such as a half-started QEMU.

    If they stayed, they could go on using guests' disks unnoticed.
    """
    for pid in left_over():
        log.warning("ending pid %d, which an earlier pvedaemon started and did not finish", pid)
        end(pid)


async def _recover_guest(
    manager: GuestManager, hibernator: Hibernator, points: PointsInTime, guest: RunningGuest
) -> None:
    """Wait until a guest's QEMU answers, then clean up operations that pvedaemon's restart interrupted."""
    if not guest.responsive.is_set():
        if not await guest.wait_until_responsive() or await stop_if_half_started(manager, guest):
            return
        await points.remove_stale_nodes(guest)
        await cancel_stale_clone_jobs(manager, guest)
        await hibernator.resume_left_paused([guest])
    await recover_source(manager, guest)


async def _log_errors(label: str, work: Awaitable[None], deadline_s: float | None = None) -> None:
    """Run one clean-up and log its errors instead of raising them, so that the other clean-ups continue."""
    try:
        async with asyncio.timeout(deadline_s):
            await work
    except KvorumError as error:
        log.error("%s: clean-up after the restart failed: %s", label, error)
    except TimeoutError:
        log.error("%s: clean-up after the restart takes longer than %g s", label, deadline_s)
    except Exception:
        log.exception("%s: clean-up after the restart failed", label)
