"""Gives QEMU the file to which it saves a guest's memory, or from which it loads the memory.

QEMU saves memory only to a regular file. For a block device or an image in Ceph, the memory therefore passes
through a temporary file on the node's own disk. qemu-img's sandbox can only show a file that has a name, so
after a crash, the next daemon removes it (``node.stale_files``).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestError, QmpError
from kvorum.core.ids import VolumeId
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.storage.images.operations import convert
from kvorum.storage.images.protocol import has_file
from kvorum.storage.opened import OpenVolume

TEMPORARY_PREFIX = "vm-memory-"
_FD_SET = 999
_RESERVE_BYTES = 1 << 30
"""The space that stays free on the node's disk, which also has the cluster's configuration."""


class MemoryFile:
    """The file for the memory in ``volume``. ``temporary`` is the file through which the memory passes."""

    def __init__(self, volume: OpenVolume, temporary: Path | None = None, access: int = os.O_RDONLY) -> None:
        self.id: VolumeId = volume.id
        self._path, self._temporary, self._access = volume.path, temporary, access

    @contextlib.asynccontextmanager
    async def given_to(self, guest: RunningGuest) -> AsyncIterator[Path]:
        """Yields the path by which the guest's QEMU opens the file."""
        if self._temporary is None:
            yield self._path
            return
        await _take_back(guest)  # a killed daemon may have left its file there
        descriptor = os.open(self._temporary, self._access | os.O_CLOEXEC)
        try:
            await guest.monitor.send_fd(descriptor, "add-fd", {"fdset-id": _FD_SET})
            yield Path(f"/dev/fdset/{_FD_SET}")
        finally:
            os.close(descriptor)
            await _take_back(guest)


@contextlib.asynccontextmanager
async def for_saving(
    starter: QemuStarter, vmid: int, volume: OpenVolume, size_bytes: int, log: TaskLog
) -> AsyncIterator[MemoryFile]:
    """Yields the file for a new volume. After the ``with`` block, the memory is in the volume."""
    if has_file(volume.path) and await asyncio.to_thread(volume.path.is_file):
        await asyncio.to_thread(starter.resources.chown_volume_to_guest, vmid, volume.id, volume.path)
        yield MemoryFile(volume)
        return
    remedy = f"free some, or choose a storage of files: qm set {vmid} --vmstatestorage STORAGE"
    with _temporary(starter.storages.node_folder, vmid, size_bytes, remedy) as path:
        yield MemoryFile(volume, path, os.O_WRONLY)
        log.line(f"copying the memory to '{volume.id}'")
        await convert(path, "raw", volume.as_target(is_zero=True), progress=log.progress)


@contextlib.asynccontextmanager
async def for_loading(starter: QemuStarter, vmid: int, volume: VolumeId) -> AsyncIterator[MemoryFile]:
    """Yields the file with the memory that is saved in ``volume``."""
    storages = starter.storages
    async with storages.volumes.open(volume, f"VM {vmid}") as saved:
        if has_file(saved.path):
            await asyncio.to_thread(starter.resources.chown_volume_to_guest, vmid, volume, saved.path)
            yield MemoryFile(saved)
            return
        size_bytes = await storages.of(volume).size(volume)
        with _temporary(storages.node_folder, vmid, size_bytes, "free some, and try again") as path:
            await convert(saved.path, "raw", ("-O", "raw", str(path)))
            yield MemoryFile(saved, path)


@contextlib.contextmanager
def _temporary(folder: Path, vmid: int, size_bytes: int, remedy: str) -> Iterator[Path]:
    if (free := shutil.disk_usage(folder).free) < size_bytes + _RESERVE_BYTES:
        raise GuestError(
            f"the memory of VM {vmid} must pass through '{folder}', which has {free >> 20} MiB free and "
            f"needs {(size_bytes + _RESERVE_BYTES) >> 20} MiB; {remedy}"
        )
    with tempfile.NamedTemporaryFile(prefix=TEMPORARY_PREFIX, dir=folder) as file:
        yield Path(file.name)


async def _take_back(guest: RunningGuest) -> None:
    with contextlib.suppress(QmpError):
        await guest.monitor.execute("remove-fd", {"fdset-id": _FD_SET})
