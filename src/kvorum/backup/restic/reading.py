"""Provides random access to a backup in a repository, through ``restic mount``.

This module uses blocking I/O. restic checks the hash of all data that it returns.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.pieces import data_bytes
from kvorum.backup.restic import manifest, sums
from kvorum.backup.restic.manifest import EMPTY, Manifest, Piece
from kvorum.backup.restic.sums import Sums
from kvorum.backup.worker.archives import SendReport
from kvorum.backup.worker.jobs import Content, Notice
from kvorum.backup.worker.pieced import PiecedBackup
from kvorum.core.errors import KvorumError
from kvorum.core.programs import BlockingProcess
from kvorum.storage.kinds.restic.repository import (
    ENDING,
    LOCK_RETRY_S,
    LOCK_WAIT_S,
    Repository,
    RepositoryLocked,
    ResticError,
    Snapshot,
)


def inspect_backup(snapshot: Snapshot) -> Content:
    """Read the configuration of a backup, and the sizes of its disks. Raises ``KvorumError``."""
    backup = manifest_of(snapshot)
    devices = {name: disk.size for name, disk in backup.disks.items()}
    data = {name: data_bytes(disk.size, disk.has_data) for name, disk in backup.disks.items()}
    return Content(
        configs=backup.configs, devices=devices, created=backup.created, random_access=True, data_bytes=data
    )


def manifest_of(snapshot: Snapshot) -> Manifest:
    """Reads a backup's manifest with ``restic dump``, which needs no mount. Raises ``KvorumError``."""
    text = snapshot.repository.run("dump", "--no-lock", snapshot.id, f"/{manifest.FILE}")
    return manifest.parse(text, str(snapshot))


def sums_of(snapshot: Snapshot, backup: Manifest) -> Sums:
    """Reads a backup's checksums like ``manifest_of``. None is known if that fails."""
    try:
        return Sums.parse(
            backup.sizes, snapshot.repository.run("dump", "--no-lock", snapshot.id, f"/{sums.FILE}")
        )
    except KvorumError:
        return Sums(backup.sizes)


class MountedBackup(PiecedBackup):
    """A backup that is mounted with ``restic mount``. Its methods raise ``BackupError``."""

    def __init__(self, snapshot: Snapshot, folder: Path) -> None:
        self._snapshot = snapshot
        self._folder = folder
        self.manifest = manifest.parse(self._read_file(manifest.FILE), str(snapshot))
        self.sizes = self.manifest.sizes

    def read(self, piece: Piece) -> bytes:
        """Returns the content of a piece."""
        data = bytes(piece.size) if piece.generation == EMPTY else self._read_file(piece.path, piece.size + 1)
        if len(data) != piece.size:
            raise self.damage_error(piece.path, "it has a wrong size")
        return data

    def has_data(self, device: str, number: int) -> bool:
        return self.manifest.disks[device].has_data(number)

    def read_piece(self, device: str, number: int) -> bytes:
        return self.read(self.manifest.piece(device, number))

    def packed_sums(self) -> bytes:
        with contextlib.suppress(BackupError):  # the pieces are whole without them
            if (self._folder / sums.FILE).exists():
                return Sums.parse(self.sizes, self._read_file(sums.FILE, Sums(self.sizes).file_bytes)).pack()
        return b""

    def damage_error(self, path: str, cause: str) -> DamagedArchive:
        """Returns the error to raise if a file of the backup is unreadable or has the wrong content."""
        node = socket.gethostname().partition(".")[0]
        where = f" on node '{node}'" if self._snapshot.repository.directory else ""
        error = DamagedArchive(
            f"can't read '{path}' of '{self._snapshot}': {cause}; to repair the repository, run{where}: "
            f"pvesm repair {self._snapshot.storage}"
        )
        error.piece = path
        return error

    def _read_file(self, path: str, max_bytes: int = -1) -> bytes:
        """A failed read counts as damage only if it fails again while the repository answers."""
        with contextlib.suppress(OSError):
            return self._read_once(path, max_bytes)
        try:
            self._snapshot.repository.run("cat", "snapshot", "--no-lock", self._snapshot.id)
        except KvorumError as error:
            raise BackupError(f"can't read '{self._snapshot}': {error}") from None
        try:
            return self._read_once(path, max_bytes)
        except OSError as error:
            if error.errno == errno.ENOTCONN:
                raise BackupError(f"can't read '{self._snapshot}', because restic has ended") from None
            raise self.damage_error(path, str(error.strerror)) from None

    def _read_once(self, path: str, max_bytes: int) -> bytes:
        file = self._folder / path
        # Follow no symbolic links, because somebody else may have written the snapshot.
        if file.resolve() != file:
            raise self.damage_error(path, "it is a link")
        with file.open("rb") as content:
            return content.read(max_bytes)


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
        command, env = ["restic", "mount", *options, str(mount_dir)], repository.environment()
        with BlockingProcess(command, env=env, stderr=errors, ending=ENDING, shares_group=True) as restic:
            if not any(line.startswith(b"Now serving") for line in restic.stdout):
                restic.wait()
                errors.seek(max(0, errors.seek(0, os.SEEK_END) - (64 << 10)))
                raise repository.error(errors.read().decode(errors="replace"))
            yield
