"""Writes the store's records to disk: to the journal at once, and to the database soon after.

A record describes one change of the store. Each record has two numbers. Its *serial* comes from the class
``Replica``, and begins at 1 whenever the store starts. Its *sequence number* comes from this module, and
continues across restarts.

Invariant: once the callback ``on_synced(serial)`` is called, all records up to that serial survive a power
failure.

- Records that arrive during a sync of the journal share the next sync.
- When writes pause briefly, a thread moves the records into SQLite, many in one transaction. An idle store
  writes nothing.
- If the journal is full or missing, a record goes straight to SQLite, and counts as synced once SQLite has
  committed it. The journal can be missing if the disk was too full to create it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from kvorum.store.disk import database
from kvorum.store.disk.checkpointer import Checkpointer
from kvorum.store.disk.flush import Flusher
from kvorum.store.disk.folder import TEMPORARY_ERRORS
from kvorum.store.disk.journal import Journal
from kvorum.store.disk.kernel_flusher import flusher
from kvorum.store.protocol.events import Record

log = logging.getLogger(__name__)


class Disk:
    """Writes the store's records to the journal and the database.

    ``write`` never blocks. The callbacks that are passed to the constructor run in the event loop.
    """

    def __init__(
        self,
        path: Path,
        on_synced: Callable[[int], None],
        on_failed: Callable[[str], None],
        on_refused: Callable[[str], None],
    ) -> None:
        """Open the database at ``path`` for writing. ``database.load`` must have read it first.

        - ``on_synced(serial)`` reports that all records are on disk whose ``Record.serial`` is at most
          ``serial``.
        - ``on_failed(message)`` reports a broken disk. From then on, no record is reported as synced.
        - ``on_refused(message)`` reports that the disk is full or read-only, or that another program has
          locked the database. The write is retried every second, and ``on_synced`` is called when it
          succeeds.
        """
        self._path = path
        self._on_synced, self._on_failed, self._on_refused = on_synced, on_failed, on_refused
        self._checkpointer = Checkpointer(
            path, self._on_checkpointed, self._report_failed, self._report_refused
        )
        self._journal: Journal | None = None
        self._flusher: Flusher = flusher()
        self._flushing = False
        self._sequence = self._checkpointer.sequence
        self._appended = self._flushed = (self._sequence, 0)
        """``_appended`` identifies the last record that was written to the journal. ``_flushed`` identifies
        the last record that is known to be safely on disk.

        Each is a pair of the record's two numbers, which the module's docstring explains: its sequence number
        and its ``Record.serial``.
        """
        # The journal may still hold records from the store's previous run. Don't overwrite them before the
        # database has them.
        self._bypass_until = self._sequence
        """New records bypass the journal until the database has the record with this sequence number.

        Whenever a record goes straight to the database, its number is stored here. The value becomes 0 when
        the database has caught up.
        """
        self._synced_serial = 0
        self._refusing = False
        self._broken = False

    def write(self, record: Record) -> None:
        """Write a record without syncing it. Call ``flush`` afterwards.

        The ``on_synced`` callback reports when the record is on disk.
        """
        self._sequence += 1
        position = (self._sequence, record.serial)
        if self._journal is not None and not self._bypass_until and self._append(self._journal, record):
            self._appended = position
            self._checkpointer.put(self._sequence, record, at_once=self._journal.both_halves_used)
        else:
            self._bypass_until = self._sequence
            self._checkpointer.put(self._sequence, record, at_once=True)

    def flush(self) -> None:
        """Start syncing the journal to disk. If a sync is already running, the new sync starts after it."""
        if self._journal is not None and not self._flushing and self._flushed[0] < self._appended[0]:
            self._flushing, position = True, self._appended
            self._flusher.start(self._journal.descriptor, lambda error: self._on_flushed(position, error))

    async def settle(self) -> None:
        """Wait until the database has every record written so far. Call it before reading the history."""
        async with asyncio.timeout(10):
            await asyncio.wrap_future(self._checkpointer.settle())

    async def close(self, timeout: float = 10.0) -> None:
        """Write the remaining records and close the files. Waits at most ``timeout`` seconds."""
        self._checkpointer.close()
        await asyncio.to_thread(self._checkpointer.join, timeout)
        self._flusher.close()
        if self._journal is not None and not self._flushing:
            self._journal.close()

    # The journal

    def _open_journal(self) -> Journal | None:
        try:
            return Journal(database.journal_path(self._path), self._checkpointer.generation)
        except OSError as error:
            log.debug("can't open the journal next to '%s' now: %s", self._path, error)
            return None

    def _append(self, journal: Journal, record: Record) -> bool:
        try:
            return journal.append(self._sequence, self._flushed[0], database.encode(record))
        except OSError as error:
            if error.errno in TEMPORARY_ERRORS:
                return False  # the record goes to the database, which reports a full disk itself
            self._report_failed(f"can't write the store's journal next to '{self._path}': {error}")
            return False

    def _on_flushed(self, position: tuple[int, int], error: OSError | None) -> None:
        self._flushing = False
        if error is not None:
            self._report_failed(f"can't sync the store's journal next to '{self._path}': {error}")
            return
        self._flushed = max(self._flushed, position)
        self.flush()
        self._report_synced(position[1])

    # Callbacks of the database's thread

    def _on_checkpointed(self, sequence: int, serial: int) -> None:
        self._refusing = False
        if self._journal is None:
            self._journal = self._open_journal()
        if self._journal is not None:
            self._journal.applied(sequence)
        if self._bypass_until <= sequence:
            self._bypass_until = 0
        self._flushed = max(self._flushed, (sequence, serial))
        self._report_synced(serial)

    def _report_refused(self, message: str) -> None:
        self._refusing = True
        self._on_refused(message)

    def _report_failed(self, message: str) -> None:
        if not self._broken:
            self._broken = True
            self._on_failed(message)

    def _report_synced(self, serial: int) -> None:
        """Report through ``on_synced`` that all records up to the number ``serial`` are on disk.

        If an earlier call passed a higher number, that number is reported instead. Nothing is reported while
        the database refuses writes, or after the disk has failed.
        """
        self._synced_serial = max(self._synced_serial, serial)
        if not self._refusing and not self._broken:
            self._on_synced(self._synced_serial)
