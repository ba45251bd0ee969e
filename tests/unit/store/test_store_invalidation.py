"""Tests that cache invalidations reach the kernel in order and never block for ever."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator

import pytest
from driven_clock import settle
from patient_loop import fast_forward

from kvorum.store.fuse import invalidation
from kvorum.store.fuse.invalidation import Invalidation


async def test_a_notification_that_hangs_is_noticed_once() -> None:
    fast_forward()
    stalled, release, calls = asyncio.Event(), threading.Event(), []

    def noticed() -> None:
        calls.append(1)
        stalled.set()

    queue = Invalidation(noticed)
    queue.put(lambda: release.wait(10) and None)
    await asyncio.wait_for(stalled.wait(), 60)
    queue.put(lambda: None)
    assert calls == [1]
    release.set()
    queue.close()


async def test_a_pause_of_the_whole_machine_is_no_stall() -> None:
    started, release, calls = threading.Event(), threading.Event(), []
    queue = Invalidation(lambda: calls.append(1))

    def notify() -> None:
        started.set()
        release.wait(10)

    queue.put(notify)
    assert started.wait(5)
    asyncio.get_running_loop().skip(3 * invalidation.STALL_SECONDS)  # a pause of both the loop and the kernel
    await settle()
    release.set()
    notified = asyncio.Event()
    queue.when_processed(notified.set)
    await asyncio.wait_for(notified.wait(), 5)
    assert calls == []
    queue.close()


async def test_a_refused_notification_does_not_stop_the_rest() -> None:
    loop, done = asyncio.get_running_loop(), asyncio.Event()

    def unknown() -> None:
        raise FileNotFoundError

    def refused() -> None:
        raise OSError(5, "refused")

    queue = Invalidation(lambda: None)
    for notify in (unknown, refused, lambda: loop.call_soon_threadsafe(done.set) and None):
        queue.put(notify)
    await asyncio.wait_for(done.wait(), 5)
    queue.close()


async def test_the_queue_of_untaken_notifications_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(invalidation, "QUEUE_MAX", 2)
    calls, taken, inside, release = [], [], threading.Event(), threading.Event()

    def hang() -> None:
        inside.set()
        release.wait(10)

    queue = Invalidation(lambda: calls.append(1))
    queue.put(hang)
    assert await asyncio.to_thread(inside.wait, 5)
    for number in range(2):
        queue.put(lambda number=number: taken.append(number))  # type: ignore[misc]
    assert calls == []
    for _ in range(2):
        queue.put(lambda: taken.append(99))
    assert calls == [1]
    queue.close()
    release.set()
    await asyncio.to_thread(queue._thread.join, 5)
    assert taken == [0, 1] and not queue._thread.is_alive()


async def test_a_notification_costs_the_event_loop_no_condition_variable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loop, done = asyncio.get_running_loop(), asyncio.Event()
    queue = Invalidation(lambda: None)
    with monkeypatch.context() as strict:
        strict.delattr(threading.Condition, "notify")
        queue.put(lambda: loop.call_soon_threadsafe(done.set) and None)
    await asyncio.wait_for(done.wait(), 5)
    queue.close()


class Holding:
    """A notification that blocks in the kernel until the test releases it."""

    def __init__(self) -> None:
        self.inside, self.release = threading.Event(), threading.Event()

    def __call__(self) -> None:
        self.inside.set()
        self.release.wait(10)


@pytest.fixture
async def waiting_invalidation(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Invalidation]:
    """An ``Invalidation`` whose callers wait until the kernel has taken every notification."""
    monkeypatch.setattr(invalidation, "WAIT_SECONDS", 30)
    created = Invalidation(lambda: None)
    yield created
    created.close()


@pytest.fixture
def hanging() -> Iterator[Holding]:
    """A notification that hangs until the end of the test."""
    notification = Holding()
    yield notification
    notification.release.set()


async def test_waiters_are_called_in_order_once_the_kernel_was_notified(
    waiting_invalidation: Invalidation,
) -> None:
    first, second, notified, called = Holding(), Holding(), asyncio.Event(), []
    waiting_invalidation.when_processed(lambda: called.append("nothing to tell"))
    assert called == ["nothing to tell"]
    waiting_invalidation.put(first)
    waiting_invalidation.when_processed(lambda: called.append("first"))
    waiting_invalidation.put(second)
    waiting_invalidation.when_processed(lambda: called.append("second") or notified.set())
    assert await asyncio.to_thread(first.inside.wait, 5)
    first.release.set()
    assert await asyncio.to_thread(second.inside.wait, 5)
    while "first" not in called:
        await asyncio.sleep(0)
    assert called == ["nothing to tell", "first"]
    second.release.set()
    await asyncio.wait_for(notified.wait(), 5)
    assert called == ["nothing to tell", "first", "second"]


async def test_the_wait_for_a_slow_kernel_is_bounded(hanging: Holding) -> None:
    notified = asyncio.Event()
    queue = Invalidation(lambda: None)
    queue.put(hanging)
    queue.when_processed(notified.set)
    await asyncio.wait_for(notified.wait(), 5)
    assert not hanging.release.is_set()
    queue.close()


async def test_a_notification_that_need_not_be_awaited_blocks_no_waiter(
    waiting_invalidation: Invalidation, hanging: Holding
) -> None:
    called: list[object] = []
    waiting_invalidation.put(hanging, awaited=False)
    waiting_invalidation.when_processed(lambda: called.append(1))
    assert called == [1]


async def test_waiters_skip_notifications_behind_one_that_need_not_be_awaited(
    waiting_invalidation: Invalidation,
) -> None:
    blocked, called = Holding(), []
    waiting_invalidation.put(blocked, awaited=False)
    waiting_invalidation.put(lambda: None)
    waiting_invalidation.when_processed(lambda: called.append("behind"))
    assert called == ["behind"]
    blocked.release.set()
    await until_taken(waiting_invalidation, 2)
    later = Holding()
    waiting_invalidation.put(later)
    waiting_invalidation.when_processed(lambda: called.append("later"))
    assert called == ["behind"]
    later.release.set()


async def until_taken(queue: Invalidation, count: int) -> None:
    """Waits until the kernel has taken ``count`` notifications."""
    async with asyncio.timeout(5):
        while queue._processed_count < count:
            await asyncio.sleep(0)


async def test_waiters_are_released_when_a_request_begins_that_waits_for_them(
    waiting_invalidation: Invalidation, hanging: Holding
) -> None:
    called: list[object] = []
    waiting_invalidation.put(hanging)
    waiting_invalidation.when_processed(lambda: called.append("before"))
    waiting_invalidation.stop_waiting()
    waiting_invalidation.when_processed(lambda: called.append("after"))
    waiting_invalidation.put(lambda: None)
    waiting_invalidation.when_processed(lambda: called.append("behind it"))
    assert called == ["before", "after", "behind it"]


async def test_a_closed_queue_blocks_no_waiter(waiting_invalidation: Invalidation, hanging: Holding) -> None:
    called: list[object] = []
    waiting_invalidation.put(hanging)
    waiting_invalidation.when_processed(lambda: called.append(1))
    waiting_invalidation.close()
    assert called == [1]
    hanging.release.set()
    await asyncio.to_thread(waiting_invalidation._thread.join, 5)


async def test_a_later_waiter_is_not_called_before_an_earlier_one(waiting_invalidation: Invalidation) -> None:
    """The second waiter arrives after the kernel was notified, but before the first waiter was called."""
    notify, called = Holding(), []
    waiting_invalidation.put(notify)
    waiting_invalidation.when_processed(lambda: called.append("first"))
    notify.release.set()
    deadline = time.monotonic() + 5
    while not waiting_invalidation._processed_count:  # the loop is blocked meanwhile
        assert time.monotonic() < deadline
        time.sleep(0.001)
    waiting_invalidation.when_processed(lambda: called.append("second"))
    assert called == ["first", "second"]
