"""Tests that the claim "the replica has everything" never outlives a change of the guest's disks."""

from __future__ import annotations

from typing import Any

import pytest
from memory_store import MemoryStore

from kvorum.core.errors import Conflict, NoQuorum, OutcomeUnknown
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.gate.kinds import Disks
from kvorum.guests.model.registry import config_path
from kvorum.replication.jobs.marks import Marks
from kvorum.replication.records.freshness_reader import read_mark

START = Operation(Kind.START, 100, Origin.USER)


@pytest.fixture
async def store() -> MemoryStore:
    store = MemoryStore("n1")
    await store.write(config_path("n1", 100), "memory: 32\n")
    return store


def stands(store: MemoryStore) -> bool:
    mark = read_mark(store, 100)
    return mark is not None and mark.until is None


@pytest.mark.parametrize("kind", Kind)
async def test_every_operation_that_may_write_withdraws_the_mark(store: MemoryStore, kind: Kind) -> None:
    assert await Marks(store).set(100, "100-0", 1.0, 0)
    restarted, operation = Marks(store), Operation(kind, 100, kind.rules.origins[0])
    await restarted.prepare(operation)
    if kind is Kind.START:
        assert stands(store)  # the disks may fail to open
        await restarted.before_boot(operation)
    only_reads = kind.rules.disks in (Disks.NOTHING, Disks.READ) or kind in (Kind.BACKUP, Kind.CLONE)
    assert stands(store) == only_reads
    version = store.version
    await restarted.prepare(operation)
    assert store.version == version, "only the first operation writes to the store"


async def test_no_mark_is_set_after_an_operation_has_begun(store: MemoryStore) -> None:
    marks = Marks(store)
    await marks.before_boot(START)
    assert not await marks.set(100, "100-0", 1.0, 0) and read_mark(store, 100) is None


async def test_a_withdrawn_point_does_not_come_back_with_another_jobs_mark(store: MemoryStore) -> None:
    marks = Marks(store)
    await marks.set(100, "100-0", 1.0, 0)
    await marks.before_boot(START)
    for job in ("100-1", "100-2"):
        await marks.set(100, job, 2.0, 1)
    mark = read_mark(store, 100)
    assert mark is not None and mark.points == {"100-1": 2.0, "100-2": 2.0}


async def test_a_start_fails_if_the_mark_cannot_be_withdrawn(
    store: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*arguments: object, **options: object) -> int:
        raise NoQuorum("no quorum")

    marks = Marks(store)
    await marks.set(100, "100-0", 1.0, 0)
    monkeypatch.setattr(store, "transact", refuse)
    with pytest.raises(NoQuorum):
        await marks.before_boot(START)


async def test_a_delayed_write_of_the_mark_cannot_land_after_a_start(
    store: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    delayed: list[Any] = []

    async def delay(*arguments: object, **options: object) -> int:
        delayed.extend(arguments)
        raise OutcomeUnknown("no answer")

    marks = Marks(store)
    with monkeypatch.context() as patch, pytest.raises(OutcomeUnknown):
        patch.setattr(store, "transact", delay)
        await marks.set(100, "100-0", 1.0, 0)
    await marks.before_boot(START)
    with pytest.raises(Conflict):
        await store.transact(*delayed)
    assert not stands(store)
