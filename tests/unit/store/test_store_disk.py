"""Tests writing records to the store's database and journal, and reading the nodes from corosync.conf."""

from __future__ import annotations

import asyncio
import errno
import sqlite3
import threading
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from patient_loop import fast_forward

from kvorum.core import malloc_trim
from kvorum.store import Change, File, Member
from kvorum.store.disk import checkpointer, database, folder
from kvorum.store.disk.database import Database, Entry, load
from kvorum.store.disk.disk import Disk
from kvorum.store.group.membership import MembershipSource, read_nodes
from kvorum.store.protocol.events import Record, Status
from kvorum.store.protocol.messages import Origin, View

CONFIG = """totem {
  cluster_name: home   # a comment
  config_version: 4
  interface {
    linknumber: 0
  }
}
nodelist {
  node {
    name: a
    nodeid: 1
    quorum_votes: 2
    ring0_addr: 10.0.0.1
  }
  node {
    ring0_addr: 10.0.0.2
    nodeid: 2
  }
}
"""


async def written(path: Path, *records: Record) -> None:
    done = asyncio.Event()
    disk = Disk(path, lambda serial: done.set() if serial == records[-1].serial else None, failed, failed)
    for record in records:
        disk.write(record)
        disk.flush()
    await asyncio.wait_for(done.wait(), 10)
    await disk.close()


def failed(text: str) -> None:
    raise AssertionError(text)


async def test_synced_records_are_read_back(tmp_path: Path) -> None:
    path = tmp_path / "config.db"
    assert load(path).version == 0
    old, new = File("a", b"old", 1, 1.5), File("a", b"new", 2, 2.5)
    await written(
        path,
        Record(
            1, 1, 1, View(1, {1: "n1"}, 3.0), (Change(1, "d", None, True), Change(1, "a", old)), (None, None)
        ),
        Record(
            2, 2, 1, changes=(Change(2, "a", new),), before=(old,), origin=("o", Origin(3, 2)), who="root@pam"
        ),
        Record(3, 3, 1, changes=(Change(3, "d", None),), before=(None,)),
    )
    stored = load(path)
    assert list(stored.tree.files()) == [new] and not list(stored.tree.directories())
    assert (stored.version, stored.last_view, stored.view.members) == (3, 1, {1: "n1"})
    assert stored.origins == {"o": Origin(3, 2)}
    history = sqlite3.connect(path)
    rows = history.execute("SELECT version, path, who, before FROM history ORDER BY id").fetchall()
    history.close()
    assert rows == [(1, "a", "", None), (2, "a", "root@pam", b"old")]


def record(serial: int, path: str, data: bytes) -> Record:
    file = File(path, data, serial, 1.0)
    return Record(serial, serial, 1, changes=(Change(serial, path, file),), before=(None,), time=time.time())


async def test_memory_is_given_back_once_after_each_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, loop = tmp_path / "config.db", asyncio.get_running_loop()
    load(path)
    releases: asyncio.Queue[None] = asyncio.Queue()
    fast_forward(20)
    monkeypatch.setattr(
        malloc_trim,
        "release_free_memory",
        lambda: loop.call_soon_threadsafe(releases.put_nowait, None) and None,
    )
    disk = Disk(path, lambda serial: None, failed, failed)
    for serial in (1, 2):
        disk.write(record(serial, "f", b"x"))
        disk.flush()
        await asyncio.wait_for(releases.get(), 10)
        await disk.settle()
        assert releases.empty()
    await disk.close()


async def test_memory_is_given_back_also_when_a_full_batch_ended_the_burst(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Free memory must be returned to the kernel even if the last record of a burst fills a batch.

    The timer that the first record started is still running at that moment, and no further record arrives.
    """
    path, released, loop = tmp_path / "config.db", asyncio.Event(), asyncio.get_running_loop()
    load(path)
    monkeypatch.setattr(checkpointer, "PAUSE_SECONDS", 30)
    fast_forward(20)
    monkeypatch.setattr(checkpointer, "BATCH", 2)
    monkeypatch.setattr(
        malloc_trim, "release_free_memory", lambda: loop.call_soon_threadsafe(released.set) and None
    )
    queue = checkpointer.Checkpointer(path, lambda *_: None, failed, failed)
    for serial in (1, 2):
        queue.put(serial, record(serial, "f", b"x"), at_once=False)
    await asyncio.wait_for(released.wait(), 10)
    queue.close()
    await asyncio.to_thread(queue.join, 10)


async def test_records_only_in_the_journal_survive_a_crash_and_so_do_later_ones(
    tmp_path: Path,
) -> None:
    path = tmp_path / "config.db"
    load(path)
    synced: asyncio.Queue[int] = asyncio.Queue()

    async def until(serial: int) -> None:
        while await asyncio.wait_for(synced.get(), 10) < serial:
            pass

    for restart in range(3):
        disk = Disk(path, synced.put_nowait, failed, failed)
        first = 3 * restart + 1
        disk.write(record(first, f"a{restart}", b"at once"))
        disk.flush()
        await until(first)
        disk._checkpointer.put = lambda *_args, **_kwargs: None  # type: ignore[method-assign]  # it dies too early
        for number in (1, 2):
            disk.write(record(first + number, f"a{restart}", b"%d" % number))
            disk.flush()
            await until(first + number)
        crashed = {file.name: file.read_bytes() for file in tmp_path.iterdir() if file.is_file()}
        await disk.close()
        for file in tmp_path.iterdir():
            file.unlink()
        for name, content in crashed.items():
            (tmp_path / name).write_bytes(content)
        stored = load(path)
        assert stored.version == first + 2
        assert {f.path: f.data for f in stored.tree.files()} == {f"a{n}": b"2" for n in range(restart + 1)}
    history = sqlite3.connect(path)
    rows = history.execute("SELECT version, before FROM history WHERE path = 'a0' ORDER BY id").fetchall()
    history.close()
    assert rows == [(1, None), (2, b"at once"), (3, b"1")], "also where the journal alone had it"


async def test_a_corrupt_journal_sets_the_database_aside(tmp_path: Path) -> None:
    path = tmp_path / "config.db"
    load(path)
    disk = Disk(path, lambda _: None, failed, failed)
    await disk.settle()
    disk._checkpointer.put = lambda *_args, **_kwargs: None  # type: ignore[method-assign]
    for serial in (1, 2, 3):
        disk.write(record(serial, "a", b"x"))
        disk.flush()
        while disk._flushed[1] < serial:
            await asyncio.sleep(0.01)
    await disk.close()
    log = tmp_path / "config.db-log"
    content = bytearray(log.read_bytes())
    content[50] ^= 255
    log.write_bytes(content)
    assert load(path).version == 0
    assert len(list(tmp_path.glob("config.db.damaged-*-log"))) == 1


async def journaled(path: Path, *records: Record) -> None:
    """Opens the store's disk, writes the records through its journal, and closes it."""
    load(path)
    synced: asyncio.Queue[int] = asyncio.Queue()
    disk = Disk(path, synced.put_nowait, failed, failed)
    assert await asyncio.wait_for(synced.get(), 10) == 0  # the journal is open now
    for record in records:
        disk.write(record)
    await disk.close()


async def test_a_new_database_gets_no_records_from_the_journal_of_a_removed_one(tmp_path: Path) -> None:
    """An administrator moves config.db away, and leaves config.db-log where it is."""
    path = tmp_path / "config.db"
    await journaled(path, *(record(serial, "other-cluster", b"x") for serial in (1, 2, 3)))
    path.rename(tmp_path / "moved")
    await journaled(path, record(1, "ours", b"x"))
    stored = load(path)
    assert (stored.version, stored.tree.names("")) == (1, ("ours",))


async def test_a_restored_database_gets_no_records_from_the_runs_after_its_backup(tmp_path: Path) -> None:
    path = tmp_path / "config.db"
    await journaled(path, record(1, "saved", b"x"))
    backup = path.read_bytes()
    await journaled(path, *(record(serial, "undone", b"x") for serial in (2, 3, 4)))
    path.write_bytes(backup)
    await journaled(path, record(2, "new", b"x"))
    stored = load(path)
    assert (stored.version, stored.tree.names("")) == (2, ("new", "saved"))


async def test_a_first_start_on_a_full_disk_waits_for_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, freed, connect = tmp_path / "config.db", threading.Event(), database._connect
    full = OSError(errno.ENOSPC, "No space left on device")

    def connect_if_there_is_space(file: Path) -> sqlite3.Connection:
        if file == path and not freed.is_set():
            file.touch()
            raise full
        return connect(file)

    monkeypatch.setattr(database, "_connect", connect_if_there_is_space)
    for module in (folder, checkpointer):
        monkeypatch.setattr(module, "probe_write_error", lambda _folder: None if freed.is_set() else full)
    monkeypatch.setattr(checkpointer, "RETRY_SECONDS", 0.01)
    assert load(path).version == 0
    reports: asyncio.Queue[int | str] = asyncio.Queue()
    disk = Disk(path, reports.put_nowait, reports.put_nowait, reports.put_nowait)
    try:
        disk.write(record(1, "a", b"x"))
        assert "its disk is full" in str(await asyncio.wait_for(reports.get(), 10))
        freed.set()
        assert [await asyncio.wait_for(reports.get(), 10) for _ in range(2)] == [0, 1]
    finally:
        await disk.close()
    assert load(path).tree.names("") == ("a",)


async def test_records_too_large_for_the_journal_stay_in_order(tmp_path: Path) -> None:
    path = tmp_path / "config.db"
    load(path)
    await written(path, *(record(n, "a", bytes([n]) * (3_000_000 if n % 2 else 10)) for n in range(1, 9)))
    stored = load(path)
    (file,) = stored.tree.files()
    assert stored.version == 8 and file.data == b"\x08" * 10


async def test_records_of_the_previous_run_are_not_reported_as_synced(tmp_path: Path) -> None:
    """After each start, the daemon numbers its records from 1 again.

    Reporting a number from before the restart as synced would confirm new records that are not on disk yet.
    """
    path = tmp_path / "config.db"
    load(path)
    synced: asyncio.Queue[int] = asyncio.Queue()
    crashed = Disk(path, synced.put_nowait, failed, failed)
    assert await asyncio.wait_for(synced.get(), 10) == 0
    crashed._checkpointer.put = lambda *_args, **_kwargs: None  # type: ignore[method-assign]
    crashed.write(record(500, "a", b"only in the journal"))
    crashed.flush()
    assert await asyncio.wait_for(synced.get(), 10) == 500
    await crashed.close()
    assert load(path).version == 500
    disk = Disk(path, synced.put_nowait, failed, failed)
    try:
        assert await asyncio.wait_for(synced.get(), 10) == 0
        disk.write(record(1, "b", b"new"))
        disk.flush()
        assert await asyncio.wait_for(synced.get(), 10) == 1
    finally:
        await disk.close()


@pytest.fixture
def may_commit(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """Returns an event. Until it is set, the database's commits block, as on a slow disk."""
    allowed, commit = threading.Event(), Database.commit

    def slowly(self: Database, entries: Sequence[Entry]) -> None:
        if entries:
            allowed.wait()
        commit(self, entries)

    monkeypatch.setattr(Database, "commit", slowly)
    return allowed


async def test_records_still_reach_the_database_after_a_wait_for_it_was_cancelled(
    tmp_path: Path, may_commit: threading.Event
) -> None:
    """To answer a request for a file's history, the server waits until the database has all records.

    The wait is cancelled if the client disconnects.
    """
    path = tmp_path / "config.db"
    load(path)
    disk = Disk(path, lambda _: None, failed, failed)
    disk.write(record(1, "a", b"x"))
    disk._checkpointer.settle().cancel()
    disk.write(record(2, "b", b"x"))
    may_commit.set()
    await disk.close()
    assert load(path).version == 2


async def test_the_second_record_of_a_new_database_is_not_synced_before_the_first(
    tmp_path: Path, may_commit: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "config.db"
    load(path)
    synced: asyncio.Queue[int] = asyncio.Queue()
    disk = Disk(path, synced.put_nowait, failed, failed)
    monkeypatch.setattr(disk._flusher, "start", lambda _descriptor, done: done(None))
    try:
        disk.write(record(1, "a", b"before the journal is open"))
        assert await asyncio.wait_for(synced.get(), 10) == 0
        disk.write(record(2, "b", b"x"))
        disk.flush()
        assert synced.empty()
    finally:
        may_commit.set()
        await disk.close()
    assert load(path).version == 2


def test_nodes_are_read_from_corosync_conf() -> None:
    assert read_nodes(CONFIG) == (
        "home",
        4,
        (Member("a", 1, "10.0.0.1", False, 2), Member("10.0.0.2", 2, "10.0.0.2", False, 1)),
    )


def test_quorum_stays_as_it_was_while_members_compare_their_states(tmp_path: Path) -> None:
    config = tmp_path / "corosync.conf"
    config.write_text(CONFIG)
    source = MembershipSource(config, "a")
    assert source.update(Status(True, False, "", frozenset({1, 2})))
    assert source.current.quorate and all(member.online for member in source.current.members)
    assert source.update(Status(False, True, "comparing", frozenset({1})))
    assert source.current.quorate
    assert source.update(Status(False, False, "no quorum: 1 of 3", frozenset({1})))
    assert (source.current.quorate, source.current.reason) == (False, "no quorum: 1 of 3")
    assert not source.update(Status(False, False, "no quorum: 1 of 3", frozenset({1})))
