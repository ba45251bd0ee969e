"""Reads the catalog (the list of backups) of a restic repository, and remembers whether that succeeded.

This module starts restic as rarely as possible, because each restic process spends half a second of processor
time on deriving the encryption key. Concurrent callers share one read of the catalog, and a storage's status
is taken from the last read.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import threading
import time

import msgspec

from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.restic.catalog import Catalog, catalog_of, rows_of
from kvorum.storage.kinds.restic.repository import Repository, ResticError

CHECK_EVERY_S = 300.0
RETRY_EVERY_S = 30.0
DEADLINE_S = 60.0


class CatalogReader:
    """Reads the catalog of one repository, with at most one restic process at a time. Its methods block."""

    def __init__(self, repository: Repository) -> None:
        self.repository = repository
        self.creating = asyncio.Lock()
        """Held while the repository is created. A backup and a copy may both be its first."""
        self._lock = threading.Lock()
        self._read_started_at = -math.inf
        self._result: Catalog | StorageError | None = None

    def read(self) -> Catalog:
        """Returns a catalog that includes all changes made before this call. Raises ``StorageError``."""
        called_at = time.monotonic()
        with self._lock:
            if self._read_started_at <= called_at:
                self._read_started_at = time.monotonic()
                try:
                    self._result = self._read()
                except StorageError as error:
                    self._result = error
            return self._last_result()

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

    def _refresh(self) -> None:
        with contextlib.suppress(StorageError):  # the next check reports it
            self.read()

    def _last_result(self) -> Catalog:
        result = self._result
        assert result is not None
        if isinstance(result, StorageError):
            raise result.with_traceback(None)
        return result

    def _read(self) -> Catalog:
        text = self.repository.run("snapshots", "--json", "--no-lock", deadline_s=DEADLINE_S)
        try:
            return catalog_of(rows_of(text))
        except msgspec.MsgspecError as error:
            storage = self.repository.storage
            raise ResticError(
                f"storage '{storage}': restic's list of snapshots is invalid: {error}"
            ) from None
