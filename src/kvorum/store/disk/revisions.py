"""Reads a file's history from the database. In SQLite's WAL mode, this works while another thread writes."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.store.ipc.messages import Revision

_ONE = """SELECT id, time, version, who, node, length(before), before FROM history
WHERE path = ? AND id = ?"""
_LIST = """SELECT id, time, version, who, node, length(before) FROM history
WHERE path = ? ORDER BY id DESC LIMIT ?"""
MAX_REVISIONS = 1000


def read_history(database: Path, path: str, number: int = 0, limit: int = 100) -> tuple[Revision, ...]:
    """Returns up to ``limit`` revisions of ``path``, newest first and without their contents.

    If ``number`` is given, returns only that revision, including its content.

    Blocks on the disk, so don't call it in the event loop. Raises ``KvorumError`` if the database can't be
    read.
    """
    try:
        uri = f"{database.resolve().as_uri()}?mode=ro"
        with contextlib.closing(sqlite3.connect(uri, uri=True, timeout=5)) as connection:
            query, argument = (_ONE, number) if number else (_LIST, max(1, min(limit, MAX_REVISIONS)))
            rows = connection.execute(query, (path, argument))
            return tuple(Revision(*row) for row in rows)
    except sqlite3.Error as error:
        raise KvorumError(f"can't read the history of '{path}' from '{database}': {error}") from error
