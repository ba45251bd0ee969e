"""Restores a VM while it runs. The VM starts at once, and reads from the backup until its disks are restored.

1. A worker process serves the backup's disks over NBD.
2. QEMU starts with an empty overlay on top of each served disk. The VM's writes go to the overlays.
3. QEMU mirrors each disk to its new volume.
4. When all mirrors are in sync, the VM is paused, and the new volumes are flushed.
5. The configuration is unlocked, QEMU switches to the new volumes, and the VM is resumed.

Until the last step, the configuration has the lock ``create``. If the restore stops earlier for any reason,
the VM is killed and removed, like every VM whose creation was interrupted (``Unfinished``). The backup is
never modified.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import quote

from kvorum.backup.restore.plan import ArchiveDisk
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Archive, Serve
from kvorum.blocks.nbd import NbdClient
from kvorum.guests.config import Disk
from kvorum.guests.vm_config import VmConfig
from kvorum.interface import TaskLog
from kvorum.lifecycle import hooks, next_start
from kvorum.lifecycle.hooks import Phase
from kvorum.lifecycle.manager import GuestManager
from kvorum.operations.disk_move import switch
from kvorum.operations.disk_move.move import mirror_to
from kvorum.operations.volumes.settling import run_to_completion
from kvorum.qemu.guest import RunningGuest
from kvorum.storage import Storages
from kvorum.storage.images import operations
from kvorum.storage.images.operations import convert
from kvorum.storage.space import Room

_COPY_BYTES = 4 << 20


class LiveRestore:
    """Starts one VM from a backup, and restores its disks.

    The caller has exclusive access to the VM (``GuestManager.exclusive``), and has allocated its volumes.
    """

    def __init__(
        self, manager: GuestManager, storages: Storages, config: VmConfig, scratch: Path, log: TaskLog
    ) -> None:
        self._manager = manager
        self._storages = storages
        self._config = config
        """The VM's configuration. It already contains the new volumes and the lock ``create``."""
        self._scratch = scratch
        self._log = log
        self._socket = manager.starter.files.path(config.vmid, "archive")

    async def run(
        self, archive: Archive, disks: Sequence[ArchiveDisk], room: Room, rate_kib_s: int, who: str
    ) -> None:
        """Start the VM, and return when it no longer needs the archive. Raises ``KvorumError``.

        After an error, the caller removes the VM if it still has the lock ``create``.
        """
        await asyncio.to_thread(self._scratch.mkdir, 0o700, True, True)
        async with self._served(archive):
            mirrored = [archived for archived in disks if _can_be_mirrored(self._config, archived.key)]
            for archived in disks:
                if archived not in mirrored:
                    await room.guard(self._copy(archived))
            guest = await self._start(mirrored)
            for archived in mirrored:
                disk = self._config.disks[archived.key]
                await room.guard(
                    mirror_to(self._manager.starter, guest, archived.key, disk, self._log, rate_kib_s)
                )
            await run_to_completion(self._complete(guest, mirrored, who))
        await hooks.run_or_warn(self._storages, self._config, Phase.POST_START, self._log.line)

    @contextlib.asynccontextmanager
    async def _served(self, archive: Archive) -> AsyncIterator[None]:
        """Serve the archive's disks at a socket that only the VM's QEMU and root can use."""
        files, resources = self._manager.starter.files, self._manager.starter.resources
        files.prepare()
        self._socket.unlink(missing_ok=True)
        try:
            async with client.served(Serve(archive=archive, socket=str(self._socket))):
                await asyncio.to_thread(resources.chown_to_guest, self._config.vmid, self._socket)
                yield
        finally:
            self._socket.unlink(missing_ok=True)

    async def _copy(self, archived: ArchiveDisk) -> None:
        """Restore a disk completely before the VM starts. This is for disks that QEMU can't mirror.

        QEMU can't mirror read-only disks, or the small disks with the EFI variables and the TPM's state.
        """
        volume = self._config.disks[archived.key].volume
        assert volume is not None
        with tempfile.NamedTemporaryFile(dir=self._scratch) as file:
            await asyncio.to_thread(_download, self._socket, archived, Path(file.name))
            async with self._storages.volumes.writing(volume, "a restore") as target:
                await convert(Path(file.name), "raw", target.as_target(is_zero=True))

    async def _start(self, disks: Sequence[ArchiveDisk]) -> RunningGuest:
        registry, log_line = self._manager.registry, self._log.line
        config = await next_start.applied(registry, self._storages, self._config, log_line)
        await hooks.run(self._storages, config, Phase.PRE_START, log_line)
        self._config = config = await next_start.with_cloudinit(registry, self._storages, config, log_line)
        # The overlays' files are deleted once QEMU has opened them, so their space is freed when QEMU closes
        # them.
        with tempfile.TemporaryDirectory(dir=self._scratch) as folder:
            overlays = {}
            for archived in disks:
                path = Path(folder, f"{archived.key}.qcow2")
                url = f"nbd+unix:///{quote(archived.device)}?socket={quote(str(self._socket))}"
                await operations.overlay(path, url, "raw")
                # The VM's writes need not be durable yet, because the VM is removed after a power failure.
                options = {**config.disks[archived.key].options, "format": "qcow2", "cache": "unsafe"}
                overlays[archived.key] = str(Disk(str(path), options))
            guest = await self._manager.starter.start(config.edit(overlays))
        guest.config = config
        self._manager.adopt(guest)
        # If the VM shuts itself down, its QEMU must keep running until the disks are restored.
        await guest.monitor.execute("set-action", {"shutdown": "pause"})
        await guest.resume()
        if warning := self._manager.starter.emulation_warning(guest):
            log_line(warning)
        log_line(f"VM {guest.vmid} started from the backup; its disks are restored while it runs")
        return guest

    async def _complete(self, guest: RunningGuest, disks: Sequence[ArchiveDisk], who: str) -> None:
        """Remove the lock ``create`` from the configuration, and switch QEMU over to the new volumes."""
        unlocked = self._config.edit({}, frozenset({"lock"}))
        commit = partial(self._manager.registry.replace, self._config, unlocked, who=who)
        keys = [archived.key for archived in disks]
        await switch.commit_and_switch(self._manager.starter, guest, keys, unlocked, commit, self._log)
        self._config = unlocked
        await guest.monitor.execute("set-action", {"shutdown": "poweroff"})
        if await guest.refresh() == "shutdown":
            await self._manager.end(guest.vmid, "the guest has shut down")


def _can_be_mirrored(config: VmConfig, key: str) -> bool:
    return key in config.bus_disks and not config.disks[key].flag("ro")


def _download(socket: Path, archived: ArchiveDisk, target: Path) -> None:
    """Copy a disk from an NBD server into an empty file. This call blocks.

    An EFI disk is larger in the backup than in the VM if its old storage has rounded its size up.
    """
    with NbdClient(socket, archived.device) as source, target.open("r+b") as file:
        file.truncate(archived.size_bytes)
        for extent in source.extents(0, archived.size_bytes):
            end = extent.offset + extent.length
            for offset in range(extent.offset, end, _COPY_BYTES) if extent.data else ():
                file.seek(offset)
                file.write(source.read(offset, min(_COPY_BYTES, end - offset)))
