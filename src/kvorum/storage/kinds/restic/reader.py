"""Reads the catalog (the list of backups) of a restic repository, and remembers whether that succeeded.

This module starts restic as rarely as possible, because each restic process may spend half a second on
deriving the encryption key. Concurrent callers share one read of the catalog, and a storage's status is taken
from the last read.

Each read lists the names of the snapshots' files anew, so no catalog is stale. A name is the checksum of the
file's content, so restic loads only the files with new names. It loads all of them every five minutes, and
after anything unusual.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import math
import os
import re
import threading
import time
from collections.abc import Collection, Iterable, Set
from pathlib import Path
from typing import NamedTuple

import msgspec

from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.restic import own_password
from kvorum.storage.kinds.restic.catalog import Catalog, SnapshotRow, catalog_of, ids_of, rows_of
from kvorum.storage.kinds.restic.failures import ResticError
from kvorum.storage.kinds.restic.repository import Repository

CHECK_EVERY_S = 300.0
RETRY_EVERY_S = 30.0
DEADLINE_S = 60.0
MANY_ON_A_SERVER = 2000
"""With fewer snapshots, loading them all costs less than a further start of restic that lists their names."""
_MOST_NEW = 200
_ID = re.compile(r"[0-9a-f]{64}")
_Rows = dict[str, SnapshotRow | None]
"""Snapshots by their ids. One that is no backup's, because its time is impossible, has no row."""
_Stamps = dict[str, tuple[int, int]]
"""The size and the time of the last change of some files."""


class _Files(NamedTuple):
    """The small files of a repository in a directory."""

    opening: _Stamps
    """Those that restic needs to open the repository."""
    snapshots: _Stamps

    def has_only_other_names(self, before: _Files) -> bool:
        """Returns whether snapshots have at most come and gone."""
        stamp_of = before.snapshots.get
        is_same = all(stamp_of(id, stamp) == stamp for id, stamp in self.snapshots.items())
        return is_same and self.opening == before.opening


class CatalogReader:
    """Reads the catalog of one repository, with at most one restic process at a time. Its methods block."""

    def __init__(self, repository: Repository) -> None:
        self.repository = repository
        self.creating = asyncio.Lock()
        """Held while the repository is created. A backup and a copy may both be its first."""
        self.was_wiped = False
        """Whether the repository was created again, and no backup's log has said so yet."""
        self._lock = threading.Lock()
        self._read_started_at = self._whole_read_at = -math.inf
        self._result: Catalog | StorageError | None = None
        self._rows: _Rows = {}
        self._files: _Files | None = None
        """A directory's small files just before the last read."""

    def read(self) -> Catalog:
        """Returns a catalog that includes all changes made before this call. Raises ``StorageError``."""
        called_at = time.monotonic()
        with self._lock:
            if self._read_started_at <= called_at:
                self._read_started_at, files = time.monotonic(), self._small_files()
                try:
                    self._result = self._read_changes(files) or self._read_whole()
                except StorageError as error:
                    self._result, self._whole_read_at = error, self._read_started_at
                self._files = files
            return self._last_result()

    def _read_whole(self) -> Catalog:
        self._whole_read_at = self._read_started_at
        known = self._result.unreadable if isinstance(self._result, Catalog) else ()
        self._rows, skipped = _read_rows(self.repository, (), known)
        return catalog_of([*filter(None, self._rows.values())], skipped)

    def _read_changes(self, files: _Files | None) -> Catalog | None:
        """Returns ``None`` if all snapshots must be loaded."""
        last, is_recent = self._result, time.monotonic() - self._whole_read_at <= CHECK_EVERY_S
        if not isinstance(last, Catalog) or last.unreadable or not is_recent:
            return None
        if (names := self._names(files)) is None or len(new := names - self._rows.keys()) > _MOST_NEW:
            return None
        if not new and len(names) == len(self._rows):
            return last
        rows = {id: row for id, row in self._rows.items() if id in names}
        if new:
            text, warnings = _snapshots(self.repository, new, ())
            if warnings or (loaded := _rows(self.repository, text)).keys() != new:
                return None
            rows |= loaded
        self._rows = rows
        return catalog_of([*filter(None, rows.values())])

    def _names(self, files: _Files | None) -> Set[str] | None:
        """Returns the ids of all snapshots, if the rows that were loaded before still count."""
        if files is not None and self._files is not None:
            return files.snapshots.keys() if files.has_only_other_names(self._files) else None
        if self.repository.directory is None and len(self._rows) >= MANY_ON_A_SERVER:
            arguments = ("list", "snapshots", "--no-lock")
            text, warnings = self.repository.run_with_warnings(*arguments, deadline_s=DEADLINE_S)
            return None if warnings else {*text.split()}
        return None

    def _small_files(self) -> _Files | None:
        if (directory := self.repository.directory) is None:
            return None
        try:
            opening = [
                directory / "config",
                *directory.glob(own_password.FILE),
                *(directory / "keys").iterdir(),
            ]
            with os.scandir(directory / "snapshots") as entries:
                return _Files(_stamps(opening), _stamps(each for each in entries if _ID.fullmatch(each.name)))
        except OSError:
            return None

    def check(self) -> None:
        """Raise ``StorageError`` if the last read of the catalog failed.

        The call waits only for the very first read. After that, an outdated result is refreshed in the
        background.
        """
        if self._result is None:
            self.read()
        interval_s = CHECK_EVERY_S if isinstance(self._result, Catalog) else RETRY_EVERY_S
        if time.monotonic() - self._whole_read_at > interval_s and not self._lock.locked():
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


def _stamps(files: Iterable[Path | os.DirEntry[str]]) -> _Stamps:
    return {file.name: (found.st_size, found.st_ctime_ns) for file in files if (found := file.stat())}


def read_catalog(repository: Repository, *options: str) -> Catalog:
    """Returns a repository's catalog, from all its snapshots. This call blocks. Raises ``StorageError``."""
    rows, skipped = _read_rows(repository, options, ())
    return catalog_of([*filter(None, rows.values())], skipped)


def _read_rows(
    repository: Repository, options: Collection[str], known: Collection[str]
) -> tuple[_Rows, set[str]]:
    """Returns all snapshots, and the ids of the unreadable ones.

    ``restic snapshots`` skips what it can't load, warns, and exits with 0. Only after a warning is its list
    compared with the names of the files. A snapshot counts as unreadable if it fails twice, or is ``known``.
    """
    repository.check_certificate()
    text, warnings = _snapshots(repository, options, known)
    rows, skipped = _rows(repository, text), set[str]()
    if warnings:
        files = repository.run("list", "snapshots", "--no-lock", deadline_s=DEADLINE_S).split()
        skipped = {*files} - rows.keys()
    if skipped.difference(known):
        text, warnings = _snapshots(repository, options, skipped)
        rows = _rows(repository, text)
        skipped = {*files} - rows.keys() if warnings else set()
        if skipped and not any(id[:8] in line for id in skipped for line in warnings):
            raise repository.broken_off(warnings[-1])
    return rows, skipped


def _rows(repository: Repository, text: str) -> _Rows:
    try:
        return dict.fromkeys(ids_of(text)) | {row.id: row for row in rows_of(text)}
    except msgspec.MsgspecError as error:
        raise ResticError(
            f"storage '{repository.storage}': restic's list of snapshots is invalid: {error}"
        ) from None


def _snapshots(
    repository: Repository, options: Collection[str], doubted: Collection[str]
) -> tuple[str, list[str]]:
    # restic 0.14 caches a damaged file, and would never see an intact one that is put back.
    for id in doubted:
        for copy in repository.cache.glob(f"*/snapshots/*/{id}"):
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
