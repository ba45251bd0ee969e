"""Reads a backup in a repository: all of it as a ``stream``, and single pieces through ``restic mount``.

This module uses blocking I/O. restic checks the hash of all data that it returns.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Generator, Iterator
from functools import partial
from pathlib import Path

from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.pieces import data_bytes
from kvorum.backup.restic import manifest, sums
from kvorum.backup.restic.manifest import EMPTY, Manifest, Piece
from kvorum.backup.restic.stream import Stream
from kvorum.backup.restic.sums import Sums
from kvorum.backup.worker.archives import SendReport
from kvorum.backup.worker.jobs import Content, Notice
from kvorum.backup.worker.pieced import PiecedBackup
from kvorum.core.errors import KvorumError
from kvorum.core.programs import PIPE, BlockingProcess, run_blocking
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.restic import line
from kvorum.storage.kinds.restic.failures import (
    Damaged,
    InvalidLock,
    LineDown,
    RepositoryLocked,
    ResticError,
    has_lost_ssh,
    is_about_content,
    pack_in,
)
from kvorum.storage.kinds.restic.locks import remove_stale_locks
from kvorum.storage.kinds.restic.repository import ENDING, LOCK_RETRY_S, LOCK_WAIT_S, Repository, Snapshot

_FUSE = Path("/dev/fuse")
_MOUNTS_FOR_A_FILE = 3
_FOLDERS_S = 3600.0
"""The deadline for reading a backup's folders, which list 262,144 files for each TiB."""
_MOUNT_ENDED = (errno.ENOTCONN, errno.ECONNABORTED)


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
    return manifest.parse(snapshot.repository.read_file(snapshot.id, manifest.FILE), str(snapshot))


def sums_of(snapshot: Snapshot, backup: Manifest) -> Sums:
    """Reads a backup's checksums like ``manifest_of``. None is known if that fails."""
    try:
        return Sums.parse(backup.sizes, snapshot.repository.read_file(snapshot.id, sums.FILE))
    except KvorumError:
        return Sums(backup.sizes)


def patiently[T](work: Callable[[], T], report: SendReport) -> T:
    """Returns the result of ``work``, which is repeated while the line is down. The task's log says so."""
    return line.patiently(work, lambda text: report(Notice(text=text)))


class _Mount:
    """The ``restic mount`` of a repository. Several threads may use it."""

    def __init__(self, repository: Repository, report: SendReport) -> None:
        self.folder = mount_point(repository)
        self._repository, self._report = repository, report
        self._stack, self._lock, self._number = contextlib.ExitStack(), threading.Lock(), 0

    @property
    def number(self) -> int:
        """Counts the mounts. This waits while one begins."""
        with self._lock:
            return self._number

    def renew(self, number: int) -> None:
        """Mount the repository anew, unless another thread has replaced the mount ``number``."""
        with self._lock:
            if number != self._number:
                return
            if number:
                self._report(Notice(text=f"connecting to storage '{self._repository.storage}' again"))
                self.close()
            patiently(self._begin, self._report)
            self._number += 1

    def _begin(self) -> None:
        repository, lock_wait = self._repository, LockWait(self._repository, self._report)
        while True:
            try:
                self._stack.enter_context(_mounted(repository, self.folder, *_lock_options(repository)))
            except InvalidLock:  # a restore can't wait until that lock expires
                self._stack.enter_context(_mounted(repository, self.folder, "--no-lock"))
            except RepositoryLocked as error:
                lock_wait.wait(error)
                continue
            except LineDown:
                raise
            except ResticError:  # a full repository has no space for a lock file
                self._stack.enter_context(_mounted(repository, self.folder, "--no-lock"))
            return

    def close(self) -> None:
        """End restic."""
        self._stack.close()


def _lock_options(repository: Repository) -> tuple[str, ...]:
    """Without --no-lock, restic would try for minutes to lock a repository in a read-only directory."""
    is_read_only = repository.directory is not None and not os.access(repository.directory, os.W_OK)
    return ("--no-lock",) if is_read_only else ()


class MountedBackup(PiecedBackup):
    """A backup that is mounted when a single file is read. Its methods raise ``KvorumError``.

    ``known`` is the backup's manifest, if the caller has read it.
    """

    def __init__(self, snapshot: Snapshot, known: Manifest | None, mount: _Mount, report: SendReport) -> None:
        self._snapshot, self._mount, self._report = snapshot, mount, report
        self._folder = mount.folder / snapshot.id
        self._stream = Stream(snapshot, *_lock_options(snapshot.repository))
        self._lost_packs = set[str]()
        self.manifest = known or manifest.parse(self._read_file(manifest.FILE), str(snapshot))
        self.sizes = self.manifest.sizes

    def in_bulk(self, devices: Collection[str]) -> Generator[tuple[str, int, bytes]]:
        if self.sizes.keys() <= {*devices}:
            with contextlib.closing(self._stream.files()) as files:
                for path, data in files:
                    if (piece := self.manifest.piece_at(path)) is not None and len(data) == piece.size:
                        yield piece.device, piece.number, data
        if not self._stream.is_complete:
            self._mount.renew(0)  # or each of the caller's threads would wait for a line that is down

    def check_other_files(self) -> None:
        """Read the files beside the pieces and the manifest, unless ``in_bulk`` has read them."""
        for path in () if self._stream.is_complete else (*self.manifest.configs, sums.FILE):
            self._read_file(path)

    def check_folders(self) -> None:
        """Read all folders. One is new even if its pieces were only read again, and have not changed."""
        arguments = ("stats", "--no-lock", self._snapshot.id)
        try:
            patiently(partial(self._snapshot.repository.run, *arguments, deadline_s=_FOLDERS_S), self._report)
        except StorageError as error:
            if isinstance(error, Damaged) and is_about_content(error.reason):
                raise self.damage_error("/", error.reason) from None
            raise BackupError(f"can't read '{self._snapshot}': {error}") from None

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
        with contextlib.suppress(BackupError, OSError):  # the pieces are whole without them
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
        """The mount gives one error for all causes, so a new restic process says whether it was damage."""
        snapshot = self._snapshot
        self._mount.renew(0)
        try:
            for _ in range(_MOUNTS_FOR_A_FILE):
                number = self._mount.number
                try:
                    return self._read_once(path, max_bytes)
                except OSError as error:
                    if error.errno not in _MOUNT_ENDED and number == self._mount.number:
                        break
                self._mount.renew(number)
            data = patiently(partial(self._dumped, path), self._report)
            self._mount.renew(number)
        except Damaged as error:
            raise self.damage_error(path, error.reason) from None
        except StorageError as error:
            raise BackupError(f"can't read '{snapshot}': {error}") from None
        return data

    def _dumped(self, path: str) -> bytes:
        """A disk that has gone looks like a lost pack. So that error must recur while the disk answers."""
        repository = self._snapshot.repository
        try:
            return repository.read_file(self._snapshot.id, path)
        except Damaged as error:
            if is_about_content(error.reason) or pack_in(error.reason) in self._lost_packs:
                raise
        repository.run("cat", "config", "--no-lock")
        try:
            return repository.read_file(self._snapshot.id, path)
        except Damaged as error:
            self._lost_packs.update(filter(None, [pack_in(error.reason)]))
            raise

    def _read_once(self, path: str, max_bytes: int) -> bytes:
        file = self._folder / path
        # Follow no symbolic links, because somebody else may have written the snapshot.
        if file.resolve() != file:
            raise self.damage_error(path, "it is a link")
        with file.open("rb") as content:
            return content.read(max_bytes)


@contextlib.contextmanager
def opened(snapshot: Snapshot, report: SendReport, *, needs_mount: bool = True) -> Iterator[MountedBackup]:
    """Open a backup for the context. Raises ``KvorumError``.

    Without ``needs_mount``, the repository is mounted only if a single file must be read after all.
    """
    if snapshot.repository.is_check:
        _drop_cached_packs(snapshot.repository)
    known = None
    if not needs_mount:
        with contextlib.suppress(KvorumError):  # the mount tells the cause
            known = manifest_of(snapshot)
    with contextlib.closing(_Mount(snapshot.repository, report)) as mount:
        yield MountedBackup(snapshot, known, mount, report)


def _drop_cached_packs(repository: Repository) -> None:
    """Have restic read a backup's folders anew. Unlike a lost index, they can't be rebuilt."""
    with contextlib.suppress(OSError):  # restic works without a cache that it can't use
        for pack in repository.cache.glob(f"*/data/*/{'[0-9a-f]' * 64}"):
            pack.unlink(missing_ok=True)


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
            self._report(Notice(text=f"storage '{self._repository.storage}': {error.waiting}"))
        time.sleep(min(self._tries, LOCK_RETRY_S))
        self._tries += 1
        remove_stale_locks(self._repository)


def _check_fuse(repository: Repository) -> None:
    """Without the device, restic's last words are only that it can't unmount."""
    try:
        os.close(os.open(_FUSE, os.O_RDWR))
    except OSError as error:
        raise BackupError(
            f"reading from storage '{repository.storage}' needs {_FUSE} ({error.strerror}); load the module "
            "fuse, and let this node's user open the device"
        ) from None


@contextlib.contextmanager
def _mounted(repository: Repository, mount_dir: Path, *options: str) -> Iterator[None]:
    # By default, restic would also sort all snapshots by their times, hosts and tags.
    command = repository.command("mount", "--path-template=%I", *options, str(mount_dir))
    env = repository.environment()
    restic = BlockingProcess(command, env=env, stderr=PIPE, ending=ENDING, shares_group=True)
    errors = deque[str](maxlen=20)

    def watch() -> None:
        with contextlib.suppress(ValueError):  # the pipe is closed
            for text in restic.stderr:
                errors.append(text.decode(errors="replace"))
                if has_lost_ssh(errors[-1]):
                    restic.kill()

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        with restic:
            if not any(text.startswith(b"Now serving") for text in restic.stdout):
                watcher.join()
                _check_fuse(repository)
                raise repository.error("".join(errors))
            yield
    finally:
        # restic can't unmount while files are open, or if it was killed.
        run_blocking(["umount", "--lazy", mount_dir], None)
