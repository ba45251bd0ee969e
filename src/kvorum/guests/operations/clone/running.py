"""Copies a running guest's drives.

QEMU mirrors the drives until all copies are in sync. Then the guest is paused briefly while the mirror jobs
end, so that all copies are from the same instant. If a mirror fails, for example because the target storage
is full, only the copy fails. The guest's own writes continue.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from functools import partial

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.migration.transfer import cancel_disk_jobs, finish_disks, mirror_disks
from kvorum.guests.operations.snapshots.quiesce import Quiesce
from kvorum.guests.qemu import seeding
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.storage.images.protocol import protocol_options
from kvorum.storage.space import Room


async def copy_running(
    manager: GuestManager,
    guest: RunningGuest,
    targets: Mapping[str, tuple[str, str, int]],
    seeded: Collection[str],
    room: Room,
    rate_kib_s: int,
    log: TaskLog,
) -> None:
    """Copy a running guest's drives to files. All copies show the same instant.

    At the end, the guest is paused briefly. If possible, the guest agent freezes the file systems for that
    pause. Raises ``GuestError`` if the copying fails.

    ``targets`` maps each drive's key to (the copy's path, the copy's format, the drive's size in bytes).
    ``seeded`` has the keys of the copies for which ``seeding.is_needed``.
    """
    nodes = {key: _node(*target) for key, target in targets.items()}
    if not nodes:
        return

    def check_alive() -> None:
        if guest.process.ended.is_set():
            raise GuestError(f"VM {guest.vmid} stopped while it was being cloned")

    devices = {key: (path, size) for key, (path, _, size) in targets.items()}
    seed = partial(seeding.to_devices, guest, manager.starter.files, devices, rate_kib_s, log)
    try:
        await room.guard(mirror_disks(guest.monitor, nodes, check_alive, log, rate_kib_s, seeded, seed))
        async with Quiesce(manager, guest, log) as quiesce:
            await quiesce.freeze()
            await quiesce.pause()
            await finish_disks(guest.monitor, list(nodes))
    except BaseException:
        if not guest.monitor.closed.is_set():
            await asyncio.shield(cancel_disk_jobs(guest.monitor, list(nodes)))
        raise


async def cancel_stale_clone_jobs(manager: GuestManager, guest: RunningGuest) -> None:
    """Cancel a clone's leftover mirror jobs. The caller holds the guest.

    Does nothing if the guest is migrating.
    """
    registry = manager.registry
    if guest.record.incoming or not registry.exists(guest.vmid) or registry.lock(guest.vmid) == "migrate":
        return
    await cancel_disk_jobs(guest.monitor, list(guest.config.disks))


def _node(path: str, format: str, size_bytes: int) -> dict[str, object]:
    """Returns the ``blockdev-add`` options for the target file of a mirror. Zeroes are stored as holes."""
    return {
        "driver": format,
        **({"size": size_bytes} if format == "raw" else {}),
        "discard": "unmap",
        "detect-zeroes": "unmap",
        "file": {**protocol_options(path), "discard": "unmap"},
    }
