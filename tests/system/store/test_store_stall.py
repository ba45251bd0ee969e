"""Tests a replica that was paused, or whose disk is slow, full or locked."""

from __future__ import annotations

import asyncio
import sqlite3
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.core.paths import Paths
from kvorum.store import StoreClient, Write
from kvorum.store.daemon import running_store
from kvorum.store.disk.database import Database
from kvorum.store.disk.flush import OnDone, ThreadFlusher
from kvorum.store.disk.kernel_flusher import KernelFlusher
from kvorum.store.protocol import stall
from kvorum.store.protocol.entries import Stored
from kvorum.store.protocol.events import (
    Clock,
    Deliver,
    DiskRefused,
    DiskSynced,
    Effect,
    Event,
    MembersChanged,
    Multicast,
    Persist,
    Rejoin,
    Request,
    StartTimer,
    TimerExpired,
    Withdraw,
)
from kvorum.store.protocol.messages import Ballot
from kvorum.store.protocol.replica import Replica
from kvorum.store.protocol.stall import StallDetector
from kvorum.store.replica_driver import ReplicaDriver


def test_a_late_record_is_distinguished_from_a_large_one() -> None:
    watch = StallDetector()
    assert watch.advance_clock(100.0) == 0.0
    watch.mark_submitted(1)
    watch.mark_submitted(2, stall.TRANSFER_SECONDS)
    assert watch.advance_clock(105.0) == 5.0 and watch.overdue_seconds() == 0.0
    watch.advance_clock(105.5)
    assert watch.overdue_seconds() == 5.5
    watch.mark_synced(1)
    assert watch.overdue_seconds() == 0.0 and not watch.synced_all
    watch.advance_clock(131.0)
    assert watch.overdue_seconds() == 31.0
    watch.mark_synced(2)
    assert watch.synced_all


class Alone:
    """A replica in a group of one, with a disk that the test controls."""

    def __init__(self) -> None:
        self.replica = Replica(1, "n1", "n1/1", Stored(), Ballot())
        self.serial = 0
        self.feed(Clock(0.0))
        self.join()
        self.sync()
        assert self.replica.status.writable

    def join(self) -> list[Effect]:
        return self.feed(MembersChanged((1, 1), frozenset({(1, 7)}), 0.0))

    def feed(self, event: Event) -> list[Effect]:
        """Passes an event to the replica and returns the effects. Multicasts are delivered at once."""
        todo, seen = [event], []
        while todo:
            for effect in self.replica.step(todo.pop(0)):
                seen.append(effect)
                match effect:
                    case Multicast(frames):
                        todo += [Deliver(1, frame) for frame in frames]
                    case Persist(record):
                        self.serial = record.serial
        return seen

    def sync(self) -> list[Effect]:
        seen: list[Effect] = []
        while True:
            serial = self.serial
            seen += self.feed(DiskSynced(serial))
            if self.serial == serial:
                return seen

    def write(self) -> None:
        self.feed(Request(1, (Write("x", b"1"),), (), "", 0.0))


def test_a_pause_is_a_moment_without_quorum_and_short_ones_are_none() -> None:
    node = Alone()
    assert not node.feed(Clock(2.0))
    effects = node.feed(Clock(4.5))
    assert [type(effect) for effect in effects if isinstance(effect, Withdraw | Rejoin)] == [Withdraw, Rejoin]
    assert node.replica.status.changing and "was paused for 2.5 s" in node.replica.status.reason
    node.join()
    node.sync()
    assert node.replica.status.writable


def test_a_late_disk_leaves_the_group_and_comes_back_with_its_last_sync() -> None:
    node = Alone()
    node.write()
    for tick in range(1, 11):
        assert not node.feed(Clock(tick / 2))
    effects = node.feed(Clock(5.5))
    assert any(isinstance(effect, Withdraw) for effect in effects)
    assert (
        not node.replica.status.writable and "has not completed a write for 6 s" in node.replica.status.reason
    )
    assert not node.join(), "later events of the group are ignored"
    assert not node.feed(Clock(6.0)) and not node.feed(Clock(7.0))
    assert [type(e) for e in node.feed(DiskSynced(node.serial)) if isinstance(e, Rejoin)] == [Rejoin]
    node.join()
    node.sync()
    assert node.replica.status.writable and node.replica.tree.read("x") is not None


def test_a_replica_with_a_full_disk_leaves_at_once_and_reports_it() -> None:
    node = Alone()
    node.write()
    assert any(isinstance(effect, Withdraw) for effect in node.feed(DiskRefused("no room")))
    assert node.replica.status.reason.startswith("no room; this node is read-only until")
    assert any(isinstance(effect, Rejoin) for effect in node.feed(DiskSynced(node.serial)))


def test_a_round_that_takes_too_long_names_the_missing_members() -> None:
    node = Alone()
    effects = node.feed(MembersChanged((1, 2), frozenset({(1, 7), (4, 9)}), 0.0))
    timer = next(effect for effect in effects if isinstance(effect, StartTimer))
    node.feed(TimerExpired(timer.number))
    assert "node id 4" in node.replica.status.reason and not node.replica.status.changing


# Tests with a real disk and its thread


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[tuple[ReplicaDriver, StoreClient]]:
    paths = Paths.under(tmp_path)
    async with (
        running_store(paths, node="n1", fuse=False, corosync=False) as host,
        StoreClient(paths.store_socket) as client,
    ):
        await client.write("first", b"1")
        yield host, client


async def until(client: StoreClient, quorate: bool) -> str:
    async with asyncio.timeout(20):
        async for membership in client.watch_membership():
            if membership.quorate is quorate:
                return membership.reason
    raise AssertionError


class Faulty:
    """Makes commits fail or block until ``repaired`` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, error: sqlite3.OperationalError | None) -> None:
        self.repaired = threading.Event()
        commit = Database.commit

        def faulty(database: Database, *args: object) -> None:
            if not self.repaired.is_set():
                if error is not None:
                    raise error
                self.repaired.wait(20)
            commit(database, *args)  # type: ignore[arg-type]

        monkeypatch.setattr(Database, "commit", faulty)


def full() -> sqlite3.OperationalError:
    error = sqlite3.OperationalError("database or disk is full")
    error.sqlite_errorcode = sqlite3.SQLITE_FULL
    return error


async def test_a_full_disk_turns_the_node_read_only_until_there_is_room(
    store: tuple[ReplicaDriver, StoreClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    host, client = store
    monkeypatch.setattr("kvorum.store.disk.checkpointer.RETRY_SECONDS", 0.05)
    faulty = Faulty(monkeypatch, full())
    await client.write("second", b"2")  # the journal has room
    assert "its disk is full" in await until(client, False)
    with pytest.raises(NoQuorum):
        await client.transact([Write("third", b"3")], timeout=0.2)
    faulty.repaired.set()
    await until(client, True)
    await client.write("fourth", b"4")
    assert host.tree.read("second") is not None and host.tree.read("third") is None


async def test_a_record_that_does_not_fit_the_journal_waits_for_the_database(
    store: tuple[ReplicaDriver, StoreClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    host, client = store
    monkeypatch.setattr("kvorum.store.disk.checkpointer.RETRY_SECONDS", 0.05)
    faulty = Faulty(monkeypatch, full())
    writing = [asyncio.ensure_future(client.write(f"big-{n}", bytes(1_000_000))) for n in range(8)]
    assert "its disk is full" in await until(client, False)
    faulty.repaired.set()
    await until(client, True)
    for done in await asyncio.wait_for(asyncio.gather(*writing, return_exceptions=True), 20):
        assert isinstance(done, int | KvorumError)
    await client.write("after", b"1")
    assert host.tree.read("after") is not None


async def test_a_slow_disk_turns_the_node_read_only_until_it_catches_up(
    store: tuple[ReplicaDriver, StoreClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = store
    monkeypatch.setattr(stall, "SLOW_SECONDS", 0.2)
    monkeypatch.setattr("kvorum.store.replica_driver.CLOCK_SECONDS", 0.05)
    pending: list[tuple[int, OnDone]] = []
    for kind in (KernelFlusher, ThreadFlusher):
        monkeypatch.setattr(kind, "start", lambda _self, descriptor, done: pending.append((descriptor, done)))
    database = Faulty(monkeypatch, None)  # or the database would sync the record after 0.2 s
    writing = asyncio.ensure_future(client.write("second", b"2"))
    assert "has not completed a write" in await until(client, False)
    database.repaired.set()
    monkeypatch.undo()
    pending.pop()[1](None)
    await until(client, True)
    await asyncio.wait_for(writing, 10)


async def test_a_broken_database_is_not_tried_again(
    store: tuple[ReplicaDriver, StoreClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = store
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = sqlite3.SQLITE_IOERR
    Faulty(monkeypatch, error)
    await client.write("second", b"2")
    assert "can't write the store's" in await until(client, False)
    with pytest.raises(KvorumError):
        await client.transact([Write("third", b"3")], timeout=2)


async def test_a_failed_sync_is_fatal(
    store: tuple[ReplicaDriver, StoreClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = store
    for kind in (KernelFlusher, ThreadFlusher):
        monkeypatch.setattr(kind, "start", lambda _self, _fd, done: done(OSError(5, "Input/output error")))
    with pytest.raises(KvorumError):
        await client.transact([Write("second", b"2")], timeout=2)
    assert "can't sync" in await until(client, False)


@pytest.mark.parametrize("hangs_first", [True, False], ids=["hangs, then fails", "fails at once"])
async def test_the_status_of_a_failed_disk_never_promises_recovery(
    store: tuple[ReplicaDriver, StoreClient], monkeypatch: pytest.MonkeyPatch, hangs_first: bool
) -> None:
    host, client = store
    syncs: asyncio.Queue[OnDone] = asyncio.Queue()
    for kind in (KernelFlusher, ThreadFlusher):
        monkeypatch.setattr(kind, "start", lambda _self, _fd, done: syncs.put_nowait(done))
    database = Faulty(monkeypatch, None)
    writing = asyncio.ensure_future(client.write("second", b"2"))
    done = await asyncio.wait_for(syncs.get(), 10)
    monkeypatch.setattr(StallDetector, "overdue_seconds", lambda _self: 6.0)
    try:
        if hangs_first:
            assert "has not completed a write" in await until(client, False)
        done(OSError(5, "Input/output error"))
        assert "Input/output error" in host.status.reason
        for later in (Clock(time.clock_gettime(time.CLOCK_BOOTTIME)), DiskRefused("no room")):
            host.feed(later)
            assert "Input/output error" in host.status.reason
    finally:
        database.repaired.set()
        writing.cancel()
