"""Reads and writes the store's SQLite database.

The database holds the files and directories, their history, and the newest view (the set of nodes that may
write).

Each change is a numbered record. A record is durable as soon as it is in the journal file. Later, the records
are copied to the database in batches. The database remembers the number of the last copied record. ``load``
reads the database and replays the journal on top of it.

New versions may add tables and keys, but must keep the meaning of the existing ones.
"""

from __future__ import annotations

import contextlib
import logging
import sqlite3
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.core.errors import KvorumError
from kvorum.store import set_aside
from kvorum.store.api import File
from kvorum.store.disk import folder, journal
from kvorum.store.disk.pruning import Pruning
from kvorum.store.protocol.entries import Stored
from kvorum.store.protocol.events import Record
from kvorum.store.protocol.messages import Origin, View
from kvorum.store.tree import Tree

log = logging.getLogger(__name__)

_FORMAT = 1

_SCHEMA = """
CREATE TABLE IF NOT EXISTS meta (key TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS file (path TEXT PRIMARY KEY, version INTEGER, mtime REAL, data BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS directory (path TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS origin (name TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS history (
  id INTEGER PRIMARY KEY, time REAL, version INTEGER, path TEXT, who TEXT, node TEXT, before BLOB);
CREATE INDEX IF NOT EXISTS history_path ON history (path, id);
"""


class DatabaseError(KvorumError):
    """The database can't be used. The message names the file."""


type Entry = tuple[int, Record]
"""A record with its sequence number in the journal."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Record] = msgspec.msgpack.Decoder(Record)


def encode(record: Record) -> bytes:
    """Returns a record as bytes for the journal.

    The field ``before`` holds the previous content of the changed files. It is left out, because
    ``_with_before`` can rebuild it from the database.
    """
    return _encoder.encode(replace(record, before=()) if record.before else record)


def journal_path(path: Path) -> Path:
    """Returns the path of the journal for the database ``path``."""
    return path.with_name(f"{path.name}-log")


def load(path: Path) -> Stored:
    """Read everything from the database, creating it if it does not exist.

    A damaged database is renamed to ``NAME.damaged-TIME`` and replaced by an empty one, and an error is
    logged. In a cluster, this node then gets the data back from the other nodes. A database on a read-only or
    full disk is read from a temporary copy.

    Raises ``DatabaseError`` if the file can't be opened, or was written by a newer version.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        return _read_or_read_copy(path)
    except OSError as error:
        raise DatabaseError(f"can't open the store's database '{path}': {error}") from error
    except (sqlite3.DatabaseError, msgspec.MsgspecError, journal.DamagedJournal) as error:
        if isinstance(error, sqlite3.OperationalError):
            raise DatabaseError(f"can't open the store's database '{path}': {error}") from error
        damaged_path = path.with_name(f"{path.name}.damaged-{int(time.time())}")
        log.error(
            "the store's database '%s' is damaged (%s); it was saved as '%s'", path, error, damaged_path.name
        )
        path.rename(damaged_path)
        for companion in (
            path.with_name(path.name + suffix) for suffix in ("-wal", "-shm", "-journal", "-log")
        ):
            if companion.exists():
                companion.rename(
                    damaged_path.with_name(damaged_path.name + companion.name.removeprefix(path.name))
                )
        return _read(path)


def _read_or_read_copy(path: Path) -> Stored:
    try:
        return _read(path)
    except (sqlite3.OperationalError, OSError):
        if folder.probe_write_error(path.parent) is None:
            raise
        with folder.temporary_copy(path) as copy:
            return _read(copy)


def _connect(path: Path) -> sqlite3.Connection:
    path.touch(mode=0o600)
    connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False, timeout=5)
    try:
        _configure(connection, path)
    except BaseException:
        connection.close()
        raise
    return connection


def _configure(connection: sqlite3.Connection, path: Path) -> None:
    if folder.copies_on_write(path.parent):
        # Don't use WAL on this file system. The WAL index is a mapped file, and writing to it causes SIGBUS
        # on a full disk. Exclusive locking lets SQLite switch out of WAL mode without mapping the index.
        connection.execute("PRAGMA locking_mode=EXCLUSIVE")
        connection.execute("PRAGMA journal_mode=PERSIST")
        connection.execute("PRAGMA locking_mode=NORMAL")
    else:
        connection.execute("PRAGMA journal_mode=WAL")
    connection.execute("PRAGMA synchronous=FULL")
    connection.execute("PRAGMA cache_size=-1024")
    connection.execute("PRAGMA journal_size_limit=4194304")


def _read(path: Path) -> Stored:
    with contextlib.closing(_connect(path)) as connection:
        check = connection.execute("PRAGMA quick_check(1)").fetchone()
        if check != ("ok",):
            raise sqlite3.DatabaseError(str(check[0]))
        connection.executescript(_SCHEMA)
        meta = dict(connection.execute("SELECT key, value FROM meta"))
        if int(meta.get("format", _FORMAT)) > _FORMAT:
            raise DatabaseError(
                f"the store's database '{path}' was written by a newer Kvorum; upgrade this node"
            )
        tree = Tree()
        directories = [row[0] for row in connection.execute("SELECT path FROM directory")]
        files = (File(*row) for row in connection.execute("SELECT path, data, version, mtime FROM file"))
        tree.patch((), directories, files)
        origins = {
            name: msgspec.msgpack.decode(value, type=Origin)
            for name, value in connection.execute("SELECT name, value FROM origin")
        }
        view = msgspec.msgpack.decode(meta["view"], type=View) if "view" in meta else View()
        version, last_view = int(meta.get("version", 0)), int(meta.get("last_view", 0))
        stored = Stored(tree, version, last_view, view, origins)
        for _, record in _unapplied_entries(journal.Scan(journal_path(path)), meta):
            apply_record(stored, record)
        return stored


def _unapplied_entries(scan: journal.Scan, meta: Mapping[str, object]) -> list[Entry]:
    generation, sequence = (int(str(meta.get(key, 0))) for key in ("life", "sequence"))
    return [(number, _decoder.decode(data)) for number, data in scan.waiting(generation, sequence)]


def _with_before(connection: sqlite3.Connection, entries: list[Entry]) -> list[Entry]:
    """Returns the entries with ``Record.before`` filled in. The journal does not store that field.

    The field holds the previous content of each changed file. This content comes from an earlier entry, or
    else from the database.
    """
    latest: dict[str, File | None] = {}

    def read(path: str) -> File | None:
        if path not in latest:
            query = "SELECT path, data, version, mtime FROM file WHERE path = ?"
            row = connection.execute(query, (path,)).fetchone()
            latest[path] = File(*row) if row else None
        return latest[path]

    completed: list[Entry] = []
    for sequence, record in entries:
        before = tuple(read(change.path) for change in record.changes)
        latest |= {change.path: change.file for change in record.changes}
        completed.append((sequence, replace(record, before=before)))
    return completed


def apply_record(stored: Stored, record: Record) -> None:
    """Update the loaded state ``stored`` with the changes in ``record``. The database is not changed."""
    stored.tree.patch(
        [change.path for change in record.changes if change.file is None and not change.directory],
        [change.path for change in record.changes if change.directory],
        [change.file for change in record.changes if change.file is not None],
    )
    stored.version, stored.last_view = record.version, record.last_view
    stored.view = record.view or stored.view
    if record.origins is not None:
        stored.origins = dict(record.origins)
    if record.origin is not None:
        stored.origins[record.origin[0]] = record.origin[1]


class Database:
    """Writes the database. All methods block, and may raise ``sqlite3.Error`` or ``OSError``.

    When ``commit`` returns, all records stored so far survive a power failure (synchronous=FULL).
    """

    def __init__(self, path: Path) -> None:
        """Open a database that ``load`` has already read. Raises ``sqlite3.Error`` and ``OSError``."""
        self._path = path
        self._connection = _connect(path)
        self._connection.executescript(_SCHEMA)  # on a full disk, ``load`` could not create the tables
        meta = dict(self._connection.execute("SELECT key, value FROM meta"))
        scan = journal.Scan(journal_path(path))
        # The journal may have a higher generation than the database, if an administrator removed or replaced
        # the database.
        self.generation = max(int(meta.get("life", 0)), scan.newest_generation) + 1
        """The journal's generation number for this run of the store. The first commit saves it."""
        self.waiting = _with_before(self._connection, _unapplied_entries(scan, meta))
        """The records that reached the journal, but not the database, before the store last stopped."""
        self.sequence = self.waiting[-1][0] if self.waiting else int(meta.get("sequence", 0))
        """The sequence number of the newest record found at startup, in the journal or in the database."""
        self._pruning = Pruning(self._connection)

    def close(self) -> None:
        """Close the file."""
        self._connection.close()

    def commit(self, entries: Sequence[Entry]) -> None:
        """Write the records in ``entries`` to the database in one transaction.

        Even without entries, this saves ``self.generation``. That number marks the journal's records from
        this run of the store.
        """
        for _, record in entries:
            if record.set_aside is True:
                # Until the commit, the database has the old files. So a crash here only repeats the step.
                kept = self._path.with_name(set_aside.folder_name(record.time, record.serial))
                set_aside.save(kept, record.changes, record.before)
        connection = self._connection
        connection.execute("BEGIN IMMEDIATE")
        try:
            self._write_records([record for _, record in entries])
            self._write_meta(entries)
            self._pruning.prune()
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            self._pruning.count()
            raise

    def _write_meta(self, entries: Sequence[Entry]) -> None:
        meta: dict[str, object] = {"format": _FORMAT, "life": self.generation}
        if entries:
            sequence, last = entries[-1]
            meta |= {"version": last.version, "last_view": last.last_view, "sequence": sequence}
        for _, record in entries:
            if record.view is not None:
                meta["view"] = msgspec.msgpack.encode(record.view)
        self._connection.executemany("INSERT OR REPLACE INTO meta VALUES (?, ?)", list(meta.items()))

    def _write_records(self, records: Sequence[Record]) -> None:
        """Write the final content of each changed path, and add each change of a file to the history."""
        connection = self._connection
        last_changes = {change.path: change for record in records for change in record.changes}
        files = [change.file for change in last_changes.values() if change.file is not None]
        connection.executemany("DELETE FROM directory WHERE path = ?", [(path,) for path in last_changes])
        deleted = [(path,) for path, change in last_changes.items() if change.file is None]
        connection.executemany("DELETE FROM file WHERE path = ?", deleted)
        directories = [(path,) for path, change in last_changes.items() if change.directory]
        connection.executemany("INSERT INTO directory VALUES (?)", directories)
        connection.executemany(
            "INSERT OR REPLACE INTO file (path, version, mtime, data) VALUES (?, ?, ?, ?)",
            [(file.path, file.version, file.mtime, file.data) for file in files],
        )
        revisions = [
            (
                record.time,
                record.version,
                change.path,
                record.who,
                record.node,
                before.data if before else None,
            )
            for record in records
            for change, before in zip(record.changes, record.before, strict=True)
            if change.file is not None or before is not None
        ]
        connection.executemany(
            "INSERT INTO history (time, version, path, who, node, before) VALUES (?, ?, ?, ?, ?, ?)",
            revisions,
        )
        for _, _, path, _, _, before in revisions:
            self._pruning.added(path, before)
        origins: dict[str, Origin] = {}
        for record in records:
            if record.origins is not None:
                connection.execute("DELETE FROM origin")
                origins = dict(record.origins)
            if record.origin is not None:
                origins[record.origin[0]] = record.origin[1]
        connection.executemany(
            "INSERT OR REPLACE INTO origin VALUES (?, ?)",
            [(name, msgspec.msgpack.encode(value)) for name, value in origins.items()],
        )
