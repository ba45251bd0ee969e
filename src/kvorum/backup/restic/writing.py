"""Backs up disks from NBD exports to a restic snapshot, and reads the snapshot back to check it.

All functions in this module block.

restic keeps a snapshot even if it could not read some files. So the snapshot alone does not count as a
backup. Once the snapshot has passed the check, pvedaemon marks the backup as complete by adding a *record* to
the repository (``storage/kinds/restic/catalog.py``).
"""

from __future__ import annotations

import array
import asyncio
import contextlib
import itertools
import time
import zlib
from collections import deque
from collections.abc import Mapping
from pathlib import Path

import msgspec

from kvorum.backup.errors import BackupError
from kvorum.backup.pieces import PIECE_BYTES
from kvorum.backup.restic import reading
from kvorum.backup.restic.filesystem import BackupFiles, mounted
from kvorum.backup.restic.manifest import EMPTY, FILE, DiskState, Manifest, Piece, next_manifest
from kvorum.backup.worker.archives import Pace, SendReport, Step, announce_search
from kvorum.backup.worker.jobs import Notice, Packed, Save
from kvorum.backup.worker.pieced import in_order
from kvorum.backup.worker.priority import yield_to_guests
from kvorum.blocks.nbd import NbdClient
from kvorum.core.errors import KvorumError
from kvorum.core.limited import read_end
from kvorum.core.programs import PIPE, Process
from kvorum.storage.kinds.restic.repository import (
    ENDING,
    Repository,
    RepositoryLocked,
    Snapshot,
    is_failed_upload,
)

_UNREAD = -1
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


def save(job: Save, report: SendReport) -> Packed:
    """Back up the disks as a restic snapshot, and read it back to check it. Raises ``KvorumError``."""
    yield_to_guests(job.ionice)
    base = _base_manifest(job, report)
    with contextlib.ExitStack() as stack:
        clients, states = {}, {}
        for disk in job.disks:
            clients[disk.device] = client = stack.enter_context(disk.open())
            announce_search(disk, 0.0, report)
            changed = None
            if disk.bitmap:
                changed = stack.enter_context(disk.open(disk.bitmap)).extents()
            states[disk.device] = DiskState(client.size, disk.data(client), changed)
        manifest = next_manifest(base, states, job.configs, int(time.time()))
        zero = manifest.empty_bytes
        reused = sum(piece.size for piece in manifest.pieces() if piece.generation != manifest.generation)
        pace = Pace(manifest.size, job.rate_bytes_s, report)
        pace.skip(zero=zero, reused=reused)
        source = _Source(manifest, clients, pace)
        summary = asyncio.run(_upload(job, source, job.base if base is not None else "", report))
        for client in clients.values():
            client.forget(0, client.size)
    _read_back(job, summary, source, report)
    added = summary.data_added_packed or summary.data_added
    return Packed(total=manifest.size, zero=zero, file_bytes=added, reused=reused)


class _Source:
    """Reads pieces from the guest's disks, and remembers their checksums.

    Each disk is split into pieces. restic sees each piece as one file.

    During a backup, QEMU saves a block's old data to a scratch file before the guest overwrites the block. To
    avoid needless copies, this class tells QEMU which pieces the backup no longer needs.
    """

    def __init__(self, manifest: Manifest, clients: Mapping[str, NbdClient], pace: Pace) -> None:
        self.manifest = manifest
        self._clients = clients
        self._pace = pace
        self._checksums: dict[str, array.array[int]] = {}
        for device, disk in manifest.disks.items():
            self._checksums[device], start = array.array("q", [_UNREAD]) * len(disk.generations), 0
            for is_empty, run in itertools.groupby(disk.generations, lambda generation: generation == EMPTY):
                end = min(start + sum(PIECE_BYTES for _ in run), disk.size)
                # Keep unchanged pieces readable. restic needs them if the repository has lost their data.
                if is_empty:
                    clients[device].forget(start, end - start)
                start = end

    def fetch(self, piece: Piece) -> bytes:
        """Read a piece from its disk. Raises ``NbdError``.

        Each piece can be fetched only once. QEMU preserves a piece's data as it was when the backup began,
        and this method tells QEMU to discard that data.
        """
        client = self._clients[piece.device]
        data = client.read(piece.offset, piece.size)
        client.forget(piece.offset, piece.size)
        self._checksums[piece.device][piece.number] = zlib.crc32(data)
        self._pace.step(piece.size, 0)
        return data

    def matches_checksum(self, piece: Piece, data: bytes) -> bool:
        """Returns whether ``data`` matches the checksum that ``fetch`` recorded for the piece."""
        return self._checksums[piece.device][piece.number] == zlib.crc32(data)


def _base_manifest(job: Save, report: SendReport) -> Manifest | None:
    """Returns the manifest of the base backup, or ``None`` if the disks must be read in full.

    The base backup is the guest's previous backup. The dirty bitmaps show what has changed since that backup.
    """
    if not job.base or not any(disk.bitmap for disk in job.disks):
        return None
    try:
        return reading.manifest_of(Snapshot(repository=job.repository, id=job.base, volume=job.base[:8]))
    except KvorumError as error:
        report(Notice(text=f"reading the whole disks, because the last backup can't be used: {error}"))
        return None


async def _upload(job: Save, source: _Source, parent: str, report: SendReport) -> _Summary:
    files, mount_dir = BackupFiles(source.manifest, source.fetch), reading.mount_point(job.repository)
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
    parent_options = ("--parent", parent) if parent else ("--force",)
    at = ("--time", time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(job.time))) if job.time else ()
    command = (
        # ``env`` changes into the FUSE mount. With ``cwd=``, Python would block until the child's chdir is
        # done, and so could not answer the FUSE requests of that chdir.
        "env", f"--chdir={mount_dir}",
        "restic", "backup", "--json", "--quiet", "--ignore-inode", "--ignore-ctime", *parent_options,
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
    return msgspec.structs.replace(summary, warned=restic.poll() == _EXIT_WARNINGS)


async def _outputs(restic: Process, repository: Repository, files: BackupFiles) -> tuple[bytes, str]:
    """Waits until restic exits, and returns the ends of its stdout and its stderr."""
    output, errors = asyncio.create_task(read_end(restic.stdout, _MAX_SUMMARY_BYTES)), deque[str](maxlen=20)
    async for line in restic.stderr:
        errors.append(line.decode(errors="replace"))
        if is_failed_upload(errors[-1]):
            files.fail(repository.error(errors[-1]))
    await restic.wait()
    return await output, "".join(errors)


def _read_back(job: Save, summary: _Summary, source: _Source, report: SendReport) -> None:
    snapshot = Snapshot(repository=job.repository, id=summary.snapshot_id, volume=job.volume)
    manifest = source.manifest
    pieces = manifest.pieces if summary.warned else manifest.pieces_to_verify
    size = sum(piece.size for piece in pieces())
    step = Step(f"reading {size >> 20} MiB back from the repository", size, report)
    with reading.opened(snapshot, report) as backup:
        if backup.manifest != manifest:
            raise backup.damage_error(FILE, "it differs from what was written")
        for piece, data in in_order(backup.read, pieces()):
            step.advance(piece.size)
            if piece.generation == manifest.generation and not source.matches_checksum(piece, data):
                raise backup.damage_error(piece.path, "it differs from the disk")
