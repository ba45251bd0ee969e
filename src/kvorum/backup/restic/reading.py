"""Provides random access to a backup in a repository, through ``restic mount``.

This module uses blocking I/O. restic checks the hash of all data that it returns.
"""

from __future__ import annotations

import contextlib
import functools
import os
import signal
import subprocess
import tempfile
import time
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from kvorum.backup.archive.extents import CLUSTER_BYTES
from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.restic import manifest
from kvorum.backup.restic.manifest import EMPTY, PIECE_BYTES, Manifest, Piece
from kvorum.backup.worker import nbd_server
from kvorum.backup.worker.archives import Pace, SendReport, new_disks
from kvorum.backup.worker.jobs import Content, Extract, Extracted, Notice, Serve, Serving
from kvorum.backup.worker.serving import serve_disks
from kvorum.storage.kinds.restic.repository import (
    EXIT_TIMEOUT_S,
    LOCK_RETRY_S,
    LOCK_WAIT_S,
    Repository,
    RepositoryLocked,
    ResticError,
    Snapshot,
)

READERS = 4
_ZEROS = bytes(CLUSTER_BYTES)


def inspect_backup(snapshot: Snapshot) -> Content:
    """Read the configuration of a backup, and the sizes of its disks. Raises ``KvorumError``."""
    backup = manifest_of(snapshot)
    devices = {name: disk.size for name, disk in backup.disks.items()}
    return Content(configs=backup.configs, devices=devices, created=backup.created, random_access=True)


def extract(job: Extract, snapshot: Snapshot, report: SendReport) -> Extracted:
    """Restore the disks of a backup to the target disks in ``job``. Raises ``KvorumError``."""
    with opened(snapshot, report) as backup, new_disks(job) as disks:
        pace = Pace(backup.manifest.size, job.rate_bytes_s, report)
        pace.skip(zero=backup.manifest.empty_bytes)
        for piece, data in backup.read_all(
            piece for piece in backup.manifest.pieces() if piece.device in disks
        ):
            runs = list(_data_ranges(data))
            for start, end in runs:
                disks[piece.device].write(piece.offset + start, memoryview(data)[start:end])
            pace.step(piece.size, piece.size - sum(end - start for start, end in runs))
    return Extracted(total=pace.total, zero=pace.zero, missing={})


def serve(job: Serve, snapshot: Snapshot, report: SendReport) -> Serving:
    """Serve the disks of a backup until the process is ended. Raises ``KvorumError``."""
    with opened(snapshot, report) as backup:
        return serve_disks(job, {name: _ServedDisk(backup, name) for name in backup.manifest.disks}, report)


def manifest_of(snapshot: Snapshot) -> Manifest:
    """Reads a backup's manifest with ``restic dump``, which needs no mount. Raises ``KvorumError``."""
    text = snapshot.repository.run("dump", "--no-lock", snapshot.id, f"/{manifest.FILE}")
    return manifest.parse(text, str(snapshot))


class MountedBackup:
    """A backup that is mounted with ``restic mount``. Its methods raise ``DamagedArchive``."""

    def __init__(self, snapshot: Snapshot, folder: Path) -> None:
        self._snapshot = snapshot
        self._folder = folder
        self.manifest = manifest.parse(self._read_file(manifest.FILE), str(snapshot))

    def read(self, piece: Piece) -> bytes:
        """Returns the content of a piece."""
        data = bytes(piece.size) if piece.generation == EMPTY else self._read_file(piece.path, piece.size + 1)
        if len(data) != piece.size:
            raise self.damage_error(piece.path, "it has a wrong size")
        return data

    def read_all(self, pieces: Iterable[Piece]) -> Iterator[tuple[Piece, bytes]]:
        """Yields each piece with its content, in order. The next pieces are prefetched in threads."""
        pending = deque[Future[tuple[Piece, bytes]]]()
        with ThreadPoolExecutor(READERS) as threads:
            for piece in pieces:
                pending.append(threads.submit(lambda piece: (piece, self.read(piece)), piece))
                if len(pending) > READERS:
                    yield pending.popleft().result()
            yield from (future.result() for future in pending)

    def damage_error(self, path: str, cause: str) -> DamagedArchive:
        """Returns the error to raise if a file of the backup is unreadable or has the wrong content."""
        return DamagedArchive(
            f"can't read '{path}' of '{self._snapshot}': {cause}; examine the repository with "
            "'restic check --read-data'"
        )

    def _read_file(self, path: str, max_bytes: int = -1) -> bytes:
        file = self._folder / path
        try:
            # Follow no symbolic links, because somebody else may have written the snapshot.
            if file.resolve() != file:
                raise self.damage_error(path, "it is a link")
            with file.open("rb") as content:
                return content.read(max_bytes)
        except OSError as error:
            raise self.damage_error(path, str(error.strerror)) from None


@contextlib.contextmanager
def opened(snapshot: Snapshot, report: SendReport) -> Iterator[MountedBackup]:
    """Mount a backup while the context is open. Raises ``KvorumError``."""
    repository = snapshot.repository
    mount_dir, lock_wait = mount_point(repository), LockWait(repository, report)
    # Without --no-lock, restic would try for minutes to lock a repository in a read-only directory.
    is_read_only = repository.directory is not None and not os.access(repository.directory, os.W_OK)
    options = ("--no-lock",) if is_read_only else ()
    with contextlib.ExitStack() as stack:
        while True:
            try:
                stack.enter_context(_mounted(repository, mount_dir, *options))
            except RepositoryLocked as error:
                lock_wait.wait(error)
                continue
            except ResticError:  # a full repository has no space for a lock file
                stack.enter_context(_mounted(repository, mount_dir, "--no-lock"))
            break
        yield MountedBackup(snapshot, mount_dir / "ids" / snapshot.id[:8])


def mount_point(repository: Repository) -> Path:
    """Returns the directory to use as a mount point, and creates it if necessary.

    All workers can use the same directory, because each worker has its own mount namespace.
    """
    mount_dir = Path(repository.folder, "mount")
    try:
        mount_dir.mkdir(0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise BackupError(f"can't create '{mount_dir}': {error.strerror}") from None
    return mount_dir.resolve()


class LockWait:
    """Waits between the retries of a restic command while the repository is locked."""

    def __init__(self, repository: Repository, report: SendReport) -> None:
        self._repository = repository
        self._report = report
        self._deadline = time.monotonic() + LOCK_WAIT_S
        self._tries = 0

    def wait(self, error: RepositoryLocked) -> None:
        """Sleep until the next try, and remove stale locks.

        Raises ``error`` instead if the waiting has already lasted longer than ``LOCK_WAIT_S``.
        """
        if time.monotonic() > self._deadline:
            raise error
        if self._tries == 1:
            self._report(
                Notice(text=f"waiting while another restic locks storage '{self._repository.storage}'")
            )
        time.sleep(min(self._tries, LOCK_RETRY_S))
        self._tries += 1
        self._repository.remove_stale_locks()


@contextlib.contextmanager
def _mounted(repository: Repository, mount_dir: Path, *options: str) -> Iterator[None]:
    with tempfile.TemporaryFile() as errors:
        restic = subprocess.Popen(
            ["restic", "mount", *options, mount_dir], env=repository.environment(),
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors,
        )  # fmt: skip
        assert restic.stdout is not None
        try:
            if not any(line.startswith(b"Now serving") for line in restic.stdout):
                restic.wait()
                errors.seek(0)
                raise repository.error(errors.read().decode(errors="replace"))
            yield
        finally:
            restic.send_signal(signal.SIGINT)  # restic then removes its lock
            # If restic does not exit in time, it is killed later together with the worker.
            with contextlib.suppress(subprocess.TimeoutExpired):
                restic.communicate(timeout=EXIT_TIMEOUT_S)


class _ServedDisk(nbd_server.ReadOnlyDisk):
    def __init__(self, backup: MountedBackup, device: str) -> None:
        self._piece = functools.partial(backup.manifest.piece, device)
        self._read = functools.lru_cache(maxsize=READERS)(backup.read)
        self.size = backup.manifest.disks[device].size

    def read(self, offset: int, length: int) -> bytes:
        return b"".join(self._read(piece)[start:end] for piece, start, end in self._parts(offset, length))

    def ranges(self, offset: int, length: int) -> Iterator[tuple[int, bool]]:
        return ((end - start, piece.generation != EMPTY) for piece, start, end in self._parts(offset, length))

    def _parts(self, offset: int, length: int) -> Iterator[tuple[Piece, int, int]]:
        """Split a range of the disk into pieces, and yield (piece, start, end) for each.

        A backup stores each disk as a series of files, called pieces. ``start`` and ``end`` are offsets
        within the piece, and mark the bytes that belong to the range.
        """
        for piece in map(self._piece, range(offset // PIECE_BYTES, -(-(offset + length) // PIECE_BYTES))):
            yield piece, max(offset - piece.offset, 0), min(offset + length - piece.offset, piece.size)


def _data_ranges(data: bytes) -> Iterator[tuple[int, int]]:
    """Yields (start, end) for each range of non-zero clusters in ``data``.

    A restore writes only these ranges, so that the new disk stays sparse.
    """
    start = 0
    for offset in range(0, len(data), CLUSTER_BYTES):
        if data.startswith(_ZEROS, offset):
            if start < offset:
                yield start, offset
            start = offset + CLUSTER_BYTES
    if start < len(data):
        yield start, len(data)
