"""Reads the history from the database. In SQLite's WAL mode, this works while another thread writes."""

from __future__ import annotations

import contextlib
import json
import sqlite3
from collections.abc import Iterator, Sequence
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.store.revision import Revision

_ONE = """SELECT id, time, version, who, node, length(before), before FROM history
WHERE path = ? AND id = ?"""
_LIST = """SELECT id, time, version, who, node, length(before) FROM history
WHERE path = ? ORDER BY id DESC LIMIT ?"""
# The content after a change is the one before the file's next change, or else the present one.
_PAGE = """SELECT id, time, version, who, node, length(before), before, path, (
  SELECT CASE WHEN next.id IS NULL THEN (SELECT data FROM file WHERE path = own.path)
    ELSE (SELECT before FROM history WHERE id = next.id) END
  FROM (SELECT min(id) AS id FROM history WHERE path = own.path AND id > own.id) AS next)
FROM history AS own WHERE id < ? AND EXISTS (SELECT 1 FROM json_each(?) WHERE own.path GLOB value)
ORDER BY id DESC LIMIT ?"""
MAX_REVISIONS = 1000
PAGE_REVISIONS = 200
_PAGE_BYTES = 1 << 20


def read_history(database: Path, path: str, number: int = 0, limit: int = 100) -> tuple[Revision, ...]:
    """Returns up to ``limit`` revisions of ``path``, newest first and without their contents.

    If ``number`` is given, returns only that revision, including its content.

    Blocks on the disk, so don't call it in the event loop. Raises ``KvorumError`` if the database can't be
    read.
    """
    with _opened(database, path) as connection:
        query, argument = (_ONE, number) if number else (_LIST, max(1, min(limit, MAX_REVISIONS)))
        return tuple(Revision(*row) for row in connection.execute(query, (path, argument)))


def read_revisions(database: Path, patterns: Sequence[str], below: int) -> tuple[Revision, ...]:
    """Returns a page of ``Store.revisions``. Blocks and raises like ``read_history``."""
    page, size = [], 0
    with _opened(database, "/etc/pve") as connection:
        for row in connection.execute(_PAGE, (below or (1 << 63) - 1, json.dumps(patterns), PAGE_REVISIONS)):
            page.append(revision := Revision(*row))
            size += len(revision.before or b"") + len(revision.after or b"")
            if size >= _PAGE_BYTES:
                break
    return tuple(page)


@contextlib.contextmanager
def _opened(database: Path, path: str) -> Iterator[sqlite3.Connection]:
    try:
        uri = f"{database.resolve().as_uri()}?mode=ro"
        with contextlib.closing(sqlite3.connect(uri, uri=True, timeout=5)) as connection:
            yield connection
    except sqlite3.Error as error:
        raise KvorumError(f"can't read the history of '{path}' from '{database}': {error}") from error
