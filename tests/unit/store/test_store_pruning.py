"""Tests pruning the history."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.store import Change, File
from kvorum.store.disk.database import Database, load
from kvorum.store.disk.pruning import REVISIONS_PER_FILE
from kvorum.store.protocol.events import Record


class Past:
    """A database, with access to its history."""

    def __init__(self, path: Path) -> None:
        load(path)
        self.database = Database(path)
        self.reading = sqlite3.connect(path)
        self.number = 0

    def change(self, path: str, count: int = 1, *, days_ago: float = 0.0, before: bytes = b"x") -> None:
        entries = []
        for _ in range(count):
            self.number += 1
            now = Change(self.number, path, File(path, b"now", self.number, 0.0))
            old_file = File(path, before, 1, 0.0)
            when = time.time() - days_ago * 86400
            entries.append(
                (self.number, Record(self.number, self.number, 1, None, (now,), (old_file,), time=when))
            )
        self.database.commit(entries)

    def revision_counts(self) -> dict[str, int]:
        counted = self.reading.execute("SELECT path, count(*) FROM history GROUP BY path").fetchall()
        pruning = self.database._pruning
        total = "SELECT count(*), coalesce(sum(length(before)), 0) FROM history"
        assert (pruning._rows, pruning._bytes) == self.reading.execute(total).fetchone(), (
            "the counters match the database"
        )
        return dict(counted)


@pytest.fixture
def past(tmp_path: Path) -> Iterator[Past]:
    past = Past(tmp_path / "config.db")
    yield past
    past.reading.close()
    past.database.close()


def test_a_chatty_file_does_not_push_out_the_history_of_others(past: Past) -> None:
    past.change("quiet")
    past.change("chatty", 250)
    assert past.revision_counts() == {"chatty": REVISIONS_PER_FILE, "quiet": 1}
    for _ in range(24):
        past.change("chatty")
    assert past.revision_counts() == {"chatty": REVISIONS_PER_FILE + 24, "quiet": 1}, (
        "the ages are not checked yet"
    )
    past.change("chatty")
    assert past.revision_counts() == {"chatty": REVISIONS_PER_FILE, "quiet": 1}


@pytest.mark.xfail(strict=True, reason="locks and scheduled snapshots use up the revisions of a file")
def test_a_guest_s_change_outlasts_three_days_of_hourly_snapshots(past: Past) -> None:
    path = "nodes/n1/lxc/200.conf"
    past.change(path, before=b"memory: 512\n")
    for _ in range(3 * 24):
        for before in (b"memory: 256\n", b"lock: snapshot\nmemory: 256\n"):
            past.change(path, before=before)
    assert (b"memory: 512\n",) in past.reading.execute("SELECT before FROM history").fetchall()


def test_excess_history_is_pruned_at_the_start(tmp_path: Path, past: Past) -> None:
    past.change("chatty", 100)
    for _ in range(24):
        past.change("chatty")
    reopened = Database(tmp_path / "config.db")
    assert past.reading.execute("SELECT count(*) FROM history").fetchone() == (REVISIONS_PER_FILE,)
    reopened.close()
    past.database._pruning.count()


def test_the_oldest_changes_go_where_they_are_too_many(past: Past, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.store.disk.pruning.HISTORY_ROWS", 600)
    for number in range(40):
        past.change(f"f{number}", 20)
    assert past.revision_counts() == {f"f{number}": 20 for number in range(10, 40)}


def test_the_oldest_changes_go_where_they_are_too_large(past: Past, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.store.disk.pruning.HISTORY_BYTES", 10_000)
    past.change("small", 5, before=b"")
    past.change("large", before=bytes(9_990))
    assert past.revision_counts() == {"small": 5, "large": 1}
    past.change("other", before=bytes(11))
    assert past.revision_counts() == {"other": 1}


def test_changes_of_more_than_seven_days_ago_go(past: Past) -> None:
    past.change("old", 300, days_ago=7.1)
    past.change("new", days_ago=6.9)
    past.database._pruning._age_checked_at = 0.0
    past.change("now")
    assert past.revision_counts() == {"new": 1, "now": 1}


def test_a_commit_that_was_taken_back_counts_for_nothing(past: Past, monkeypatch: pytest.MonkeyPatch) -> None:
    past.change("a", 3)

    def full(_: object, __: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    with monkeypatch.context() as broken:
        broken.setattr(Database, "_write_meta", full)
        with pytest.raises(sqlite3.OperationalError):
            past.change("a", 7)
    assert past.revision_counts() == {"a": 3}
