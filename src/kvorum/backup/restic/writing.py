"""Backs up disks from NBD exports to a restic snapshot, and reads the snapshot back to check it.

All functions in this module block.

restic keeps a snapshot even if it could not read some files. So the snapshot alone does not count as a
backup. Once the snapshot has passed the check, pvedaemon marks the backup as complete by adding a *record* to
the repository (``storage/kinds/restic/catalog.py``).
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import time
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.pieces import PIECE_BYTES
from kvorum.backup.restic import checks, reading
from kvorum.backup.restic.filesystem import BackupFiles, mounted
from kvorum.backup.restic.manifest import EMPTY, FILE, DiskState, Manifest, Piece, next_manifest, next_part
from kvorum.backup.restic.sums import Sums, sum_of
from kvorum.backup.worker.archives import Pace, SendReport, Step, announce_search
from kvorum.backup.worker.jobs import Copying, Notice, Packed, Save
from kvorum.backup.worker.pieced import in_order
from kvorum.backup.worker.priority import yield_to_guests
from kvorum.core.errors import KvorumError
from kvorum.core.limited import read_end
from kvorum.core.programs import PIPE, Process
from kvorum.storage.blocks.nbd import NbdClient
from kvorum.storage.kinds.restic.catalog import ids_of, part_tags
from kvorum.storage.kinds.restic.failures import Damaged, RepositoryLocked, has_lost_ssh, is_failed_upload
from kvorum.storage.kinds.restic.repair import can_salvage
from kvorum.storage.kinds.restic.repository import ENDING, Repository, Snapshot

_MOST_PARTS = 20
"""Each part of a copy makes restic look at all pieces once more."""
_MAX_SUMMARY_BYTES = 64 << 10
_EXIT_WARNINGS = 3
"""restic's exit status for a backup that ended with warnings.

A warning can mean that restic skipped a file. But restic also warns in a harmless case: the repository had
lost some data, and restic has uploaded that data again.
"""


class _Summary(msgspec.Struct):
    """The last line of ``restic backup --json``."""

    snapshot_id: str
    data_added: int
    data_added_packed: int = 0
    """The number of bytes added to the repository, after compression.

    restic reports it since version 0.17.
    """
    warned: bool = False
    """True if restic's exit status reports warnings."""


class _Stored(NamedTuple):
    """A snapshot in the repository on which the next one builds."""

    id: str
    manifest: Manifest
    sums: Sums


def save(job: Save, report: SendReport) -> Packed:
    """Back up the disks as a restic snapshot, and read it back to check it. Raises ``KvorumError``."""
    yield_to_guests(job.ionice)
    base = _stored(job, job.base, report)
    with contextlib.ExitStack() as stack:
        clients, states = {}, {}
        for disk in job.disks:
            clients[disk.device] = client = stack.enter_context(disk.open())
            announce_search(disk, 0.0, report)
            changed = None
            if disk.bitmap:
                changed = stack.enter_context(disk.open(disk.bitmap)).extents()
            states[disk.device] = DiskState(client.size, disk.data(client), changed)
        manifest = next_manifest(base.manifest if base else None, states, job.configs, job.now)
        saving = _Saving(job, base, clients, Pace(manifest.size, job.rate_bytes_s, report), report)
        return saving.back_up(manifest) if job.copy is None else saving.copy(manifest, job.copy)


class _Saving:
    """Writes the snapshots of one backup. ``base`` is the guest's newest backup in the repository."""

    def __init__(
        self,
        job: Save,
        base: _Stored | None,
        clients: Mapping[str, NbdClient],
        pace: Pace,
        report: SendReport,
    ) -> None:
        self._job, self._base, self._clients, self._pace, self._report = job, base, clients, pace, report
        self._checked = base.sums if base else Sums({})
        self._added = 0

    def back_up(self, manifest: Manifest) -> Packed:
        """Write a backup of a guest's disks."""
        sums = Sums(manifest.sizes)
        for piece in _reused(manifest):
            sums.put(piece.device, piece.number, self._checked.get(piece.device, piece.number))
        reused = self._skip(manifest)
        self._write(manifest, sums, self._base, self._job.tags, is_last=True)
        return Packed(total=manifest.size, zero=manifest.empty_bytes, file_bytes=self._added, reused=reused)

    def copy(self, whole: Manifest, copying: Copying) -> Packed:
        """Copy another backup. Much new data goes in several parts, so that a later attempt can resume."""
        sums, parent = Sums(whole.sizes, _packed_sums(copying)), self._base
        # Without checksums, all data is read although little of it is new.
        has_parts = parent is None or not sums.are_unknown
        if (part := _stored(self._job, copying.part, self._report)) and part.manifest.sizes == whole.sizes:
            self._read_back(part, checks.new_pieces(part.manifest, part.sums, self._checked))
            for piece in part.manifest.pieces():
                sums.put(piece.device, piece.number, part.sums.get(piece.device, piece.number))
            parent = part
        reused = self._skip(_following(parent, whole, sums, math.inf))
        new_bytes = whole.size - whole.empty_bytes - reused
        limit = max(copying.least_part_bytes, new_bytes / _MOST_PARTS) if has_parts else math.inf
        while (manifest := _following(parent, whole, sums, limit)).empty_bytes != whole.empty_bytes:
            tags = part_tags(copying.origin, manifest.generation, self._job.tags[0])
            parent = self._write(manifest, sums, parent, tags, is_last=False)
        self._write(manifest, sums, parent, self._job.tags, is_last=True)
        return Packed(total=whole.size, zero=whole.empty_bytes, file_bytes=self._added, reused=reused)

    def _skip(self, manifest: Manifest) -> int:
        """Count the pieces that need no reading as done. Returns the size of the unchanged ones."""
        reused = sum(piece.size for piece in _reused(manifest))
        self._pace.skip(zero=manifest.empty_bytes, reused=reused)
        return reused

    def _write(
        self, manifest: Manifest, sums: Sums, parent: _Stored | None, tags: list[str], *, is_last: bool
    ) -> _Stored:
        """Write one snapshot and check it. ``sums`` gets the checksums of the pieces that are read."""
        job = replace(self._job, tags=tags)
        source = _Source(manifest, self._clients, self._pace, sums, may_repeat=bool(job.repository.server))
        summary = _upload_patiently(job, source, parent.id if parent else "", self._report)
        self._added += summary.data_added_packed or summary.data_added
        stored = _Stored(summary.snapshot_id, manifest, source.stored_sums())
        pieces = checks.new_pieces(manifest, sums, self._checked)
        if is_last:
            for client in self._clients.values():
                client.forget(0, client.size)
            pieces += checks.due_pieces(manifest, self._base.manifest.created) if self._base else []
        reads_all = parent is None or summary.warned or (is_last and job.damage)
        self._read_back(stored, manifest.pieces() if reads_all else pieces)
        return stored

    def _read_back(self, stored: _Stored, chosen: Iterable[Piece]) -> None:
        job, pieces = self._job, checks.suspects_first(chosen, self._job.damage)
        size = sum(piece.size for piece in pieces)
        step = Step(f"reading {size >> 20} MiB back from the repository", size, self._report)
        snapshot = Snapshot(repository=job.repository, id=stored.id, volume=job.volume).for_check()
        is_all = len(pieces) == sum(1 for _ in stored.manifest.pieces())
        in_bulk = is_all and not job.damage  # the suspects come first only through the mount
        with reading.opened(snapshot, self._report, needs_mount=bool(pieces) and not in_bulk) as backup:
            if backup.manifest != stored.manifest:
                raise backup.damage_error(FILE, "it differs from what was written")
            with contextlib.closing(_sums_of_all(backup) if in_bulk else _sums_of(backup, pieces)) as sums:
                for piece, found in sums:
                    step.advance(piece.size)
                    if stored.sums.get(piece.device, piece.number) not in (None, found):
                        raise backup.damage_error(piece.path, "it differs from the disk")
            if is_all:
                backup.check_other_files()
            else:
                backup.check_folders()


def _sums_of(backup: reading.MountedBackup, pieces: Iterable[Piece]) -> Generator[tuple[Piece, bytes]]:
    yield from in_order(lambda piece: sum_of(backup.read(piece)), pieces)


def _sums_of_all(backup: reading.MountedBackup) -> Generator[tuple[Piece, bytes]]:
    """Yields each piece of a backup with its checksum."""
    left = dict.fromkeys(backup.manifest.pieces())
    with contextlib.closing(backup.in_bulk(backup.sizes)) as pieces:
        for device, number, data in pieces:
            left.pop(piece := backup.manifest.piece(device, number), None)
            yield piece, sum_of(data)
    yield from _sums_of(backup, left)


def _reused(manifest: Manifest) -> Iterator[Piece]:
    return (piece for piece in manifest.pieces() if piece.generation != manifest.generation)


def _following(parent: _Stored | None, whole: Manifest, sums: Sums, limit_bytes: float) -> Manifest:
    def is_same(piece: Piece) -> bool:
        return parent is not None and sums.agree(parent.sums, piece.device, piece.number)

    return next_part(parent.manifest if parent else None, whole, is_same, limit_bytes)


def _packed_sums(copying: Copying) -> bytes:
    if copying.sums is None:
        return b""
    with copying.sums.open() as client:
        return client.read(0, client.size)


class _Source:
    """Reads pieces from the guest's disks, and remembers their checksums.

    Each disk is split into pieces. restic sees each piece as one file.

    During a backup, QEMU saves a block's old data to a scratch file before the guest overwrites the block. To
    avoid needless copies, this class tells QEMU which pieces the backup no longer needs. With
    ``may_repeat``, it needs them all until the end, because restic begins anew after a lost connection.
    """

    def __init__(
        self,
        manifest: Manifest,
        clients: Mapping[str, NbdClient],
        pace: Pace,
        sums: Sums,
        *,
        may_repeat: bool,
    ) -> None:
        self.manifest = manifest
        self._may_repeat = may_repeat
        self._fetched = {device: bytearray(len(disk.generations)) for device, disk in manifest.disks.items()}
        self._clients = clients
        self._pace = pace
        self._sums = sums
        for device, disk in manifest.disks.items():
            start = 0
            for is_empty, run in itertools.groupby(disk.generations, lambda generation: generation == EMPTY):
                end = min(start + sum(PIECE_BYTES for _ in run), disk.size)
                # Keep unchanged pieces readable. restic needs them if the repository has lost their data.
                if is_empty:
                    clients[device].forget(start, end - start)
                start = end

    def fetch(self, piece: Piece) -> bytes:
        """Read a piece from its disk. Raises ``NbdError``."""
        data = self._read(piece)
        if not self._may_repeat:
            self._clients[piece.device].forget(piece.offset, piece.size)
        if self._fetched[piece.device][piece.number]:
            self._pace.take_back(piece.size)
        self._fetched[piece.device][piece.number] = True
        self._pace.step(piece.size, 0)
        return data

    def _read(self, piece: Piece) -> bytes:
        data = self._clients[piece.device].read(piece.offset, piece.size)
        self._sums.put(piece.device, piece.number, sum_of(data))
        return data

    def sums_file(self) -> bytes:
        """Returns the file with the checksums. restic may ask for it just before it reads the last pieces."""
        for piece in self.manifest.pieces_to_verify():
            if self._sums.get(piece.device, piece.number) is None:
                self._read(piece)
        return self.stored_sums().render()

    def stored_sums(self) -> Sums:
        """Returns the checksums of the snapshot's pieces. A part of a copy lacks some."""
        stored = Sums(self.manifest.sizes)
        for piece in self.manifest.pieces():
            stored.put(piece.device, piece.number, self._sums.get(piece.device, piece.number))
        return stored


def _stored(job: Save, id: str, report: SendReport) -> _Stored | None:
    """Returns the snapshot ``id``, or ``None`` if there is none to build on."""
    if not id:
        return None
    snapshot = Snapshot(repository=job.repository, id=id, volume=id[:8])
    try:
        manifest = reading.patiently(lambda: reading.manifest_of(snapshot), report)
    except KvorumError as error:
        report(Notice(text=f"reading the whole disks, because the last backup can't be used: {error}"))
        return None
    return _Stored(id, manifest, reading.sums_of(snapshot, manifest))


def _upload_patiently(job: Save, source: _Source, parent: str, report: SendReport) -> _Summary:
    """A further try sends only the data that the repository's index does not list yet."""
    tries = itertools.count()

    def upload() -> _Summary:
        # The line may have dropped just after the snapshot was saved. A second one would be a second backup.
        listing = ("snapshots", "--json", "--no-lock", "--tag", ",".join(job.tags))
        for id in sorted(ids_of(job.repository.run(*listing))) if next(tries) else ():
            # A part of an earlier attempt has the same tags.
            with contextlib.suppress(Damaged, DamagedArchive):
                snapshot = Snapshot(repository=job.repository, id=id, volume=job.volume)
                if reading.manifest_of(snapshot) == source.manifest:
                    return _Summary(id, data_added=0, warned=True)
        return asyncio.run(_upload(job, source, parent, report))

    return reading.patiently(upload, report)


async def _upload(job: Save, source: _Source, parent: str, report: SendReport) -> _Summary:
    files = BackupFiles(source.manifest, source.fetch, source.sums_file)
    mount_dir = reading.mount_point(job.repository)
    lock_wait = reading.LockWait(job.repository, report)
    async with mounted(files, mount_dir):
        while True:
            try:
                return await _run_restic(job, files, mount_dir, parent)
            except RepositoryLocked as error:
                lock_wait.wait(error)


async def _run_restic(job: Save, files: BackupFiles, mount_dir: Path, parent: str) -> _Summary:
    # A full backup needs --force. Otherwise restic would choose a parent snapshot itself. That snapshot's
    # modification times are unrelated to these disks, so restic could skip files that have changed.
    parent_options = ["--parent", parent] if parent else ["--force"]
    # Without a parent, all is read back, so restic need not check each new blob. A bad one needs a salvage.
    if not parent and await can_salvage(job.repository):
        parent_options.append("--no-extra-verify")
    at = ("--time", time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(job.time))) if job.time else ()
    command = (
        # ``env`` changes into the FUSE mount. With ``cwd=``, Python would block until the child's chdir is
        # done, and so could not answer the FUSE requests of that chdir.
        "env", f"--chdir={mount_dir}",
        *job.repository.command("backup", "--json", "--quiet", "--ignore-inode", "--ignore-ctime"),
        *parent_options,
        "--tag", ",".join(job.tags), *at, ".",
    )  # fmt: skip
    env = {**job.repository.environment(), "GOMAXPROCS": str(max(job.threads, 2))}
    env |= {"TZ": "UTC"} if at else {}
    async with Process(command, env=env, stderr=PIPE, ending=ENDING, shares_group=True) as restic:
        outputs = asyncio.create_task(_outputs(restic, job.repository, files))
        await asyncio.wait((outputs, files.failure), return_when=asyncio.FIRST_COMPLETED)
        if files.failure.done():
            raise files.failure.result()
    output, errors = outputs.result()
    if restic.poll() not in (0, _EXIT_WARNINGS):
        raise job.repository.error(errors)
    try:
        summary = msgspec.json.decode(output.strip().rpartition(b"\n")[2], type=_Summary)
    except msgspec.MsgspecError as error:
        raise BackupError(f"restic did not report the snapshot of '{job.volume}': {error}") from None
    return replace(summary, warned=restic.poll() == _EXIT_WARNINGS)


async def _outputs(restic: Process, repository: Repository, files: BackupFiles) -> tuple[bytes, str]:
    """Waits until restic exits, and returns the ends of its stdout and its stderr."""
    output, errors = asyncio.create_task(read_end(restic.stdout, _MAX_SUMMARY_BYTES)), deque[str](maxlen=20)
    async for line in restic.stderr:
        errors.append(line.decode(errors="replace"))
        if is_failed_upload(errors[-1]):
            files.fail(repository.error(errors[-1]))
        elif has_lost_ssh(errors[-1]):
            restic.kill()
    await restic.wait()
    return await output, "".join(errors)
