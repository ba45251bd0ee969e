"""Reads the catalog (the list of backups) of a restic repository, and remembers whether that succeeded.

This module starts restic as rarely as possible, because each restic process spends half a second of processor
time on deriving the encryption key. Concurrent callers share one read of the catalog, and a storage's status
is taken from the last read. A directory is read every five minutes, and when its small files have changed.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import math
import threading
import time
from collections.abc import Collection
from pathlib import Path

import msgspec

from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.restic import own_password
from kvorum.storage.kinds.restic.catalog import Catalog, catalog_of, ids_of, rows_of
from kvorum.storage.kinds.restic.failures import ResticError
from kvorum.storage.kinds.restic.repository import Repository

CHECK_EVERY_S = 300.0
RETRY_EVERY_S = 30.0
DEADLINE_S = 60.0
_Files = dict[Path, tuple[int, int]]
"""The size and the time of the last change of some files."""


class CatalogReader:
    """Reads the catalog of one repository, with at most one restic process at a time. Its methods block."""

    def __init__(self, repository: Repository) -> None:
        self.repository = repository
        self.creating = asyncio.Lock()
        """Held while the repository is created. A backup and a copy may both be its first."""
        self.was_wiped = False
        """Whether the repository was created again, and no backup's log has said so yet."""
        self._lock = threading.Lock()
        self._read_started_at = -math.inf
        self._result: Catalog | StorageError | None = None
        self._files: _Files | None = None
        """A directory's small files just before the last read."""

    def read(self) -> Catalog:
        """Returns a catalog that includes all changes made before this call. Raises ``StorageError``."""
        called_at = time.monotonic()
        with self._lock:
            if self._read_started_at <= called_at and not self._is_unchanged(files := self._small_files()):
                self._read_started_at, self._files = time.monotonic(), files
                try:
                    known = self._result.unreadable if isinstance(self._result, Catalog) else ()
                    self._result = read_catalog(self.repository, known=known)
                except StorageError as error:
                    self._result = error
            return self._last_result()

    def _small_files(self) -> _Files | None:
        if (directory := self.repository.directory) is None:
            return None
        try:
            paths = [directory / "config", directory / "snapshots", *directory.glob(own_password.FILE)]
            paths += [*(directory / "keys").iterdir(), *(directory / "snapshots").iterdir()]
            return {path: (found.st_size, found.st_ctime_ns) for path in paths if (found := path.stat())}
        except OSError:
            return None

    def _is_unchanged(self, files: _Files | None) -> bool:
        is_whole = isinstance(self._result, Catalog) and not self._result.unreadable
        is_recent = time.monotonic() - self._read_started_at <= CHECK_EVERY_S
        return is_whole and is_recent and files is not None and files == self._files

    def check(self) -> None:
        """Raise ``StorageError`` if the last read of the catalog failed.

        The call waits only for the very first read. After that, an outdated result is refreshed in the
        background.
        """
        if self._result is None:
            self.read()
        interval_s = CHECK_EVERY_S if isinstance(self._result, Catalog) else RETRY_EVERY_S
        if time.monotonic() - self._read_started_at > interval_s and not self._lock.locked():
            threading.Thread(target=self._refresh, name="restic", daemon=True).start()
        self._last_result()

    @property
    def is_incomplete(self) -> bool:
        """Whether the last read has found snapshots that can't be read."""
        return isinstance(result := self._result, Catalog) and bool(result.unreadable)

    def _refresh(self) -> None:
        with contextlib.suppress(StorageError):  # the next check reports it
            self.read()

    def _last_result(self) -> Catalog:
        result = self._result
        assert result is not None
        if isinstance(result, StorageError):
            raise result.with_traceback(None)
        return result


def read_catalog(repository: Repository, *options: str, known: Collection[str] = ()) -> Catalog:
    """Returns a repository's catalog. This call blocks. Raises ``StorageError``.

    ``restic snapshots`` skips what it can't load, warns, and exits with 0. Only after a warning is its list
    compared with the names of the files. A snapshot counts as unreadable if it fails twice, or is ``known``.
    """
    try:
        text, warnings = _snapshots(repository, options, known)
        skipped = set[str]()
        if warnings:
            files = repository.run("list", "snapshots", "--no-lock", deadline_s=DEADLINE_S).split()
            skipped = {*files} - ids_of(text)
        if skipped.difference(known):
            text, warnings = _snapshots(repository, options, skipped)
            skipped = {*files} - ids_of(text) if warnings else set()
            if skipped and not any(id[:8] in line for id in skipped for line in warnings):
                raise repository.broken_off(warnings[-1])
        return catalog_of(rows_of(text), skipped)
    except msgspec.MsgspecError as error:
        raise ResticError(
            f"storage '{repository.storage}': restic's list of snapshots is invalid: {error}"
        ) from None


def _snapshots(
    repository: Repository, options: Collection[str], doubted: Collection[str]
) -> tuple[str, list[str]]:
    # restic 0.14 caches a damaged file, and would never see an intact one that is put back.
    for id in doubted:
        for copy in Path(repository.folder, "cache").glob(f"*/snapshots/*/{id}"):
            with contextlib.suppress(OSError):
                if not is_intact(copy):
                    copy.unlink()
    return repository.run_with_warnings("snapshots", "--json", "--no-lock", *options, deadline_s=DEADLINE_S)


def is_intact(path: Path) -> bool:
    """Returns whether a repository's file is named by the checksum of its content. This call blocks."""
    try:
        with path.open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest() == path.name
    except OSError:
        return False
