"""Restores a VM while it runs. The VM starts at once, and reads from the backup until its disks are restored.

1. A worker process serves the backup's disks over NBD.
2. QEMU starts with an empty overlay on top of each served disk. The VM's writes go to the overlays,
   which are durable files.
3. QEMU mirrors each disk to its new volume.
4. When all mirrors are in sync, the VM is paused, and the new volumes are flushed.
5. The configuration is unlocked, QEMU switches to the new volumes, and the VM is resumed.

Until the last step, the configuration has the lock ``create``. If the restore stops earlier, the VM is
switched off (``Unfinished``). A VM that has never started is removed. Any other one stays, because the backup
and the overlays together are its disks, and ``resuming`` repeats the steps. The backup is never modified.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from urllib.parse import quote

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.backup.restore.plan import ArchiveDisk
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Archive, Serve
from kvorum.core import durable
from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_errors import GuestError
from kvorum.core.intents import Intent
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle import hooks, next_start
from kvorum.guests.lifecycle.hooks import Phase
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.disk_move import switch
from kvorum.guests.operations.disk_move.move import mirror_to
from kvorum.guests.operations.volumes.settling import run_to_completion
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.storage import Storages
from kvorum.storage.blocks.nbd import NbdClient
from kvorum.storage.images import operations
from kvorum.storage.images.operations import convert
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import Room, reserve_bytes

_COPY_BYTES = 4 << 20
_WATCH_S = 0.5


class Overlay(msgspec.Struct, frozen=True, kw_only=True):
    """The file with the VM's writes to one disk."""

    key: str
    device: str
    """The disk's name in the backup."""
    size_bytes: int
    path: str


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a live restore on its node. **A stored format.** It has no passwords."""

    vmid: int
    volume: str
    """The backup's volume id, or "" for a file that the user has named by its path."""
    path: str
    """The backup's file, or "" if it is in a repository or on a backup server."""
    overlays: tuple[Overlay, ...]
    who: str
    pool: str = ""
    rate_kib_s: int = 0
    has_run: bool = False
    """Whether the VM may have written to the overlays."""
    is_copied: bool = False
    """Whether the volumes were complete and durable. If the VM has no lock too, the restore is done."""
    skips_damage: bool = False
    """Whether the user has accepted zeros for the backup's damaged pieces."""


class LiveRestore:
    """Starts one VM from a backup, and restores its disks. ``intent`` has the ``Record``.

    The caller has exclusive access to the VM (``GuestManager.exclusive``), and has allocated its volumes.
    """

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        config: VmConfig,
        intent: Intent[Record],
        scratch: Path,
        log: TaskLog,
    ) -> None:
        assert intent.record is not None
        self._intent = intent
        self._record = intent.record
        self._manager = manager
        self._storages = storages
        self._config = config
        """The VM's configuration. It already contains the new volumes and the lock ``create``."""
        self._scratch = scratch
        self._log = log
        self._socket = manager.starter.files.path(config.vmid, "archive")
        self._has_paused = False

    async def run(
        self, archive: Archive, copied: Sequence[ArchiveDisk], room: Room, operation: VolumeOperation
    ) -> None:
        """Start the VM, and return when it no longer needs the archive. Raises ``KvorumError``.

        ``copied`` are the disks to restore before the start. After an error, the clean-up of ``operation``
        switches the VM off if it still has the lock ``create``.
        """
        await asyncio.to_thread(self._scratch.mkdir, 0o700, True, True)
        await self._storages.volumes.backup_readers.keep_for(self._record.vmid, self._record.volume)
        async with self._served(archive):
            for archived in copied:
                await room.guard(self._copy(archived))
            guest = await self._start(operation)
            keys, rate = [each.key for each in self._record.overlays], self._record.rate_kib_s
            async with cancelled_on_exit(asyncio.create_task(self._pause_if_full(guest))):
                for key in keys:
                    disk = self._config.disks[key]
                    await room.guard(mirror_to(self._manager.starter, guest, key, disk, self._log, rate))
            status = await guest.refresh()
            if status == "io-error" or (self._has_paused and status == "paused"):
                # The overlays may have no room. The switch resumes the VM, and its failed writes are retried.
                paused = msgspec.structs.replace(guest.record, paused_for_move=True)
                self._manager.starter.update_record(guest, paused)
            await run_to_completion(self._complete(guest, keys))
        await hooks.run_or_warn(self._storages, self._config, Phase.POST_START, self._log.line)

    async def _pause_if_full(self, guest: RunningGuest) -> None:
        """Keep the overlays from filling the system's disk. The mirrors go on, and their end frees it."""
        folder = self._intent.path.parent

        async def must_pause() -> bool:
            status = await asyncio.to_thread(StorageStatus.of, folder)
            return status.avail < reserve_bytes(status) and await guest.refresh() == "running"

        if any(Path(each.path).parent == folder for each in self._record.overlays):
            await until(must_pause, every_s=_WATCH_S)
            self._has_paused = True
            await guest.pause()
            self._log.warn(
                f"VM {guest.vmid} is paused until it is restored, because '{folder}' is nearly full"
            )

    @contextlib.asynccontextmanager
    async def _served(self, archive: Archive) -> AsyncIterator[None]:
        """Serve the archive's disks at a socket that only the VM's QEMU and root can use."""
        files, resources = self._manager.starter.files, self._manager.starter.resources
        files.prepare()
        self._socket.unlink(missing_ok=True)
        job = Serve(archive=archive, socket=str(self._socket), skips_damage=self._record.skips_damage)
        try:
            async with client.served(job) as failures:
                await asyncio.to_thread(resources.chown_to_guest, self._config.vmid, self._socket)
                yield
            for failure in failures if job.skips_damage else ():
                self._log.warn(f"a disk has zeros instead of a damaged piece; check it: {failure.text}")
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

    async def _start(self, operation: VolumeOperation) -> RunningGuest:
        registry, log_line = self._manager.registry, self._log.line
        config = await next_start.applied(registry, self._storages, self._config, log_line)
        await hooks.run(self._storages, config, Phase.PRE_START, log_line)
        self._config = config = await next_start.with_cloudinit(registry, self._storages, config, log_line)
        overlays = {}
        for each in self._record.overlays:
            if not self._record.has_run:
                await self._create(each)
            overlays[each.key] = str(Disk(each.path, {**config.disks[each.key].options, "format": "qcow2"}))
        await durable.in_thread(
            operation.write, msgspec.structs.replace(operation.note, runs_from_backup=True)
        )
        guest = await self._manager.starter.start(config.edit(overlays))
        guest.config = config
        self._manager.adopt(guest)
        # If the VM shuts itself down, its QEMU must keep running until the disks are restored.
        await guest.monitor.execute("set-action", {"shutdown": "pause"})
        # From here on, an interruption must not remove the VM. This first record decides that alone.
        await durable.in_thread(operation.write, msgspec.structs.replace(operation.note, creates_guest=False))
        await self._note(has_run=True)
        await guest.resume()
        if warning := self._manager.starter.emulation_warning(guest):
            log_line(warning)
        log_line(f"VM {guest.vmid} started from the backup; its disks are restored while it runs")
        return guest

    async def _create(self, overlay: Overlay) -> None:
        path = Path(overlay.path)
        url = f"nbd+unix:///{quote(overlay.device)}?socket={quote(str(self._socket))}"
        await operations.overlay(path, url, "raw")
        await asyncio.to_thread(path.chmod, 0o600)
        await asyncio.to_thread(operations.make_durable, path)

    async def _note(self, **changes: bool) -> None:
        self._record = msgspec.structs.replace(self._record, **changes)
        await save(self._intent, self._record)

    async def _complete(self, guest: RunningGuest, keys: Sequence[str]) -> None:
        """Remove the lock ``create`` from the configuration, and switch QEMU over to the new volumes."""
        unlocked = self._config.edit({}, frozenset({"lock"}))

        async def commit() -> None:
            await self._note(is_copied=True)
            await self._manager.registry.replace(self._config, unlocked, who=self._record.who)

        await switch.commit_and_switch(self._manager.starter, guest, keys, unlocked, commit, self._log)
        self._config = unlocked
        await guest.monitor.execute("set-action", {"shutdown": "poweroff"})
        if await guest.refresh() == "shutdown":
            await self._manager.end(guest.vmid, "the guest has shut down")


async def save(intent: Intent[Record], record: Record) -> None:
    """Write a record durably. Raises ``GuestError``."""
    try:
        await durable.in_thread(intent.write, record)
    except OSError as error:
        raise GuestError(f"VM {record.vmid}: can't write '{intent.path}': {error.strerror}") from error


def can_be_mirrored(config: VmConfig, key: str) -> bool:
    """Returns whether a disk is restored while the VM runs."""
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
