"""Takes the locks of a guest's disks on file servers, and gives them to the guest's QEMU.

``storage.image_locks`` explains the locks. QEMU keeps each descriptor in an fd set and never uses it. So the
lock lasts as long as QEMU has the drive, also while pvedaemon is down.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from pathlib import Path

from kvorum.core.guest_errors import DiskLocked, GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.qemu.disks import Drive, is_read_only, lock_fd_set
from kvorum.guests.qemu.qmp import Monitor
from kvorum.storage import StorageKind
from kvorum.storage.images import image_locks
from kvorum.storage.roles.disks import GuestDisks


async def with_lock(
    vmid: int, key: str, disk: Disk, drive: Drive, kind: StorageKind, volume: VolumeId
) -> Drive:
    """Returns the drive with the way to lock it, if it is on a file server. Raises ``KvorumError``."""
    path = Path(drive.path)
    if is_read_only(disk) or key == "tpmstate0":  # swtpm locks nothing, and never runs without its QEMU
        return replace(drive, locking=not await asyncio.to_thread(image_locks.has_passed_lock, path))
    try:
        lock = await asyncio.to_thread(
            image_locks.inspect, image_locks.Image(path, await GuestDisks.of(kind).lock_path(volume))
        )
    except OSError as error:
        raise _lock_error(vmid, key, disk, error) from error
    return drive if lock is None else replace(drive, lock=lock, locking=lock.by_qemu)


@contextlib.asynccontextmanager
async def taken(
    vmid: int, disks: Mapping[str, Disk], drives: Mapping[str, Drive], *, shared: bool = False
) -> AsyncIterator[Mapping[str, int]]:
    """Take the drives' locks, and yield their descriptors by drive key. Call ``hand_to_qemu`` in the block.

    Raises ``DiskLocked`` if somebody else holds a lock. The target of a migration sets ``shared``, because
    the source still holds the locks.
    """
    descriptors: dict[str, int] = {}
    try:
        for key, drive in drives.items():
            if (lock := drive.lock) is None:
                continue
            try:
                if lock.is_held and not shared:
                    raise BlockingIOError
                if lock.offsets:
                    descriptors[key] = await asyncio.to_thread(image_locks.take, lock, shared=shared)
            except BlockingIOError:
                raise DiskLocked(vmid, key, disks[key].file) from None
            except OSError as error:
                raise _lock_error(vmid, key, disks[key], error) from error
        yield descriptors
    finally:
        for descriptor in descriptors.values():
            await asyncio.to_thread(os.close, descriptor)


async def hand_to_qemu(monitor: Monitor, descriptors: Mapping[str, int], *, moved: bool = False) -> None:
    """Pass the descriptors from ``taken`` to QEMU. ``descriptors.remove_fd_set`` releases a drive's lock."""
    for key, descriptor in descriptors.items():
        arguments = {"fdset-id": lock_fd_set(key, moved=moved), "opaque": f"lock of {key}"}
        await monitor.send_fd(descriptor, "add-fd", arguments)


def _lock_error(vmid: int, key: str, disk: Disk, error: OSError) -> GuestError:
    return GuestError(
        f"VM {vmid}: {key}: '{disk.file}' can't be locked: {error.strerror}; check its file server"
    )
