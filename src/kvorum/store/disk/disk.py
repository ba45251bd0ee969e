"""Writes the store's records to disk: to the journal at once, and to the database soon after.

Invariant: after ``synced(serial)``, everything up to that record survives a power failure.

- Records that arrive during a sync of the journal share the next sync.
- When writes pause briefly, a thread moves the records into SQLite, many in one transaction. An idle store
  writes nothing.
- Records that don't fit into the journal go straight to SQLite. All records do so while there is no journal,
  as on a full disk. Such records are reported as synced when SQLite has them.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from kvorum.store.disk import database
from kvorum.store.disk.checkpointer import Checkpointer
from kvorum.store.disk.flush import Flusher
from kvorum.store.disk.folder import PASSING
from kvorum.store.disk.journal import Journal
from kvorum.store.protocol import Record
from kvorum.store.tuning.kernel_flusher import flusher

log = logging.getLogger(__name__)


class Disk:
    """Writes records. ``write`` never blocks, and the callbacks run in the event loop."""

    def __init__(
        self,
        path: Path,
        synced: Callable[[int], None],
        failed: Callable[[str], None],
        refused: Callable[[str], None],
    ) -> None:
        """Open the database at ``path`` for writing. ``database.load`` must have read it first.

        - ``synced(serial)`` reports that all records up to ``serial`` are on disk.
        - ``failed(message)`` reports a broken disk. From then on, nothing is written or reported as synced.
        - ``refused(message)`` reports that the disk is full or that another program has locked the database.
          The write is retried every second, and ``synced`` is called when it succeeds.
        """
        self._path = path
        self._tell_synced, self._tell_failed, self._tell_refused = synced, failed, refused
        self._loop = asyncio.get_running_loop()
        self._checkpointer = Checkpointer(path, self._taken, self._failed, self._refused)
        self._journal: Journal | None = None
        self._flusher: Flusher = flusher()
        self._flushing = False
        self._sequence = self._checkpointer.sequence
        self._appended = self._flushed = (self._sequence, 0)
        """The (sequence, serial) of the last record that was appended to the journal, and of the last record
        that was synced in the journal."""
        self._direct = self._sequence
        """The sequence of the last record that bypassed the journal, or 0 once the database has stored it. At
        the start, the records of the previous journal are treated as if they had bypassed the journal."""
        self._promised = 0
        self._refusing = False
        self._broken = False

    def write(self, record: Record) -> None:
        """Write a record. Call ``flush`` afterwards; the ``synced`` callback reports when it is on disk."""
        self._sequence += 1
        here = (self._sequence, record.serial)
        if self._journal is not None and not self._direct and self._append(self._journal, record):
            self._appended = here
            self._checkpointer.put(self._sequence, record, at_once=self._journal.crowded)
        else:
            self._direct = self._sequence
            self._checkpointer.put(self._sequence, record, at_once=True)

    def flush(self) -> None:
        """Start to sync the journal. If a sync is already running, the next one starts when it ends."""
        if self._journal is not None and not self._flushing and self._flushed[0] < self._appended[0]:
            self._flushing, upto = True, self._appended
            self._flusher.start(self._journal.descriptor, lambda error: self._ended(upto, error))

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
            return Journal(database.journal_path(self._path), self._checkpointer.life)
        except OSError as error:
            log.debug("can't open the journal next to '%s' now: %s", self._path, error)
            return None

    def _append(self, journal: Journal, record: Record) -> bool:
        try:
            return journal.append(self._sequence, self._flushed[0], database.encode(record))
        except OSError as error:
            if error.errno in PASSING:
                return False  # the record goes to the database, which reports a full disk itself
            self._failed(f"can't write the store's journal next to '{self._path}': {error}")
            return False

    def _ended(self, upto: tuple[int, int], error: OSError | None) -> None:
        self._flushing = False
        if error is not None:
            self._failed(f"can't sync the store's journal next to '{self._path}': {error}")
            return
        self._flushed = max(self._flushed, upto)
        self.flush()
        self._promise(upto[1])

    # Callbacks of the database's thread

    def _taken(self, sequence: int, serial: int) -> None:
        self._refusing = False
        if self._journal is None:
            self._journal = self._open_journal()
        if self._journal is not None:
            self._journal.applied(sequence)
        if self._direct <= sequence:
            self._direct = 0
        self._flushed = max(self._flushed, (sequence, serial))
        self._promise(serial)

    def _refused(self, sentence: str) -> None:
        self._refusing = True
        self._tell_refused(sentence)

    def _failed(self, sentence: str) -> None:
        if not self._broken:
            self._broken = True
            self._tell_failed(sentence)

    def _promise(self, serial: int) -> None:
        """Report the highest synced serial, unless the database refuses writes or the disk is broken."""
        self._promised = max(self._promised, serial)
        if not self._refusing and not self._broken:
            self._tell_synced(self._promised)
