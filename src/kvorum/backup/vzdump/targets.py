"""Defines the destinations of a backup: a file, a restic repository and a Proxmox Backup Server."""

from __future__ import annotations

import asyncio
import contextlib
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from msgspec.structs import asdict
from msgspec.structs import replace as replace_fields

from kvorum.api.declaration import TaskLog
from kvorum.backup.damage import note_damage
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.options import BackupOptions
from kvorum.backup.worker.jobs import Disk, Pack, Packed, PackFiles, Save, Send, Writing
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.reconciler import until
from kvorum.storage import StorageError, StorageKind, Storages, Volume
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.errors import NoSpace
from kvorum.storage.kinds.directory.attributes import (
    identity_path,
    note_size,
    record_path,
    record_text,
    remove_failure_logs,
)
from kvorum.storage.kinds.pbs.catalog import Label, Name, Snapshot
from kvorum.storage.kinds.pbs.server import Locked
from kvorum.storage.kinds.pbs.storage import PbsStorage
from kvorum.storage.kinds.restic.catalog import Backup, Catalog, Record, data_tags
from kvorum.storage.kinds.restic.storage import FORMAT, ResticStorage
from kvorum.storage.model import Made, Verification
from kvorum.storage.roles.backups import Backups

MAX_CLOCK_WAIT_S = 5.0
"""How long a backup waits if its guest's previous backup on a server seems to be from the future."""
MAX_AHEAD_S = 86400
"""Nothing builds on a backup that is dated further ahead. It would stay the newest, and end all checks."""
MAX_ORDER = 1 << 40
"""No backup follows one with a higher order. Anybody who writes to a storage can make up an order."""
KEPT_FAILURE_LOGS = 10
"""How many logs of a guest's failed backups a storage keeps. Retention removes a log only with its backup."""
ANNOTATE_WAIT_S = 60.0
"""How long to wait for a server that locks a new backup in order to verify it."""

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
    made: Made | None = None
    """The backup's record. A copy has that of its original, which may have none."""

    @property
    def order(self) -> int:
        """The backup's order, or 0."""
        return self.made.order if self.made else 0

    @property
    def volid(self) -> str:
        """The backup's volume id. Empty in a directory that belongs to no storage."""
        return self.name

    async def begin(self, point: str) -> None:
        """Prepare for the job that writes the data. ``point`` is as for ``job``."""
        return

    @abstractmethod
    def job(self, point: str, identity: str, configs: dict[str, str], disks: list[Disk]) -> Writing:
        """Returns the worker job that writes the given configuration files and disks to this target.

        ``point`` is the id of the ``PointInTime``, the point-in-time copy of the disks that is backed up.
        ``identity`` is that of the VM.
        """

    @abstractmethod
    async def complete(self, point: str, packed: Packed, notes: str, identity: str, log: TaskLog) -> None:
        """Finish a backup after its data is written, and set its notes and its protection.

        ``point`` is the id of the ``PointInTime`` that was backed up. ``packed`` is the result of the job
        that wrote the data (see ``job``). Raises ``KvorumError``.
        """

    def last_part(self, origin: str) -> str:
        """Returns the snapshot at which an earlier attempt to copy this backup has stopped, or ""."""
        return ""

    async def failed(self, point: str, error: KvorumError, log: TaskLog) -> None:  # noqa: B027  # optional to override
        """Clean up after the worker has failed."""

    async def remove_old_logs(self, vmid: int) -> None:  # noqa: B027  # optional to override
        """Remove the old logs of a guest's failed backups. Raises ``KvorumError`` and ``OSError``."""


@dataclass(frozen=True, kw_only=True)
class File(Target):
    """A VM's VMA archive, or a container's tar archive."""

    type: GuestType
    stored: tuple[StorageKind, VolumeId] | None
    """The backup's storage and volume, or ``None`` if the directory belongs to no storage."""

    @property
    def volid(self) -> str:
        return str(self.stored[1]) if self.stored else ""

    def job(self, point: str, identity: str, configs: dict[str, str], disks: list[Disk]) -> Pack:
        options, path = self.options, Path(self.name)
        sidecars = {str(identity_path(path)): f"{identity}\n"}
        if self.made is not None and self.stored is not None:
            sidecars[str(record_path(path))] = record_text(self.made)
        return Pack(
            archive=self.name, configs=configs, disks=disks, compress=options.compress,
            sidecars=sidecars,
            threads=options.threads, rate_bytes_s=options.rate_kib_s * 1024, ionice=options.ionice,
        )  # fmt: skip

    def tar_job(self, identity: str, configs: dict[str, str], command: list[str], size: int) -> PackFiles:
        """Returns the job that archives the tar stream of ``command``, which has about ``size`` bytes."""
        return PackFiles(**asdict(self.job("", identity, configs, [])), command=command, expected_bytes=size)

    async def complete(self, point: str, packed: Packed, notes: str, identity: str, log: TaskLog) -> None:
        if self.stored is None:
            return
        kind, volume = self.stored
        await kind.access(note_size, Path(self.name))
        if notes or self.options.protected:
            await Backups.of(kind).annotate(volume, notes or None, self.options.protected or None)

    async def remove_old_logs(self, vmid: int) -> None:
        if self.stored is not None:
            prefix, failure = f"vzdump-{self.type.api}-{vmid}-", f" ERROR: Backup of VM {vmid} failed"
            await self.stored[0].access(
                remove_failure_logs, self.log.parent, prefix, failure, KEPT_FAILURE_LOGS
            )


@dataclass(frozen=True, kw_only=True)
class _Repository(Target):
    storages: Storages
    kind: ResticStorage
    volume: VolumeId
    vmid: int
    at: int
    catalog: Catalog
    present: Sequence[Backup]
    """All backups of the guest's id. ``catalog`` lacks those from the future."""

    async def begin(self, point: str) -> None:
        await self.kind.begin(self.vmid, point)

    def job(self, point: str, identity: str, configs: dict[str, str], disks: list[Disk]) -> Save:
        options, previous = self.options, self.catalog.newest(self.vmid)
        return Save(
            repository=self.kind.repository, volume=self.name, tags=data_tags(point, self.volume.name),
            base=previous.snapshot.id if previous else "", configs=configs, disks=disks,
            time=self.at, now=int(time.time()), damage=self.catalog.damage(self.vmid),
            threads=options.threads, rate_bytes_s=options.rate_kib_s * 1024, ionice=options.ionice,
        )  # fmt: skip

    def last_part(self, origin: str) -> str:
        return self.catalog.last_part(self.volume.name, origin)

    async def complete(self, point: str, packed: Packed, notes: str, identity: str, log: TaskLog) -> None:
        record = Record(
            key=point, size=packed.total, added=packed.file_bytes, identity=identity or None,
            notes=notes or None, protected=self.options.protected or None, made=self.made,
        )  # fmt: skip
        await self.kind.complete(self.volume, record)
        if warning := self.kind.take_warning():
            log.warn(warning)

    async def failed(self, point: str, error: KvorumError, log: TaskLog) -> None:
        """Reclaim space if the repository is full, and record any damage that the check has found.

        After any other error, the uploaded data is kept, so that the next backup need not send it again.
        """
        with contextlib.suppress(KvorumError):
            if isinstance(error, NoSpace) or "no space left" in str(error):
                await self.kind.reclaim(log.line, storage_is_full=True)
            elif isinstance(error, DamagedSource) and (previous := self.catalog.newest(self.vmid)):
                # Most pieces are those of the last backup too. The next one reads them all back.
                await note_damage(self.storages, VolumeId(self.kind.id, previous.name), error)


@dataclass(frozen=True, kw_only=True)
class _Server(Target):
    storages: Storages
    kind: PbsStorage
    snapshot: Snapshot
    number: int
    trusts_chunks: bool
    present: Sequence[Volume]

    def job(self, point: str, identity: str, configs: dict[str, str], disks: list[Disk]) -> Send:
        options, keyring = self.options, self.kind.keyring
        return Send(
            snapshot=self.snapshot, label=Label(self.number, point, identity), base=self.base,
            trusts_chunks=self.trusts_chunks, configs=configs, disks=disks, made=self.made,
            key=keyring.present.key if keyring.present else None, wrapped_key=keyring.wrapped,
            threads=options.threads, rate_bytes_s=options.rate_kib_s * 1024, ionice=options.ionice,
        )  # fmt: skip

    async def complete(self, point: str, packed: Packed, notes: str, identity: str, log: TaskLog) -> None:
        """The backup is complete and checked, so a failure here only causes a warning."""
        deadline = time.monotonic() + ANNOTATE_WAIT_S
        if self.options.protected and (error := await self._annotate(None, True, deadline)):
            log.warn(f"the backup is good, but not protected, so a retention may remove it: {error}")
        if notes and (error := await self._annotate(notes, None, deadline)):
            log.warn(f"the backup is good, but has no notes: {error}")

    async def _annotate(self, notes: str | None, protected: bool | None, deadline: float) -> str:
        """Returns the error, or ""."""
        while True:
            try:
                await self.kind.annotate(VolumeId.parse(self.name), notes, protected)
            except StorageError as error:
                if not isinstance(error, Locked) or time.monotonic() >= deadline:
                    return str(error)
            else:
                return ""

    async def failed(self, point: str, error: KvorumError, log: TaskLog) -> None:
        """Remove the snapshot, or else mark it. The server lists it before it can be read back."""
        name, volume = self.snapshot.name, VolumeId.parse(self.name)
        try:
            row = (await self.kind.rows(name.vmid, name.type)).get(name)
        except StorageError:
            log.line(f"if the backup server lists '{volume}' later, it is complete, but was not read back")
            return
        if row is None or row.label is None or row.label.point != point:
            return
        try:
            await self.storages.volumes.remove(volume, rules.scratch([Thing.of_volume(volume)]))
        except StorageError as refusal:
            log.warn(f"'{volume}' has failed its check, but stays on the server: {refusal}")
            with contextlib.suppress(StorageError):
                result = Verification(state="failed", time=int(time.time()), text=str(error))
                await self.kind.save_verification(volume, result)


async def target_of(
    storages: Storages,
    type: GuestType,
    vmid: int,
    options: BackupOptions,
    made: Made,
    files: Sequence[Volume],
) -> Target:
    """Returns the destination of a backup that starts now. Raises ``BackupError`` and ``StorageError``.

    ``made`` gets its time here, and an order above all others in the place. ``files`` are the guest's backups
    there, if the place is a folder.
    """
    if options.storage and isinstance(kind := backup_storage(storages, options.storage), PbsStorage):
        server = await _on_server(storages, kind, type, vmid, options)
        return _recorded(server, made, server.snapshot.name.time, (each.order for each in server.present))
    while True:
        now = time.time()  # the clock of strftime lags behind this one
        stem = _stem(type, vmid, now)
        target = await _named(storages, type, vmid, int(now), options)
        orders = {each.volid: each.order for each in files}
        for each in target.present if isinstance(target, _Repository) else ():
            orders[each.name] = (
                each.state.made.order if each.state.made else int(each.snapshot.time.timestamp())
            )
        # A clock that was set back, or another zone, can give the name of an older backup.
        is_taken = any(stem in name for name in orders)
        if not is_taken and (place := target.name.rpartition(stem)[0] + stem) not in _recent:
            _recent.append(place)
            return _recorded(target, made, int(now), orders.values())
        await _until_second(int(now) + 1)  # or this backup would replace the previous one


def _recorded(target: Target, made: Made, at: int, orders: Iterable[int]) -> Target:
    order = max(at, made.order, *(each + 1 for each in orders if each < MAX_ORDER))
    return replace(target, made=replace_fields(made, order=order, time=at))


async def target_of_copy(
    storages: Storages, type: GuestType, vmid: int, at: int, options: BackupOptions, made: Made | None
) -> Target:
    """Like ``target_of``, for a copy of the backup that began at the Unix time ``at``."""
    if isinstance(kind := backup_storage(storages, options.storage), PbsStorage):
        return replace(await _on_server(storages, kind, type, vmid, options, at), made=made)
    target, stem = await _named(storages, type, vmid, at, options), _stem(type, vmid, at)
    _recent.append(target.name.rpartition(stem)[0] + stem)
    return replace(target, made=made)


def _stem(type: GuestType, vmid: int, at: float) -> str:
    return f"vzdump-{type.api}-{vmid}-{time.strftime('%Y_%m_%d-%H_%M_%S', time.localtime(at))}"


async def _until_second(second: float) -> None:
    """Wait for a near Unix time. If the node's clock is set back meanwhile, the wait ends."""
    await until(lambda: not 0 < second - time.time() <= MAX_CLOCK_WAIT_S, every_s=0.05)


async def _named(storages: Storages, type: GuestType, vmid: int, at: int, options: BackupOptions) -> Target:
    stem = _stem(type, vmid, at)
    name = ".".join(filter(None, (stem, "vma" if type is GuestType.VM else "tar", options.compress)))
    if not options.storage:
        path, stored = Path(options.dumpdir, name), None
        if not await asyncio.to_thread(path.parent.is_dir):
            raise BackupError(f"dumpdir: the directory '{path.parent}' does not exist")
    elif isinstance(kind := backup_storage(storages, options.storage), ResticStorage):
        volume = VolumeId(kind.id, f"backup/{stem}.{FORMAT}")
        return await _in_repository(storages, kind, (type, vmid, at), volume, options)
    else:
        await kind.activate()
        volume = VolumeId(kind.id, f"backup/{name}")
        path, stored = kind.file(volume), (kind, volume)
    log = path.with_name(f"{stem}.log")
    return File(options=options, type=type, name=str(path), log=log, unfinished=f"{path}.part", stored=stored)


def directory_of(storages: Storages, options: BackupOptions) -> str:
    """Returns the directory that a job writes to; empty if it writes no files. Raises ``StorageError``."""
    if not options.storage:
        return options.dumpdir
    kind = backup_storage(storages, options.storage)
    return "" if isinstance(kind, BackupStorage) else str(kind.file(VolumeId(kind.id, "backup/any")).parent)


def backup_storage(storages: Storages, name: str) -> StorageKind:
    """Returns the storage ``name``. Raises ``StorageError`` if it is unusable or does not allow backups."""
    kind = storages.get(name)
    if "backup" not in kind.entry.content:
        raise StorageError(
            f"storage '{kind.id}' does not allow backups; to allow them, run: pvesm set {kind.id} "
            f"--content {','.join((*kind.entry.content, 'backup'))}"
        ).because(ErrorCode.CONTENT_NOT_ALLOWED, storage=kind.id, content="backup")
    return kind


async def _in_repository(
    storages: Storages,
    kind: ResticStorage,
    subject: tuple[GuestType, int, int],
    volume: VolumeId,
    options: BackupOptions,
) -> Target:
    (type, vmid, at), catalog = subject, await kind.catalog(create=True)
    present = [each for each in catalog.backups if each.vmid == vmid]
    catalog = catalog.until(time.time() + MAX_AHEAD_S)
    previous = catalog.newest(vmid)
    return _Repository(
        options=options,
        name=str(volume),
        log=Path(kind.repository.folder, f"{type.api}-{vmid}.log"),
        tracker=_tracker(kind),
        base=previous.state.key if previous is not None else "",
        storages=storages,
        catalog=catalog,
        present=present,
        vmid=vmid,
        at=at,
        kind=kind,
        volume=volume,
    )


async def _on_server(
    storages: Storages, kind: PbsStorage, type: GuestType, vmid: int, options: BackupOptions, at: int = 0
) -> _Server:
    rows = list((await kind.rows(vmid, type.prefix)).values())
    previous = rows[-1] if rows else None
    # The server accepts only a backup that is newer than the guest's last one.
    if previous is not None and (ahead_s := previous.backup_time + 1 - time.time()) > 0:
        if ahead_s > MAX_CLOCK_WAIT_S:
            raise BackupError(
                f"the last backup '{kind.id}:{previous.name}' is from the future, so the server would refuse "
                "a new one; correct this node's clock, or remove that backup"
            )
        await _until_second(previous.backup_time + 1)
    label = previous.label if previous is not None else None
    is_damaged = previous is not None and (
        (previous.result is not None and previous.result.state == "failed")
        or any(row.found_damaged_since(previous.backup_time) for row in rows)  # they share chunks
    )
    snapshot = Snapshot(server=kind.server, name=Name(type.prefix, vmid, at or int(time.time())))
    folder = Path(kind.server.folder)
    with contextlib.suppress(OSError):  # the worker reports it
        await asyncio.to_thread(folder.mkdir, 0o700, True, True)
    return _Server(
        options=options, name=str(snapshot), log=folder / f"{type.api}-{vmid}.log", tracker=_tracker(kind),
        base=label.point if label is not None and not is_damaged else "", kind=kind, snapshot=snapshot,
        number=label.number + 1 if label is not None else 1, trusts_chunks=not is_damaged,
        storages=storages, present=[row.volume(kind.id) for row in rows],
    )  # fmt: skip


def _tracker(kind: StorageKind) -> str:
    """A dirty bitmap is named TRACKER.POINT, so the tracker must not contain a dot."""
    return f"backup-{kind.id.replace('.', '+')}"
