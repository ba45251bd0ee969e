"""Tests which node may renew a lock directory, and when a lock may be broken."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvorum.core.errors import Conflict
from kvorum.core.paths import Paths
from kvorum.store import Change, Delete, MakeDirectory, Rename, locks
from kvorum.store.daemon import running_store
from kvorum.store.locks import Locks, is_lock
from kvorum.store.protocol.events import Changed, Left, Published, Status, StatusChanged
from kvorum.store.replica_driver import ReplicaDriver

LOCK = "priv/lock/file-user_cfg"
WRITABLE = StatusChanged(Status(True, False, "", frozenset({1, 2})))


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[ReplicaDriver]:
    async with running_store(Paths.under(tmp_path), node="n1", fuse=False, corosync=False) as driver:
        yield driver


class Time:
    """The loop's clock, moved by the test."""

    def __init__(self, lock_table: Locks) -> None:
        self.now = lock_table._loop.time()
        lock_table._loop = self  # type: ignore[assignment]

    def time(self) -> float:
        return self.now


def test_which_directories_are_locks() -> None:
    assert is_lock(LOCK)
    assert not is_lock("priv/lock") and not is_lock("priv/lock/a/b") and not is_lock("nodes/lock/a")


async def test_a_lock_lasts_while_its_holder_renews_it(host: ReplicaDriver) -> None:
    lock_table = Locks(host)
    clock = Time(lock_table)
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    assert not lock_table.expired(LOCK)
    clock.now += locks.LOCK_SECONDS - 1
    lock_table.renew(LOCK)
    await host.transact([], (), "", 5)  # waits for the renewal, which is ordered first
    clock.now += locks.LOCK_SECONDS - 1
    assert not lock_table.expired(LOCK)
    clock.now += 1
    assert lock_table.expired(LOCK)
    await host.transact([Delete(LOCK), MakeDirectory(LOCK)], (), "", 5)
    assert not lock_table.expired(LOCK), "a retaken lock gets a new lifetime"


async def test_only_its_holder_renews_a_lock(host: ReplicaDriver) -> None:
    lock_table = Locks(host)
    clock = Time(lock_table)
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    host._notify_listeners(Published("n2", "lock:" + LOCK, b"", locks.LOCK_SECONDS))
    with pytest.raises(Conflict, match="held by n2"):
        lock_table.renew(LOCK)
    clock.now += locks.LOCK_SECONDS
    lock_table.renew(LOCK)


async def test_a_node_that_has_just_started_breaks_no_lock_early(host: ReplicaDriver) -> None:
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    lock_table = Locks(host)
    assert not lock_table.expired(LOCK)
    assert lock_table.expired("priv/lock/never-seen")


async def test_the_creator_of_a_lock_holds_it(host: ReplicaDriver) -> None:
    lock_table = Locks(host)
    changes = (Change(9, LOCK, None, True),)
    host._notify_listeners(Changed(9, changes, b"", "n2"))
    with pytest.raises(Conflict, match="held by n2"):
        lock_table.renew(LOCK)
    host._notify_listeners(Changed(10, (Change(10, LOCK, None),), b"", "n2"))
    host._notify_listeners(Changed(11, changes, b"", "n1"))
    lock_table.renew(LOCK)
    host._notify_listeners(Changed(12, changes, b"", "n2"))
    host._notify_listeners(Changed(13, changes, b""))
    lock_table.renew(LOCK)  # the lock came from a resync, so this node does not know its holder


async def test_renaming_a_lock_does_not_make_a_node_its_holder(host: ReplicaDriver) -> None:
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    lock_table = Locks(host)
    await host.transact([Rename(LOCK, LOCK + "2")], (), "", 5)
    assert lock_table.expired(LOCK) and not lock_table.expired(LOCK + "2")
    assert lock_table._held[LOCK + "2"].holder == ""


async def test_a_repeated_renewal_of_the_previous_holder_does_not_affect_a_new_lock(
    host: ReplicaDriver,
) -> None:
    """When a member joins, each node publishes its values again with their remaining lifetimes.

    So a renewal by a lock's previous holder can arrive after another node has taken the lock.
    """
    lock_table = Locks(host)
    clock = Time(lock_table)
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    host._notify_listeners(Published("n2", "lock:" + LOCK, b"", 10.0))
    clock.now += 10
    assert not lock_table.expired(LOCK)
    assert lock_table._held[LOCK].holder == "n1"


@pytest.mark.parametrize(
    "cut_off", [Status(False, False, "no quorum", frozenset({1})), Status(False, True, "paused", frozenset())]
)
async def test_a_node_that_was_cut_off_breaks_no_lock_early(host: ReplicaDriver, cut_off: Status) -> None:
    """While this node was cut off, another node may have released a lock and taken it again.

    The store's files look the same afterwards, so this node must wait for the lock's full lifetime again.
    """
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    lock_table = Locks(host)
    clock = Time(lock_table)
    host._notify_listeners(StatusChanged(cut_off))
    clock.now += 2 * locks.LOCK_SECONDS
    assert not lock_table.expired(LOCK)
    host._notify_listeners(WRITABLE)
    clock.now += locks.LOCK_SECONDS - 1
    assert not lock_table.expired(LOCK)
    clock.now += 2
    assert lock_table.expired(LOCK)


async def test_a_change_of_the_other_members_does_not_extend_a_lock(host: ReplicaDriver) -> None:
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    lock_table = Locks(host)
    Time(lock_table).now += locks.LOCK_SECONDS + 1
    host._notify_listeners(StatusChanged(Status(False, True, "comparing", frozenset({1, 2}))))
    host._notify_listeners(WRITABLE)
    assert lock_table.expired(LOCK)


async def test_a_node_that_started_without_quorum_breaks_no_lock_early(host: ReplicaDriver) -> None:
    await host.transact([MakeDirectory(LOCK)], (), "", 5)
    host.feed(Left("no quorum"))
    lock_table = Locks(host)
    Time(lock_table).now += 2 * locks.LOCK_SECONDS
    host._notify_listeners(WRITABLE)
    assert not lock_table.expired(LOCK)
