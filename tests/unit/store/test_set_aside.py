"""Tests that a node's disk keeps the files that an adoption replaces."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from pathlib import Path

import pytest

from kvorum.store import Change, File, set_aside
from kvorum.store.disk import database, journal
from kvorum.store.disk.database import Database, load
from kvorum.store.protocol.events import Record
from kvorum.store.set_aside import Differences

OLD = {
    "same": b"1",
    "user.cfg": b"old",
    "priv/token.cfg": b"\xffsecret",
    "nodes/n2/qemu-server/300.conf": b"",
}
NEW = {"same": b"1", "user.cfg": b"new", "added": b"2"}
KEPT = {path: data for path, data in OLD.items() if path != "same"}


def replacing(old: dict[str, bytes], new: dict[str, bytes], serial: int, *, outranked: bool) -> Record:
    def file(files: dict[str, bytes], path: str) -> File | None:
        return File(path, files[path], serial, 1.0) if path in files else None

    paths = sorted({*old, *new})
    changes = tuple(Change(serial, path, file(new, path)) for path in paths)
    before = tuple(file(old, path) for path in paths)
    return Record(serial, serial, 1, changes=changes, before=before, set_aside=outranked)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A database with the files ``OLD``."""
    load(tmp_path / "config.db")
    commit(tmp_path / "config.db", replacing({}, OLD, 1, outranked=False))
    return tmp_path / "config.db"


def commit(path: Path, record: Record) -> None:
    with contextlib.closing(Database(path)) as opened:
        opened.commit([(record.serial, record)])


def contents(folder: Path) -> dict[str, bytes]:
    files = folder / set_aside.FILES
    return {str(file.relative_to(files)): file.read_bytes() for file in files.rglob("*") if file.is_file()}


def stored(path: Path) -> dict[str, bytes]:
    return {file.path: file.data for file in load(path).tree.files()}


def test_the_replaced_files_are_kept_for_root_alone(path: Path) -> None:
    commit(path, replacing(OLD, NEW, 2, outranked=True))
    ((folder, differences),) = set_aside.saved(path).items()
    assert differences == Differences(
        ("nodes/n2/qemu-server/300.conf", "priv/token.cfg"), ("user.cfg",), ("added",)
    )
    assert contents(folder) == KEPT and stored(path) == NEW
    assert {stat.S_IMODE(each.stat().st_mode) for each in (folder, *folder.rglob("*"))} == {0o700, 0o600}


@pytest.mark.parametrize(
    ("new", "outranked"), [(NEW, False), (OLD, True)], ids=["no adoption", "no difference"]
)
def test_nothing_is_kept_without_a_reason(path: Path, new: dict[str, bytes], outranked: bool) -> None:
    commit(path, replacing(OLD, new, 2, outranked=outranked))
    assert not list(path.parent.glob("*before-adoption*"))


def test_a_failure_at_each_sync_keeps_the_old_files_until_they_are_saved(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    record, fsync, allowed, left = replacing(OLD, NEW, 2, outranked=True), os.fsync, 0, 0

    def failing(descriptor: int) -> None:
        nonlocal left
        left -= 1
        if left < 0:
            raise OSError(errno.ENOSPC, "full")
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", failing)
    while stored(path) == OLD:
        assert all(contents(folder) == KEPT for folder in set_aside.saved(path))
        left, allowed = allowed, allowed + 1
        with contextlib.suppress(OSError):
            commit(path, record)
    assert allowed > len(KEPT) and stored(path) == NEW
    assert [contents(folder) for folder in path.parent.glob("*before-adoption*")] == [KEPT]


def test_the_files_are_kept_after_a_crash_that_left_the_record_in_the_journal(path: Path) -> None:
    journal.allocate(database.journal_path(path))
    with contextlib.closing(Database(path)) as opened:
        opened.commit([])
        with contextlib.closing(journal.Journal(database.journal_path(path), opened.generation)) as log:
            assert log.append(2, 1, database.encode(replacing(OLD, NEW, 2, outranked=True)))
    assert stored(path) == NEW
    with contextlib.closing(Database(path)) as opened:
        opened.commit(opened.waiting)
    assert [contents(folder) for folder in set_aside.saved(path)] == [KEPT]


def test_a_second_return_leaves_the_first_folder_alone(path: Path) -> None:
    commit(path, replacing(OLD, NEW, 2, outranked=True))
    commit(path, replacing(NEW, OLD, 3, outranked=True))
    assert [contents(folder) for folder in set_aside.saved(path)] == [
        KEPT,
        {"user.cfg": b"new", "added": b"2"},
    ]


def test_the_longest_path_of_the_store_is_kept(path: Path) -> None:
    longest = "/".join(["ü" * 120] * 17)
    assert len(longest.encode()) == 4096
    commit(path, replacing({longest: b"x"}, {}, 2, outranked=True))
    assert [differences.removed for differences in set_aside.saved(path).values()] == [(longest,)]
