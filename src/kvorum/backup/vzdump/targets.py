"""Defines the two kinds of destination for a backup: a file and a restic repository."""

from __future__ import annotations

import asyncio
import contextlib
import time
from abc import ABC, abstractmethod
from collections import deque
from dataclasses import dataclass
from pathlib import Path

from kvorum.backup.errors import BackupError
from kvorum.backup.vzdump.options import BackupOptions
from kvorum.backup.worker.jobs import Disk, Pack, Packed, Save
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.features import EXACT_VMA_HEADER, NodeVersions
from kvorum.core.ids import VolumeId
from kvorum.interface import TaskLog
from kvorum.storage import StorageError, StorageKind, Storages
from kvorum.storage.host import programs
from kvorum.storage.kinds.directory.attributes import identity_path
from kvorum.storage.kinds.restic.catalog import Record, data_tags
from kvorum.storage.kinds.restic.storage import FORMAT, ResticStorage

IDENTITY_DEADLINE_S = 60.0

_recent = deque[str](maxlen=100)
"""The latest backups' names, without their endings. A name tells only the second."""


@dataclass(frozen=True, kw_only=True)
class Target(ABC):
    """The destination of one backup."""

    options: BackupOptions
    name: str
    """The backup's path, or its volume id if the backup is not a file."""
    log: Path
    """The backup's log file. The task log's lines about this guest are copied into it."""
    unfinished: str = ""
    """The file to remove after an interruption."""
    tracker: str = ""
    """The name prefix of the dirty bitmaps for incremental backups.

    Empty if the target takes full backups.
    """
    base: str = ""
    """The id of the ``PointInTime`` from which the guest's previous backup was made.

    Only incremental backups use this id.
    """

    @abstractmethod
    def job(self, point: str, configs: dict[str, str], disks: list[Disk]) -> Pack | Save:
        """Returns the worker job that writes the given configuration files and disks to this target.

        ``point`` is the id of the ``PointInTime``, the point-in-time copy of the disks that is backed up.
        """

    @abstractmethod
    async def complete(self, point: str, packed: Packed, notes: str, identity: str) -> None:
        """Finish a backup after its data is written, and set its notes, its protection and its VM's identity.

        ``point`` is the id of the ``PointInTime`` that was backed up. ``packed`` is the result of the job
        that wrote the data (see ``job``). Raises ``KvorumError``.
        """

    async def failed(self, error: KvorumError, log: TaskLog) -> None:  # noqa: B027  # optional to override
        """Clean up after the worker has failed."""


@dataclass(frozen=True, kw_only=True)
class _File(Target):
    stored: tuple[StorageKind, VolumeId] | None
    """The backup's storage and volume, or ``None`` if the directory belongs to no storage."""
    padded_blobs: bool

    def job(self, point: str, configs: dict[str, str], disks: list[Disk]) -> Pack:
        options = self.options
        return Pack(
            archive=self.name, configs=configs, disks=disks, compress=options.compress,
            threads=options.threads, rate_bytes_s=options.rate_kib_s * 1024, ionice=options.ionice,
            padded_blobs=self.padded_blobs,
        )  # fmt: skip

    async def complete(self, point: str, packed: Packed, notes: str, identity: str) -> None:
        # A separate process can be killed if the storage no longer answers.
        command = ("tee", "--", str(identity_path(Path(self.name))))
        await asyncio.to_thread(programs.run, command, IDENTITY_DEADLINE_S, f"{identity}\n")
        if self.stored is not None and (notes or self.options.protected):
            kind, volume = self.stored
            await kind.annotate(volume, notes or None, self.options.protected or None)


@dataclass(frozen=True, kw_only=True)
class _Repository(Target):
    kind: ResticStorage
    volume: VolumeId
    base_snapshot: str

    def job(self, point: str, configs: dict[str, str], disks: list[Disk]) -> Save:
        options = self.options
        return Save(
            repository=self.kind.repository, volume=self.name, tags=data_tags(point, self.volume.name),
            base=self.base_snapshot, configs=configs, disks=disks,
            threads=options.threads, rate_bytes_s=options.rate_kib_s * 1024, ionice=options.ionice,
        )  # fmt: skip

    async def complete(self, point: str, packed: Packed, notes: str, identity: str) -> None:
        record = Record(
            key=point, size=packed.total, added=packed.file_bytes, identity=identity or None,
            notes=notes or None, protected=self.options.protected or None,
        )  # fmt: skip
        await self.kind.complete(self.volume, record)

    async def failed(self, error: KvorumError, log: TaskLog) -> None:
        """Reclaim space if the backup failed because the repository is full.

        After any other error, the uploaded data is kept, so that the next backup need not send it again.
        """
        if "no space left" in str(error):
            with contextlib.suppress(KvorumError):
                await self.kind.reclaim(log.line, storage_is_full=True)


async def target_of(storages: Storages, vmid: int, options: BackupOptions, versions: NodeVersions) -> Target:
    """Returns the destination of a backup that starts now. Raises ``BackupError`` and ``StorageError``.

    The backup gets a format that all nodes in ``versions`` can restore.
    """
    while True:
        now = time.time()  # the clock of strftime lags behind this one
        stem = f"vzdump-qemu-{vmid}-{time.strftime('%Y_%m_%d-%H_%M_%S', time.localtime(now))}"
        target = await _named(stem, storages, vmid, options, versions)
        if (place := target.name.rpartition(stem)[0] + stem) not in _recent:
            _recent.append(place)
            return target
        await asyncio.sleep(1 - now % 1)  # or this backup would replace the previous one


async def _named(
    stem: str, storages: Storages, vmid: int, options: BackupOptions, versions: NodeVersions
) -> Target:
    name = f"{stem}.vma.{options.compress}" if options.compress else f"{stem}.vma"
    if not options.storage:
        path, stored = Path(options.dumpdir, name), None
        if not await asyncio.to_thread(path.parent.is_dir):
            raise BackupError(f"dumpdir: the directory '{path.parent}' does not exist")
    elif isinstance(kind := backup_storage(storages, options.storage), ResticStorage):
        return await _in_repository(kind, vmid, VolumeId(kind.id, f"backup/{stem}.{FORMAT}"), options)
    else:
        await kind.activate()
        volume = VolumeId(kind.id, f"backup/{name}")
        path, stored = kind.file(volume), (kind, volume)
    log = path.with_name(f"{stem}.log")
    return _File(
        options=options, name=str(path), log=log, unfinished=f"{path}.part", stored=stored,
        padded_blobs=not versions.all_have(EXACT_VMA_HEADER),
    )  # fmt: skip


def directory_of(storages: Storages, options: BackupOptions) -> str:
    """Returns the directory that a job writes to; empty for a restic storage. Raises ``StorageError``."""
    if not options.storage:
        return options.dumpdir
    kind = backup_storage(storages, options.storage)
    return "" if isinstance(kind, ResticStorage) else str(kind.file(VolumeId(kind.id, "backup/any")).parent)


def backup_storage(storages: Storages, name: str) -> StorageKind:
    """Returns the storage ``name``. Raises ``StorageError`` if it is unusable or does not allow backups."""
    kind = storages.get(name)
    if "backup" not in kind.entry.content:
        raise StorageError(
            f"storage '{kind.id}' does not allow backups; to allow them, run: pvesm set {kind.id} "
            f"--content {','.join((*kind.entry.content, 'backup'))}"
        ).because(ErrorCode.CONTENT_NOT_ALLOWED, storage=kind.id, content="backup")
    return kind


async def _in_repository(kind: ResticStorage, vmid: int, volume: VolumeId, options: BackupOptions) -> Target:
    previous = (await kind.catalog(create=True)).newest(vmid)
    return _Repository(
        options=options,
        name=str(volume),
        log=Path(kind.repository.folder, f"qemu-{vmid}.log"),
        # A dirty bitmap is named TRACKER.POINT, so the tracker must not contain a dot.
        tracker=f"backup-{kind.id.replace('.', '+')}",
        base=previous.state.key if previous is not None else "",
        base_snapshot=previous.snapshot.id if previous is not None else "",
        kind=kind,
        volume=volume,
    )
