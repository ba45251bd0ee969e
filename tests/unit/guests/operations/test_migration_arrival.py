"""Tests how a migration's target learns from the store whether the source has committed."""

from __future__ import annotations

import asyncio

import pytest
from memory_store import MemoryStore

from kvorum.guests.operations.migration.arrival import Ending, wait_for_ending
from kvorum.store import MakeDirectory, Member, Membership, Operation, Rename, Write

TARGET_PATH, SOURCE_PATH = "nodes/n2/qemu-server/100.conf", "nodes/n1/qemu-server/100.conf"
LOCKED, FREE = "name: t\nlock: migrate\n", "name: t\n"

COMMIT = [(Rename(SOURCE_PATH, TARGET_PATH), Write.of(TARGET_PATH, FREE))]
MOVED_AND_UNLOCKED_BY_HAND = [(Rename(SOURCE_PATH, TARGET_PATH),), (Write.of(TARGET_PATH, FREE),)]


@pytest.mark.parametrize(
    ("changes", "ending"), [(COMMIT, Ending.COMMITTED), (MOVED_AND_UNLOCKED_BY_HAND, Ending.UNLOCKED)]
)
async def test_only_one_change_that_moves_and_unlocks_is_a_commit(
    changes: list[tuple[Operation, ...]], ending: Ending
) -> None:
    members = tuple(Member(name=f"n{i}", nodeid=i, address="127.0.0.1", online=True) for i in (1, 2))
    store = MemoryStore("n2", Membership(cluster="c", members=members, quorate=True, version=1))
    await store.write(SOURCE_PATH, LOCKED)
    await store.transact([MakeDirectory("nodes/n2"), MakeDirectory("nodes/n2/qemu-server")])
    waiting = asyncio.create_task(wait_for_ending(store, 100, "n1", locked=True))
    for _ in range(5):
        await asyncio.sleep(0)
    assert not waiting.done()
    for operations in changes:
        await store.transact(operations)
    assert await asyncio.wait_for(waiting, 10) is ending


@pytest.mark.parametrize(("mover", "ending"), [("n1", Ending.UNLOCKED), ("n3", Ending.TAKEN)])
async def test_a_daemon_that_starts_later_learns_from_the_history_who_moved_the_guest(
    mover: str, ending: Ending
) -> None:
    members = tuple(Member(name=f"n{i}", nodeid=i, address="127.0.0.1", online=True) for i in (1, 2))
    store = MemoryStore("n2", Membership(cluster="c", members=members, quorate=True, version=1))
    store.writer = mover
    await store.write(TARGET_PATH, FREE)
    store.writer = "n2"
    await store.write(TARGET_PATH, f"{FREE}lock: backup\n")
    assert await asyncio.wait_for(wait_for_ending(store, 100, "n1", locked=True), 10) is ending
