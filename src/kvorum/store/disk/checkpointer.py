"""Moves records from the journal into the database. A thread commits them in batches."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import errno
import logging
import queue
import sqlite3
import threading
from collections.abc import Callable
from pathlib import Path

from kvorum.core import malloc_trim
from kvorum.store.disk.database import Database, Entry, journal_path
from kvorum.store.disk.folder import TEMPORARY_ERRORS, probe_write_error, temporary_copy
from kvorum.store.disk.journal import allocate
from kvorum.store.protocol.events import Record

log = logging.getLogger(__name__)

PAUSE_SECONDS = 0.2
"""How long to wait for more records before waking the thread that writes the database, in seconds.

Records are batched because waking the thread costs more than storing a record.
"""
BATCH = 256
"""When this many records are waiting, the thread that writes the database is woken at once."""
IDLE_SECONDS = 2.0
"""How many seconds to wait before returning free memory to the kernel.

Large records leave unused pages on the heap. The wait starts when a batch of records is passed to the thread
that writes the database.
"""
RETRY_SECONDS = 1.0
_LOCKED = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)
_FSYNC_ERRORS = (sqlite3.SQLITE_IOERR_FSYNC, sqlite3.SQLITE_IOERR_DIR_FSYNC)
"""SQLite's error codes for a failed sync.

These errors are fatal, because the kernel may have dropped any of the unwritten data.
"""

type Settled = concurrent.futures.Future[None]
type Batch = list[Entry]


class _Close:
    """Asks the thread to stop."""


class _Idle:
    """Tells the thread that the store is idle."""


class Checkpointer:
    """Queues records, and commits them to the database in a thread. The callbacks run in the event loop."""

    def __init__(
        self,
        path: Path,
        on_committed: Callable[[int, int], None],
        on_failed: Callable[[str], None],
        on_refused: Callable[[str], None],
    ) -> None:
        """Open the database, and start the thread that commits the journal's records to it.

        The thread first commits any records left over from the store's previous run. It has three callbacks:

        - ``on_committed(sequence, serial)`` reports the last record of each commit. ``sequence`` is the
          record's number in the journal. ``serial`` is its number in this run, or 0 for a leftover record.
        - ``on_failed(message)`` reports that the thread has stopped with an error.
        - ``on_refused(message)`` reports that the disk temporarily refuses writes.
        """
        self._path = path
        self._on_committed, self._on_failed, self._on_refused = on_committed, on_failed, on_refused
        self._loop = asyncio.get_running_loop()
        self._database, self.generation, self.sequence = self._open()
        self._journal_allocated = False
        self._queued: Batch = []
        self._last_queued_at = 0.0
        """The arrival time of the latest record, by the event loop's clock."""
        self._pause_timer_running = False
        self._idle_timer: asyncio.TimerHandle | None = None
        self._queue: queue.SimpleQueue[Batch | Settled | _Close | _Idle] = queue.SimpleQueue()
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="store-database", daemon=True)
        self._thread.start()

    def _open(self) -> tuple[Database | None, int, int]:
        """Open the database. Returns (database, generation, sequence).

        ``generation`` is a new number that marks the journal's records from this run of the store.
        ``sequence`` is the number of the newest existing record.

        ``database`` is ``None`` if it can't be opened because its disk is full or read-only. The two numbers
        are then read from a temporary copy of the database.
        """
        try:
            database = Database(self._path)
        except (OSError, sqlite3.OperationalError):
            if probe_write_error(self._path.parent) is None:
                raise
            with temporary_copy(self._path) as copy, contextlib.closing(Database(copy)) as snapshot:
                return None, snapshot.generation, snapshot.sequence
        return database, database.generation, database.sequence

    def put(self, sequence: int, record: Record, *, at_once: bool) -> None:
        """Queue a record. With ``at_once``, pass it to the thread without waiting for further records."""
        self._queued.append((sequence, record))
        if at_once or len(self._queued) >= BATCH:
            self._submit_batch()
            return
        self._last_queued_at = self._loop.time()
        if not self._pause_timer_running:
            self._pause_timer_running = True
            self._loop.call_later(PAUSE_SECONDS, self._on_pause_timer)

    def _on_pause_timer(self) -> None:
        remaining_s = self._last_queued_at + PAUSE_SECONDS - self._loop.time()
        self._pause_timer_running = bool(self._queued) and remaining_s > 0
        if self._pause_timer_running:
            self._loop.call_later(remaining_s, self._on_pause_timer)
        else:
            self._submit_batch()

    def _on_idle(self) -> None:
        self._idle_timer = None
        if not self._queued:  # otherwise the next batch starts the timer again
            self._queue.put(_Idle())

    def _submit_batch(self) -> None:
        if self._queued:
            self._queue.put(self._queued)
            self._queued = []
            if self._idle_timer is None:
                self._idle_timer = self._loop.call_later(IDLE_SECONDS, self._on_idle)

    def settle(self) -> Settled:
        """Returns a future that completes when all records queued so far are in the database."""
        future: Settled = concurrent.futures.Future()
        self._submit_batch()
        self._queue.put(future)
        return future

    def close(self) -> None:
        """Ask the thread that writes the database to commit the queued records and then stop.

        If the disk refuses the commit, the thread does not retry, and the records stay in the journal.
        """
        self._closing.set()
        self._submit_batch()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._queue.put(_Close())

    def join(self, timeout: float) -> None:
        """Wait for the thread to stop, at most ``timeout`` seconds."""
        self._thread.join(timeout)

    def _run(self) -> None:
        try:
            if self._commit(None):
                while self._commit_next_batch():
                    pass
        except (OSError, sqlite3.Error) as error:
            self._call_in_loop(self._on_failed, f"can't write the store's database '{self._path}': {error}")
        finally:
            if self._database is not None:
                self._database.close()

    def _commit_next_batch(self) -> bool:
        """Wait for the next batch of records and commit it. Returns ``False`` when the thread has to stop."""
        entries: Batch = []
        waiters: list[Settled] = []
        closing = False
        while not closing and (not entries or not self._queue.empty()) and len(entries) < BATCH:
            item = self._queue.get()
            if isinstance(item, _Close):
                closing = True
            elif isinstance(item, concurrent.futures.Future):
                waiters.append(item)
                break
            elif isinstance(item, _Idle):
                malloc_trim.release_free_memory()
            else:
                entries += item
        committed = not entries or self._commit(entries)
        for future in waiters:
            if future.set_running_or_notify_cancel():  # the caller may have stopped waiting
                future.set_result(None)
        return committed and not closing

    def _commit(self, entries: Batch | None) -> bool:
        """Write the entries to the database in one transaction. Returns whether they were written.

        If the disk is full or read-only, or the database is locked, the write is retried every second.
        Closing the store ends the retries, and the result is then ``False``. Other errors are raised.

        At startup, the journal may still hold records that never reached the database. Pass ``None`` as
        ``entries`` to write those records.
        """
        # Serials restart at 1 in each run of the store. So report 0 for records left by the previous run,
        # whose serials would be mistaken for new ones.
        serial = entries[-1][1].serial if entries else 0
        reported = False
        while True:
            try:
                if self._database is None:
                    self._database = Database(self._path)
                entries = self._database.waiting if entries is None else entries
                self._database.commit(entries)
            except (OSError, sqlite3.OperationalError) as error:
                message = self._temporary_error_message(error)
                if not message:
                    raise
                if not reported:
                    self._call_in_loop(self._on_refused, message)
                reported = True
                if self._closing.wait(RETRY_SECONDS):
                    return False
            else:
                self._allocate_journal()
                sequence = entries[-1][0] if entries else self.sequence
                self._call_in_loop(self._on_committed, sequence, serial)
                return True

    def _allocate_journal(self) -> None:
        """Allocate the journal file if necessary.

        Until this succeeds, records go straight to the database.
        """
        if not self._journal_allocated:
            try:
                allocate(journal_path(self._path))
                self._journal_allocated = True
            except OSError as error:
                log.warning(
                    "can't create the journal next to '%s', so changes go straight to the database, which is "
                    "slower: %s",
                    self._path,
                    error,
                )

    def _temporary_error_message(self, error: OSError | sqlite3.OperationalError) -> str:
        """Returns a message for the administrator if the error is temporary, or "" if it is fatal.

        A temporary error, such as a full disk, can be fixed without restarting the store.
        """
        if isinstance(error, sqlite3.OperationalError):
            if error.sqlite_errorcode & 0xFF in _LOCKED:
                return f"another program keeps the store's database '{self._path}' locked"
            if error.sqlite_errorcode in _FSYNC_ERRORS:
                return ""
            full = error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_FULL
            number = errno.ENOSPC if full else getattr(probe_write_error(self._path.parent), "errno", 0)
        else:
            number = error.errno or 0
        return (
            f"can't write the store's database '{self._path}': {TEMPORARY_ERRORS[number]}"
            if number in TEMPORARY_ERRORS
            else ""
        )

    def _call_in_loop(self, callback: Callable[..., None], *values: object) -> None:
        try:
            self._loop.call_soon_threadsafe(callback, *values)
        except RuntimeError:
            log.debug("the event loop is closed already")
