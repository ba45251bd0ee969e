"""Tests the reconciler, ``until`` and their clock."""

import asyncio

import pytest
from driven_clock import elapse, settle
from memory_store import MemoryStore

from kvorum.core import clock
from kvorum.core.reconciler import Reconciler, Signal, running, until


class Work:
    def __init__(self, *results):
        self.results, self.times = list(results), []

    async def __call__(self):
        self.times.append(clock.now())
        result = self.results.pop(0) if self.results else None
        if isinstance(result, Exception):
            raise result
        return await result() if callable(result) else result

    def pauses(self):
        return [round(b - a) for a, b in zip(self.times, self.times[1:], strict=False)]


async def test_it_steps_at_the_start_and_then_only_after_its_events():
    store, work = MemoryStore(), Work()
    on = [store.on_files("a/", "b"), store.on_published("k"), store.watch_membership]
    async with running(Reconciler("work", work, on=on)):
        await elapse(3600)
        await store.write("c", "")
        await settle()
        assert len(work.times) == 1
        await store.write("a/1", "")
        await store.write("b", "")
        await settle()
        assert len(work.times) == 2
        for _ in range(3):
            store.keep_published("k", b"same")
            await settle()
        assert len(work.times) == 3


async def test_an_event_during_the_first_step_is_not_lost():
    store = MemoryStore()

    async def write():
        await store.write("a", "")

    work = Work(write)
    async with running(Reconciler("work", work, on=[store.on_files("a")])):
        await settle()
    assert len(work.times) == 2


async def test_a_step_says_when_it_is_due_and_errors_are_retried_and_logged_once(caplog):
    work = Work(7.0, *[OSError("disk full")] * 6)
    async with running(Reconciler("work", work)):
        await elapse(600)
    assert work.pauses() == [7, 1, 2, 4, 8, 10, 10]
    assert caplog.text.count("work: disk full") == 1


async def test_periods_share_their_wake_ups_and_end_with_their_condition():
    first, second, wanted = Work(), Work(), [True]
    async with running(Reconciler("first", first, every_s=10, while_=lambda: wanted)):
        await elapse(3)
        async with running(Reconciler("second", second, every_s=30)):
            await elapse(60)
        assert {round(t) for t in second.times[1:]} < {round(t) for t in first.times}
        wanted.clear()
        before = len(first.times)
        await elapse(600)
    assert len(first.times) == before + 1


async def test_a_flood_of_events_is_merged():
    work = Work()
    async with running(reconciler := Reconciler("work", work, pause_s=5)):
        for _ in range(12):
            reconciler.wake()
            await elapse(1)
    assert work.pauses() == [5, 5]


async def test_a_failed_source_is_opened_again():
    signal, errors, work = Signal(), [OSError("gone")], Work()

    def source():
        if errors:
            raise errors.pop()
        return signal.watch()

    async with running(Reconciler("work", work, on=[source])):
        await elapse(5)
        signal.notify()
        await settle()
    assert work.pauses() == [1, 4]


async def test_until_returns_the_result_or_gives_up():
    signal, found = Signal(), []
    waiting = asyncio.create_task(until(lambda: found, on=[signal.watch]))
    work = Work()
    in_vain = asyncio.create_task(until(work, every_s=4, within_s=10))
    await elapse(60)
    found.append(1)
    signal.notify()
    assert await waiting == [1]
    with pytest.raises(TimeoutError):
        await in_vain
    assert work.pauses() == [4, 4, 2]


async def test_the_clock_can_run_fast():
    before = clock.now()
    clock.current().set_speed(1e6)
    await clock.sleep(3600)
    assert clock.now() - before >= 3600


async def test_the_condition_still_holds_when_until_returns():
    signal, free = Signal(), []

    async def take():
        await until(lambda: free, on=[signal.watch])
        return free.pop()

    takers = asyncio.gather(take(), take())
    for each in (1, 2):
        await settle()
        free.append(each)
        signal.notify()
    assert sorted(await takers) == [1, 2]
