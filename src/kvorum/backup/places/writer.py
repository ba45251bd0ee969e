"""Writes a backup's second copy to a storage of this node. It never replaces a backup.

A file is copied byte for byte. From or to any other storage, the first backup is served as disks, and these
are backed up like a guest's. Between repositories, only the pieces with other checksums are read.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import tempfile
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from kvorum.api.declaration import TaskLog
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.options import BackupOptions
from kvorum.backup.places.choice import against_containers
from kvorum.backup.pruning import origins
from kvorum.backup.restore.remote import CACHED_PIECES
from kvorum.backup.vzdump import room
from kvorum.backup.vzdump.guest import lower_priority, tar_job
from kvorum.backup.vzdump.hold import remove_partial
from kvorum.backup.vzdump.targets import File, Target, backup_storage, target_of_copy
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import (
    SUMS_EXPORT,
    Archive,
    Content,
    CopyFile,
    Copying,
    Disk,
    Extract,
    Notice,
    Pack,
    Packed,
    Progress,
    Save,
    Serve,
    Writing,
)
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.intents import IntentLog
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.recovery import Pending
from kvorum.guests.container.inside import backups
from kvorum.guests.container.volumes.views import Export, Views
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.qemu.transport.file import EXPORT, ServedFile
from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.guests.qemu.transport.serving import Endpoint
from kvorum.storage import StorageKind, Volume, backup_news, prune
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.kinds.directory import attributes
from kvorum.storage.kinds.pbs.storage import PbsStorage
from kvorum.storage.kinds.restic.repository import Snapshot
from kvorum.storage.kinds.restic.storage import ResticStorage
from kvorum.storage.roles.backups import Backups
from kvorum.storage.space import Need

PART_BYTES = 1 << 30
"""A copy into a repository can resume after at least this much new data."""


class Impossible(BackupError):
    """A backup can't be copied to this place, and another attempt would not help."""


class BadCopy(BackupError):
    """A copy has failed its check."""

    def __init__(self, damage: DamagedSource) -> None:
        super().__init__(str(damage))
        self.damage = damage


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """Asks for one copy. Nodes exchange it, so fields may only be added."""

    original: Volume
    options: BackupOptions
    """Their ``storage`` gets the copy."""
    endpoint: Endpoint | None = None
    """The export of the original's file, if that is on another node."""
    content: Content | None = None
    """Set if the export has the disks of a backup in a repository instead."""

    @property
    def volume(self) -> VolumeId:
        """The original's id."""
        return VolumeId.parse(self.original.volid)

    @property
    def subject(self) -> tuple[GuestType, int, int]:
        """The guest's type and id, and the backup's time in Unix seconds."""
        if (parsed := prune.parse_backup_name(self.original.volid)) is None:
            raise Impossible(f"'{self.original.volid}' is not the name of a backup")
        type = GuestType.VM if parsed[0] == GuestType.VM.api else GuestType.CONTAINER
        return type, parsed[1], int(parsed[2].timestamp())


class _Disks(NamedTuple):
    """The disks of an original, as the exports of an NBD socket."""

    socket: Path
    content: Content
    has_sums: bool


class Partial(msgspec.Struct, frozen=True, kw_only=True):
    """A file that is being written."""

    storage: str
    file: str


class Writer:
    """Writes the copies on this node's storages."""

    def __init__(self, manager: GuestManager, views: Views, records: Path, sockets: Path) -> None:
        self._manager, self._storages, self._views, self._sockets = manager, manager.storages, views, sockets
        self._locks = KeyedLocks[int]()
        self._intents = IntentLog(records, Partial)
        self.finisher = self._intents.finisher(
            "arriving backups", self._remove, lambda each: Pending(f"'{each.file}' is an incomplete backup")
        )

    async def write(self, order: Order, log: TaskLog) -> Packed | None:
        """Make a copy and check it, unless an earlier attempt has completed it.

        Raises ``DamagedSource``, ``Impossible``, and any other ``KvorumError``.
        """
        kind, (type, vmid, at) = backup_storage(self._storages, order.options.storage), order.subject
        async with self._locks[vmid]:  # the attempt of a node that has lost its power may still run
            if not await self._is_missing(kind, order):
                return None
            await self._intents.finish(self._remove)
            target = await target_of_copy(self._storages, type, vmid, at, order.options, order.original.made)
            point = origins.mark(order.volume.storage) + secrets.token_hex(4)
            with self._intents.operation() as intent:
                record = Partial(storage=kind.id, file=target.unfinished)
                await durable.in_thread(intent.write, record)
                try:
                    await target.begin(point)
                    packed = await self._fill(order, target, point, log)
                except KvorumError as error:
                    if not isinstance(error, DamagedSource):  # that is about the original
                        await target.failed(point, error.damage if isinstance(error, BadCopy) else error, log)
                    raise
                finally:
                    await asyncio.shield(self._intents.finish_one(intent, record, self._remove))
            await target.complete(
                point, packed, order.original.notes or "", order.original.identity or "", log
            )
            if (found := order.original.verification) is not None:
                await Backups.of(kind).save_verification(
                    VolumeId.parse(target.volid), backup_news.taken_over(found)
                )
        self._storages.volumes.note_changed_backups(kind.id)
        return packed

    async def _remove(self, record: Partial) -> None:
        await remove_partial(self._storages, record.storage, record.file)

    async def _is_missing(self, kind: StorageKind, order: Order) -> bool:
        (type, vmid, at), first = order.subject, order.volume.storage
        if type is GuestType.CONTAINER and (
            reason := against_containers(self._storages.config().get(first), kind.entry)
        ):
            raise Impossible(reason)
        await (kind.catalog(create=True) if isinstance(kind, ResticStorage) else kind.activate())
        volumes = await self._storages.content(kind.id, vmid, ("backup",))
        moment = prune.parse_backup_name(order.original.volid)
        if same := [each for each in volumes if prune.parse_backup_name(each.volid) == moment]:
            if await origins.copies_from(first, kind, same):
                return False
            raise Impossible(f"'{same[0].volid}' exists there already; choose a place with other files")
        if isinstance(kind, PbsStorage) and any(
            name.time > at for name in await kind.rows(vmid, type.prefix)
        ):
            raise Impossible(f"storage '{kind.id}' has a newer backup of the guest, and takes no older one")
        return True

    async def _fill(self, order: Order, target: Target, point: str, log: TaskLog) -> Packed:
        if order.endpoint is not None:
            exports = [*order.content.devices, SUMS_EXPORT] if order.content else [EXPORT]
            async with connect_nbd(order.endpoint, self._sockets, point[4:], exports, read_only=True) as at:
                if order.content is not None:
                    return await self._back_up(_Disks(at, order.content, True), order, target, point, log)
                served = ServedFile(socket=str(at), size_bytes=order.original.size)
                return await self._run(_copy_job(order, target, order.original.volid, served), order, log)
        source = self._storages.of(order.volume)
        if isinstance(source, BackupStorage):
            work = self._convert(await source.snapshot_of(order.volume), order, target, point, log)
        elif isinstance(target, File):
            work = self._run(_copy_job(order, target, str(source.file(order.volume)), None), order, log)
        else:
            work = self._convert(str(source.file(order.volume)), order, target, point, log)
        return await source.run_with_watchdog(work)

    async def _convert(
        self, archive: Archive, order: Order, target: Target, point: str, log: TaskLog
    ) -> Packed:
        if isinstance(archive, str):  # a served disk would not tell damage from other errors
            checked = await client.extract(Extract(archive=archive, disks=[]), _shown(log))
            if checked.missing:
                raise DamagedSource(f"'{archive}' is incomplete: its end is missing")
        content = await client.inspect_backup(archive)
        is_tar = order.subject[0] is GuestType.CONTAINER and isinstance(target, File)
        with tempfile.TemporaryDirectory(prefix="kvorum-copy-") as folder:
            disks = _Disks(Path(folder, "nbd"), content, not isinstance(archive, str))
            job = Serve(
                archive=archive, socket=str(disks.socket), cached_pieces=CACHED_PIECES if is_tar else 0
            )
            try:
                async with client.served(job):
                    return await self._back_up(disks, order, target, point, log)
            except DamagedSource as error:
                if isinstance(archive, Snapshot):
                    raise
                raise BackupError(str(error)) from None  # a backup server that fails looks like damage

    async def _back_up(
        self, source: _Disks, order: Order, target: Target, point: str, log: TaskLog
    ) -> Packed:
        """Back the disks of the original up like a guest's."""
        (type, vmid, _), identity = order.subject, order.original.identity or ""
        socket, content = source.socket, source.content
        disks = [Disk(device=name, socket=str(socket), export=name) for name in content.devices]
        job = target.job(point, identity, content.configs, disks)
        if isinstance(job, Save):
            origin = origins.mark(order.volume.storage)
            sums = Disk(device="", socket=str(socket), export=SUMS_EXPORT) if source.has_sums else None
            copying = Copying(
                origin=origin, sums=sums, part=target.last_part(origin), least_part_bytes=PART_BYTES
            )
            job = replace(job, copy=copying)
        async with contextlib.AsyncExitStack() as stack:
            if type is GuestType.CONTAINER and isinstance(target, File):
                config = ContainerConfig.parse(vmid, content.configs.get(backups.CONFIG, ""), backups.CONFIG)
                exports = {name.removeprefix("drive-"): Export(socket, name) for name in content.devices}
                view = await stack.enter_async_context(self._views.mounted(config, exports))
                job = await tar_job(target, view, config, identity, content.configs, log)
            try:
                return await self._run(job, order, log)
            except (
                DamagedSource
            ) as error:  # the copy has failed its check, which says nothing of the original
                raise BadCopy(error) from None

    async def _run(self, job: Writing, order: Order, log: TaskLog) -> Packed:
        if isinstance(job, Pack):
            mark = {str(attributes.origin_path(Path(job.archive))): origins.mark(order.volume.storage)}
            job = replace(job, sidecars=job.sidecars | mark)
        need = Need(order.options.storage, job.size_bytes if isinstance(job, CopyFile) else 0)
        return await room.guarded(
            self._storages, need,
            lambda: client.pack(job, _shown(log), lambda pid: lower_priority(self._manager, pid)),
        )  # fmt: skip


def _copy_job(order: Order, target: Target, original: str, source: ServedFile | None) -> CopyFile:
    if not isinstance(target, File):
        raise Impossible(f"only files go to another node, and storage '{order.options.storage}' has none")
    common = asdict(target.job("", order.original.identity or "", {}, []))
    return CopyFile(**common, original=original, source=source, size_bytes=order.original.size)


def _shown(log: TaskLog) -> client.OnReport:
    """Logs no line, because monitoring programs would take its figures for those of the backup."""

    def show(report: Progress | Notice) -> None:
        if isinstance(report, Progress):
            log.progress(report.done / (report.total or 1), "copying the backup")
        elif report.fraction is not None:
            log.progress(report.fraction, report.text)

    return show
