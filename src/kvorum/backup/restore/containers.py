"""Reads a container's backup that is on another node, or that restic or a backup server keeps as blocks.

The node mounts such blocks. Only pvedaemon writes to their storages, and it gives a container's name and
``pct.conf`` to nothing but a container's volumes. A file, which a user may have uploaded, is never mounted.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from kvorum.backup.errors import BackupError
from kvorum.backup.restore.plan import CONFIG
from kvorum.backup.restore.remote import RemoteArchive, RemoteArchives
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Archive, Serve
from kvorum.container import inside
from kvorum.container.inside import backups
from kvorum.container.volumes.views import Export, Views
from kvorum.core.ids import VolumeId
from kvorum.guests.container_config import ROOT, ContainerConfig
from kvorum.interface import Context, TaskLog
from kvorum.operations.container.restore import Backup, BlockBackups, RemoteBackups
from kvorum.operations.restoring import RestoreOptions
from kvorum.storage import Storages
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.prune import is_of_container

CACHED_PIECES = 64
"""A file system is read in no order, so the worker keeps more pieces than for a VM."""


@dataclass(frozen=True, slots=True)
class _Blocks(Backup):
    saved: backups.Saved
    storage: BackupStorage[Archive]
    snapshot: Archive
    devices: Collection[str]
    views: Views

    async def unpack(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        await self.storage.run_with_watchdog(self._copy(tree, log, selection))

    async def _copy(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        config = ContainerConfig.parse(0, self.saved.config, backups.CONFIG)
        keys = [key for key in config.mounts if f"drive-{key}" in self.devices]
        if ROOT not in keys:
            raise BackupError(f"'{self.snapshot}' has no root volume; use another backup")
        async with contextlib.AsyncExitStack() as stack:
            socket = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-restore-")), "nbd")
            job = Serve(archive=self.snapshot, socket=str(socket), cached_pieces=CACHED_PIECES)
            await stack.enter_async_context(client.served(job))
            exports = {key: Export(socket, f"drive-{key}") for key in keys}
            view = await stack.enter_async_context(self.views.mounted(config, exports))
            await inside.copy_selected(view.tree, tree, log, selection, view.used_bytes)


class StoredBlocks(BlockBackups):
    """Opens containers' backups on the storages that have no files."""

    def __init__(self, storages: Storages, views: Views) -> None:
        self._storages = storages
        self._views = views

    async def open(self, volume: VolumeId) -> Backup:
        refusal = BackupError(f"'{volume}' is not the backup of a container; use 'qmrestore' for a VM")
        if not is_of_container(str(volume)):
            raise refusal
        storage = self._storages.of(volume)
        assert isinstance(storage, BackupStorage)
        snapshot = await storage.snapshot_of(volume)
        content = await client.inspect_backup(snapshot)
        if backups.CONFIG not in content.configs or CONFIG in content.configs:
            raise refusal
        return _Blocks(backups.Saved.of(content.configs), storage, snapshot, content.devices, self._views)


@dataclass(frozen=True, slots=True)
class _RemoteTar(Backup):
    saved: backups.Saved
    archive: RemoteArchive

    async def unpack(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        async with self.archive.served() as file:
            await inside.unpack(
                tree, inside.Stream(str(self.archive), file.size_bytes, file.open), log,
                ignore_errors=selection.ignore_errors, without=selection.without, pace=selection.pace,
                only=selection.only,
            )  # fmt: skip


class RemoteTars(RemoteBackups):
    """Opens containers' tar archives on other nodes."""

    def __init__(self, archives: RemoteArchives) -> None:
        self._archives = archives

    async def open(self, ctx: Context, options: RestoreOptions) -> tuple[Backup, str] | None:
        if (archive := await self._archives.find(ctx, options)) is None:
            return None
        configs = archive.examined.content.configs
        if not backups.is_tar(options.archive) or backups.CONFIG not in configs:
            raise BackupError(
                f"'{options.archive}' is not the backup of a container; use 'qmrestore' for a VM"
            )
        return _RemoteTar(backups.Saved.of(configs), archive), archive.examined.identity
