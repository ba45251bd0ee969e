"""Reads a container's backup that is on another node, or that restic or a backup server keeps as blocks.

The node mounts such blocks. Only pvedaemon writes to their storages, and it gives a container's name and
``pct.conf`` to nothing but a container's volumes. A file, which a user may have uploaded, is never mounted.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.api.declaration import Context, TaskLog
from kvorum.backup.damage import note_damage, noting_damage
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.restore.plan import CONFIG
from kvorum.backup.restore.remote import CACHED_PIECES, RemoteArchive, RemoteArchives
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Archive, Exported, Serve
from kvorum.core.ids import VolumeId
from kvorum.guests.container import inside
from kvorum.guests.container.inside import backups
from kvorum.guests.container.volumes.views import Export, View, Views
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.operations.container.restore import Backup, BlockBackups, RemoteBackups
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.storage import Storages
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.kinds.restic.repository import Snapshot
from kvorum.storage.prune import is_of_container


@dataclass(frozen=True, slots=True)
class _Blocks(Backup):
    saved: backups.Saved
    storages: Storages
    volume: VolumeId
    snapshot: Archive
    devices: Mapping[str, int]
    views: Views

    async def unpack(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        async with noting_damage(self.storages, self.volume):
            await self.storages.of(self.volume).run_with_watchdog(self._copy(tree, log, selection))

    async def _copy(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        with tempfile.TemporaryDirectory(prefix="kvorum-restore-") as folder:
            exported = Exported(name=str(self.snapshot), socket=f"{folder}/nbd", devices=dict(self.devices))
            job = Serve(
                archive=self.snapshot, socket=exported.socket, cached_pieces=CACHED_PIECES,
                skips_damage=selection.ignore_errors,
            )  # fmt: skip
            async with client.served(job) as failures, _mounted(self.views, self.saved, exported) as view:
                await inside.copy_selected(view.tree, tree, log, selection, view.used_bytes)
        for failure in failures:
            log.warn(f"some files have zeros instead of a damaged piece: {failure.text}")
        if failures and isinstance(damage := client.error_of(failures[0]), DamagedSource):
            await note_damage(self.storages, self.volume, damage)


def _mounted(
    views: Views, saved: backups.Saved, backup: Exported
) -> contextlib.AbstractAsyncContextManager[View]:
    config = ContainerConfig.parse(0, saved.config, backups.CONFIG)
    keys = [key for key in config.mounts if f"drive-{key}" in backup.devices]
    if ROOT not in keys:
        raise BackupError(f"'{backup}' has no root volume; use another backup")
    return views.mounted(config, {key: Export(Path(backup.socket), f"drive-{key}") for key in keys})


class StoredBlocks(BlockBackups):
    """Opens containers' backups on the storages that have no files."""

    def __init__(self, storages: Storages, views: Views) -> None:
        self._storages = storages
        self._views = views

    async def open(self, volume: VolumeId, *, is_test: bool) -> Backup:
        refusal = BackupError(f"'{volume}' is not the backup of a container; use 'qmrestore' for a VM")
        if not is_of_container(str(volume)):
            raise refusal
        storage = self._storages.of(volume)
        assert isinstance(storage, BackupStorage)
        snapshot = await storage.snapshot_of(volume)
        if is_test and isinstance(snapshot, Snapshot):
            snapshot = snapshot.for_check()
        content = await client.inspect_backup(snapshot)
        if backups.CONFIG not in content.configs or CONFIG in content.configs:
            raise refusal
        saved = backups.Saved.of(content.configs)
        return _Blocks(saved, self._storages, volume, snapshot, content.devices, self._views)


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


@dataclass(frozen=True, slots=True)
class _RemoteBlocks(Backup):
    saved: backups.Saved
    archive: RemoteArchive
    views: Views

    async def unpack(self, tree: inside.Tree, log: TaskLog, selection: inside.Selection) -> None:
        async with (
            self.archive.served_disks() as exported,
            _mounted(self.views, self.saved, exported) as view,
        ):
            await inside.copy_selected(view.tree, tree, log, selection, view.used_bytes)


class RemoteContainers(RemoteBackups):
    """Opens containers' backups on other nodes."""

    def __init__(self, archives: RemoteArchives, views: Views) -> None:
        self._archives, self._views = archives, views

    async def open(self, ctx: Context, options: RestoreOptions) -> tuple[Backup, str] | None:
        if (archive := await self._archives.find(ctx, options)) is None:
            return None
        configs = archive.examined.content.configs
        has_blocks = (
            archive.examined.has_pieces and is_of_container(options.archive) and CONFIG not in configs
        )
        if not (has_blocks or backups.is_tar(options.archive)) or backups.CONFIG not in configs:
            raise BackupError(
                f"'{options.archive}' is not the backup of a container; use 'qmrestore' for a VM"
            )
        saved = backups.Saved.of(configs)
        backup = _RemoteBlocks(saved, archive, self._views) if has_blocks else _RemoteTar(saved, archive)
        return backup, archive.examined.identity
