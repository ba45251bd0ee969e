"""Tests which records the journal recovers after a crash."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.store.disk import journal
from kvorum.store.disk.journal import BLOCK_BYTES, HALF_BYTES, DamagedJournal, Journal


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "config.db-log"
    journal.allocate(path)
    return path


def corrupt(path: Path, block: int) -> None:
    with path.open("r+b") as file:
        file.seek(block * BLOCK_BYTES + 33)
        file.write(b"\xff" * 8)


def test_a_missing_journal_is_an_empty_one(tmp_path: Path) -> None:
    assert journal.Scan(tmp_path / "none").waiting(1, 0) == []


def test_a_journal_without_its_full_size_is_not_used(tmp_path: Path) -> None:
    (tmp_path / "short").write_bytes(b"x")
    with pytest.raises(FileNotFoundError):
        Journal(tmp_path / "short", 1)


def test_records_come_back_in_order_from_where_the_database_ends(path: Path) -> None:
    written = Journal(path, 3)
    for sequence in range(1, 6):
        assert written.append(sequence, sequence - 1, b"x" * 3000 * sequence)
    written.close()
    assert [number for number, _ in journal.Scan(path).waiting(3, 0)] == [1, 2, 3, 4, 5]
    assert journal.Scan(path).waiting(3, 3) == [(4, b"x" * 12000), (5, b"x" * 15000)]
    assert journal.Scan(path).waiting(3, 5) == []


def test_stale_records_of_an_earlier_run_are_not_read(path: Path) -> None:
    earlier = Journal(path, 1)
    for sequence in (1, 2, 3):
        earlier.append(sequence, 0, b"earlier")
    earlier.close()
    later = Journal(path, 2)
    later.append(2, 1, b"later")
    later.close()
    assert journal.Scan(path).waiting(2, 1) == [(2, b"later")]


def test_a_torn_unacknowledged_end_is_dropped(path: Path) -> None:
    written = Journal(path, 1)
    for sequence in (1, 2, 3):
        written.append(sequence, 1, b"record")
    written.close()
    corrupt(path, 1)  # record 2 is torn; record 3 is intact by chance
    assert journal.Scan(path).waiting(1, 0) == [(1, b"record")]


def test_a_corrupt_acknowledged_record_is_damage(path: Path) -> None:
    written = Journal(path, 1)
    for sequence in (1, 2, 3):
        written.append(sequence, sequence - 1, b"record")
    written.close()
    corrupt(path, 1)
    with pytest.raises(DamagedJournal, match="record 2 of"):
        journal.Scan(path).waiting(1, 0)


def test_both_halves_are_used_in_turn_and_never_before_the_database_has_them(path: Path) -> None:
    written = Journal(path, 1)
    large = b"x" * (HALF_BYTES // 2)
    assert written.append(1, 0, large) and not written.both_halves_used
    assert written.append(2, 1, large) and written.both_halves_used
    assert not written.append(3, 2, large)
    written.applied(1)
    assert written.append(3, 2, large)
    written.close()
    assert [number for number, _ in journal.Scan(path).waiting(1, 1)] == [2, 3]


def test_a_record_larger_than_a_half_is_not_taken(path: Path) -> None:
    written = Journal(path, 1)
    assert not written.append(1, 0, bytes(HALF_BYTES))
    written.close()


@settings(max_examples=60, deadline=None)
@given(
    sizes=st.lists(st.integers(0, 700_000), min_size=1, max_size=40),
    lag=st.integers(0, 5),
)
def test_whatever_the_sizes_nothing_that_the_database_lacks_is_overwritten(
    sizes: list[int], lag: int, tmp_path_factory: pytest.TempPathFactory
) -> None:
    path = tmp_path_factory.mktemp("journal") / "log"
    journal.allocate(path)
    written = Journal(path, 1)
    applied = 0
    for sequence, size in enumerate(sizes, 1):
        data = bytes([size % 251]) * size
        if not written.append(sequence, sequence - 1, data):
            applied = sequence - 1  # the database catches up
            written.applied(applied)
            assert written.append(sequence, sequence - 1, data)
        if sequence - applied > lag:
            applied = sequence - lag
            written.applied(applied)
        recovered = journal.Scan(path).waiting(1, applied)
        assert [number for number, _ in recovered] == list(range(applied + 1, sequence + 1))
        assert not recovered or recovered[-1][1] == data
    written.close()


def test_a_journal_that_finds_no_room_takes_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "log"
    write = os.pwrite

    def full(descriptor: int, data: bytes, offset: int) -> int:
        if offset:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[: len(data) // 2], offset)

    monkeypatch.setattr(os, "pwrite", full)
    with pytest.raises(OSError, match="No space left"):
        journal.allocate(path)
    assert path.stat().st_size == 0
