"""Deletes old revisions from the store's history of files. Limits the history's size per file and in total.

Pruning runs at every commit of the database, so it must be cheap. Three things keep it cheap:

- The history's row count and size are kept in memory.
- Rows are deleted in the order of their ids, lowest first.
- A file's limit is checked only after that file has gained new revisions.
"""

from __future__ import annotations

import sqlite3
import time
from collections import Counter

HISTORY_DAYS = 7
REVISIONS_PER_FILE = 100
"""The number of revisions kept per file. The limit stops a frequently changed file from pushing other files
out of the history.
"""
_PRUNE_AFTER_REVISIONS = 25
"""The number of new revisions after which a file's history is pruned to ``REVISIONS_PER_FILE``."""
HISTORY_ROWS = 20_000
HISTORY_BYTES = 64 << 20
_BATCH_ROWS = 256
_AGE_CHECK_SECONDS = 3600.0
"""Seconds between two checks for revisions that are too old."""


class Pruning:
    """Enforces the limits on one database's history. Every method may raise ``sqlite3.Error``."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._added: Counter[str] = Counter()
        """Maps each path to the number of revisions that it has gained since its history was last pruned."""
        self._due_paths: set[str] = set()
        """The paths that have gained so many revisions that their history is due for pruning."""
        self._age_checked_at = 0.0
        self._rows, self._bytes = 0, 0
        connection.execute(
            """DELETE FROM history WHERE id IN (SELECT id FROM (
              SELECT id, row_number() OVER (PARTITION BY path ORDER BY id DESC) AS place FROM history)
              WHERE place > ?)""",
            (REVISIONS_PER_FILE,),
        )
        self.count()
        self.prune()

    def count(self) -> None:
        """Recount the history's rows and bytes. This is needed at the start and after a rollback."""
        count_query = "SELECT count(*), coalesce(sum(length(before)), 0) FROM history"
        self._rows, self._bytes = self._connection.execute(count_query).fetchone()

    def added(self, path: str, before: bytes | None) -> None:
        """Count a new revision of ``path`` in the history. ``before`` is the file's previous content."""
        self._added[path] += 1
        if self._added[path] >= _PRUNE_AFTER_REVISIONS:
            self._due_paths.add(path)
        self._rows += 1
        self._bytes += len(before) if before is not None else 0

    def prune(self) -> None:
        """Delete the revisions that exceed the limits or are too old."""
        while self._due_paths:
            path = self._due_paths.pop()
            del self._added[path]
            self._prune_file(path)
        if len(self._added) > HISTORY_ROWS:
            self._added.clear()
        now = time.time()
        cutoff = now - HISTORY_DAYS * 86400 if now >= self._age_checked_at + _AGE_CHECK_SECONDS else 0.0
        while self._rows > HISTORY_ROWS or self._bytes > HISTORY_BYTES or cutoff:
            if not self._prune_oldest(cutoff):
                break
        if cutoff:
            self._age_checked_at = now

    def _prune_file(self, path: str) -> None:
        query = "SELECT id FROM history WHERE path = ? ORDER BY id DESC LIMIT 1 OFFSET ?"
        row = self._connection.execute(query, (path, REVISIONS_PER_FILE)).fetchone()
        if row is None:
            return
        parameters = (path, row[0])
        count_query = (
            "SELECT count(*), coalesce(sum(length(before)), 0) FROM history WHERE path = ? AND id <= ?"
        )
        rows, size = self._connection.execute(count_query, parameters).fetchone()
        self._connection.execute("DELETE FROM history WHERE path = ? AND id <= ?", parameters)
        self._rows, self._bytes = self._rows - rows, self._bytes - size

    def _prune_oldest(self, cutoff: float) -> bool:
        """Delete one batch of the oldest revisions. Returns ``False`` if there was nothing to delete.

        A revision is deleted if the history is too large, or if it was made before the Unix time ``cutoff``.
        """
        query = "SELECT id, time, coalesce(length(before), 0) FROM history ORDER BY id LIMIT ?"
        rows, size, last_id = self._rows, self._bytes, None
        for row_id, changed_at, length in self._connection.execute(query, (_BATCH_ROWS,)).fetchall():
            if rows <= HISTORY_ROWS and size <= HISTORY_BYTES and changed_at >= cutoff:
                break
            rows, size, last_id = rows - 1, size - length, row_id
        if last_id is None:
            return False
        self._connection.execute("DELETE FROM history WHERE id <= ?", (last_id,))
        self._rows, self._bytes = rows, size
        return True
