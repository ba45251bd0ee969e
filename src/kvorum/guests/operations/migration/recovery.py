"""Cleans up on the source node after a migration was interrupted, by an outage or the daemon's restart.

The daemon ends the source's QEMU only if all of the guest's memory was sent and the migration was committed.
The commit moves the guest's configuration to the target node and removes the lock ``migrate``. An
administrator can also move the configuration by hand, but then the lock stays. So the daemon checks both the
configuration's location and the lock.
"""

from __future__ import annotations

import logging
from pathlib import Path

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import Conflict, KvorumError, OutcomeUnknown
from kvorum.core.guest_errors import GuestError, MigrationFailed
from kvorum.core.recovery import Finisher, Urgency
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import lock_of
from kvorum.guests.operations.migration.handover import settle
from kvorum.guests.operations.migration.transfer import cancel_disk_jobs
from kvorum.guests.operations.snapshots.quiesce import resume_if_left_paused
from kvorum.guests.operations.volumes.settling import MarkedGuests
from kvorum.guests.qemu import secret, seeding
from kvorum.guests.qemu.guest import RunningGuest

log = logging.getLogger(__name__)

_ACTIVE_STATUSES = frozenset({"setup", "active", "pre-switchover", "device", "cancelling", "wait-unplug"})


def note_paused(manager: GuestManager, vmid: int, paused: bool) -> None:
    """Record whether a guest is already paused when its migration begins.

    ``recover_source`` reads this record to decide whether to resume the guest. QEMU's status doesn't help: it
    is ``postmigrate`` for every guest whose memory was sent.
    """
    if paused:
        _paused_file(manager, vmid).touch()
    else:
        _paused_file(manager, vmid).unlink(missing_ok=True)


def _paused_file(manager: GuestManager, vmid: int) -> Path:
    return manager.starter.files.path(vmid, "paused")


def stopped_finisher(manager: GuestManager) -> Finisher:
    """Returns the finisher that unlocks stopped guests whose migration from this node was interrupted.

    Such a guest either was stopped all along, or lost its QEMU when the node went down.

    The migration may already have asked the store to move the guest's configuration to the target node.
    Unlocking is still safe: the store accepts either the move or the unlock, never both. If the target node
    is waiting for the guest, it gives up when the lock disappears.
    """

    def is_marked(vmid: int) -> bool:
        return manager.running(vmid) is None and manager.registry.lock(vmid) == "migrate"

    async def unlock(vmid: int, task_log: TaskLog) -> None:
        if is_marked(vmid):
            await manager.registry.edit(vmid, {}, frozenset({"lock"}), who="root@pam")
            secret.remove_all(manager.starter.files.directory, vmid)
            task_log.line(
                f"{manager.label(vmid)}: its migration was interrupted; the {manager.type_of(vmid).noun} "
                "stays on this node"
            )

    return MarkedGuests(manager, Kind.MIGRATE, "a migration", is_marked, unlock).finisher(
        Urgency.BEFORE_GUESTS
    )


async def recover_source(manager: GuestManager, guest: RunningGuest) -> None:
    """Clean up after the interrupted migration of a running guest.

    If all of the guest's memory was sent, the target may already be running the guest. So this function first
    finds out whether the migration was committed. If it was, the guest's QEMU on this node is ended. If it
    was not, ``handover.settle`` makes sure that the commit can no longer succeed. The guest then stays on
    this node, and is resumed unless it was paused before the migration.

    Raises ``KvorumError`` if the clean-up must be repeated, for instance when the node has quorum again.
    """
    vmid, registry = guest.vmid, manager.registry
    if registry.owner(vmid) == manager.store.node and registry.lock(vmid) != "migrate":
        return
    operation = Operation(
        Kind.CLEAN_UP, vmid, Origin.RECOVERY, "clean up after a migration", stays_in_sync=True
    )
    async with manager.gate.hold(operation):
        if manager.qemu(vmid) is guest:
            await _end_or_keep(manager, guest)


async def _end_or_keep(manager: GuestManager, guest: RunningGuest) -> None:
    vmid, registry = guest.vmid, manager.registry
    owner, file = registry.owner(vmid), registry.find_file(vmid)
    is_local = owner == manager.store.node
    lock = lock_of(file.text) if file is not None else ""
    if not is_local and file is not None and lock != "migrate" and await guest.refresh() == "postmigrate":
        await manager.end(vmid, f"it was migrated to '{owner}'")
        return
    if file is not None and lock != "migrate":
        return
    await _stop_sending(guest)
    if file is not None and await guest.refresh() == "postmigrate":
        if is_local and await _was_handed_over(manager, vmid, file.version):
            await manager.end(vmid, "migrated")
            return
        if not _paused_file(manager, vmid).exists():
            await guest.resume()
    await secret.forget(guest.monitor)
    secret.remove_all(manager.starter.files.directory, vmid)
    if not is_local:
        return
    try:
        await registry.edit(vmid, {}, frozenset({"lock"}), who="root@pam")
    except KvorumError as error:
        raise GuestError(f"VM {vmid} stays locked (migrate): {error}") from error
    log.info("VM %d: its migration was interrupted; the VM stays on this node", vmid)
    await resume_if_left_paused(manager, guest)  # the lock has kept that back


async def _stop_sending(guest: RunningGuest) -> None:
    """Cancel the transfer of the memory, and the block jobs that copy disks."""
    status = (await guest.monitor.execute("query-migrate")).get("status", "none")
    if status in _ACTIVE_STATUSES:
        await guest.monitor.execute("migrate_cancel")
    await seeding.end_exports(guest.monitor)
    jobs = [job["device"] for job in await guest.monitor.execute("query-block-jobs")]
    # A job that has ended by itself has left its connection to the target.
    keys = {*guest.config.disks, *(job.removeprefix("mirror-") for job in jobs)}
    await cancel_disk_jobs(guest.monitor, sorted(keys))


async def _was_handed_over(manager: GuestManager, vmid: int, version: int) -> bool:
    """Returns whether an interrupted migration has moved the guest's configuration to the target node.

    The answer is final, because this function blocks any move that is still on its way to the store.
    ``version`` is the configuration's store version from before the move.

    Raises ``NoQuorum`` instead of waiting for quorum, so that the guest can be stopped meanwhile.
    """
    while True:
        manager.gate.check_quorum()
        try:
            await settle(manager, vmid, version, "the target")
        except OutcomeUnknown:
            continue
        except (MigrationFailed, Conflict):
            return False
        return True
