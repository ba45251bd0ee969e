"""Tests that recovery waits for quorum and retries unfinished operations until they are finished."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import pytest
from driven_clock import hurry
from patient_loop import fast_forward
from stand_ins import Lines

from kvorum.core.errors import KvorumError
from kvorum.core.recovery import Finisher, Pending, Recovery, Urgency


@dataclass(frozen=True)
class Membership:
    """The part of a membership that the recovery loop needs."""

    quorate: bool


class Kind:
    """A fake kind of unfinished operation. Each call of ``finish`` raises the next error in ``fails``."""

    def __init__(self, *fails: Exception | None) -> None:
        self.has_unfinished = asyncio.Event()
        self.fails = list(fails)
        self.calls = 0
        self.called = asyncio.Condition()

    def finisher(self, name: str, **options: Any) -> Finisher:
        return Finisher(name, self.finish, self.pending, self.has_unfinished, **options)

    async def pending(self) -> list[Pending]:
        return [Pending(str(error)) for error in self.fails]

    async def finish(self, task_log: object) -> None:
        async with self.called:
            self.calls += 1
            self.called.notify_all()
        if self.fails and (error := self.fails.pop(0)) is not None:
            raise error

    async def until_called(self, times: int) -> None:
        async with asyncio.timeout(5), self.called:
            await self.called.wait_for(lambda: self.calls >= times)


def recovery_of(memberships: Callable[[], AsyncIterator[Membership]], *finishers: Finisher) -> Recovery:
    async def watch() -> AsyncIterator[Membership]:
        async for membership in memberships():
            store.membership = membership
            yield membership

    store = SimpleNamespace(membership=Membership(True), watch_membership=watch)
    return Recovery(store, finishers)


@contextlib.asynccontextmanager
async def running(
    kinds: dict[str, Kind], memberships: Callable[[], AsyncIterator[Membership]]
) -> AsyncIterator[None]:
    loop = recovery_of(memberships, *(kind.finisher(name) for name, kind in kinds.items()))
    task = asyncio.create_task(loop.run())
    try:
        yield
    finally:
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task


async def quorate() -> AsyncIterator[Membership]:
    """A cluster that has quorum all the time."""
    yield Membership(True)
    await asyncio.Event().wait()


async def test_recovery_waits_for_quorum() -> None:
    quorum, kind = asyncio.Event(), Kind()

    async def memberships() -> AsyncIterator[Membership]:
        yield Membership(False)
        await quorum.wait()
        yield Membership(True)

    async with running({"copies": kind}, memberships):
        for _ in range(10):
            await asyncio.sleep(0)
        assert kind.calls == 0
        quorum.set()
        await kind.until_called(1)


async def test_a_failure_is_retried_reported_once_and_blocks_no_other(
    caplog: pytest.LogCaptureFixture,
) -> None:
    hurry(1000)
    full = OSError(30, "Read-only file system")
    bad, good = Kind(full, full, KvorumError("no answer"), KeyError("bug")), Kind()
    with caplog.at_level(logging.ERROR):
        async with running({"copies": bad, "joins": good}, quorate):
            await good.until_called(1)
            await bad.until_called(5)
    assert [record.getMessage() for record in caplog.records] == [
        "copies: OSError: Read-only file system; the node tries again later",
        "copies: no answer; the node tries again later",
        "copies: KeyError: '…'; the node tries again later",
    ]
    assert (good.calls, bad.calls) == (1, 5)


async def test_recovery_runs_again_when_an_operation_is_left_unfinished() -> None:
    kind = Kind()
    async with running({"copies": kind}, quorate):
        await kind.until_called(1)
        kind.has_unfinished.set()
        await kind.until_called(2)


async def test_a_failure_is_retried_at_once_when_the_membership_changes() -> None:
    changed, kind = asyncio.Event(), Kind(KvorumError("the quorum was lost"))

    async def memberships() -> AsyncIterator[Membership]:
        yield Membership(True)
        await changed.wait()
        yield Membership(True)

    async with running({"copies": kind}, memberships):
        await kind.until_called(1)
        changed.set()
        await kind.until_called(2)


async def test_a_kind_that_needs_no_quorum_does_not_wait_for_it() -> None:
    async def memberships() -> AsyncIterator[Membership]:
        yield Membership(False)
        await asyncio.Event().wait()

    kind = Kind(KvorumError("no answer"))
    loop = recovery_of(memberships, kind.finisher("joins", needs_quorum=False, retry_s=0.01))
    task = asyncio.create_task(loop.run())
    await kind.until_called(2)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_only_urgent_finishers_are_awaited_and_a_slow_one_goes_on_alone() -> None:
    fast_forward(1000)
    events, first, second = list[str](), Kind(), Kind()

    async def hang(task_log: object) -> None:
        events.append("begun")
        try:
            await asyncio.Event().wait()
        finally:
            events.append("cancelled")

    loop = recovery_of(
        quorate,
        Finisher("slow", hang, Kind().pending, asyncio.Event(), Urgency.BEFORE_REQUESTS),
        first.finisher("first", urgency=Urgency.BEFORE_REQUESTS),
        second.finisher("second", urgency=Urgency.BEFORE_GUESTS),
    )
    async with loop.running():
        assert (first.calls, second.calls) == (1, 0)
        await second.until_called(1)
        await loop.catch_up(Urgency.BEFORE_GUESTS)
        assert second.calls == 2 and events == ["begun"]
    assert events == ["begun", "cancelled"]


async def test_a_requested_clean_up_calls_only_finishers_with_work_and_survives_their_failures() -> None:
    async def unreadable() -> list[Pending]:
        raise KvorumError("can't read the journal")

    bad, good, idle, log = Kind(KvorumError("no answer")), Kind(None), Kind(), Lines()
    damaged = Finisher("joins", Kind().finish, unreadable, asyncio.Event())
    loop = recovery_of(quorate, bad.finisher("bad"), damaged, good.finisher("good"), idle.finisher("idle"))
    await loop.finish_now(log)
    assert (bad.calls, good.calls, idle.calls) == (1, 1, 0)
    assert "bad: no answer; the node tries again later" in log.text and bad.has_unfinished.is_set()
    assert await loop.pending() == [Pending("joins: can't read the journal", automatic=False)]


async def test_the_loop_starts_again_after_an_unexpected_error() -> None:
    errors, kind = [KvorumError("unexpected")], Kind()

    def memberships() -> AsyncIterator[Membership]:
        if errors:
            raise errors.pop()
        return quorate()

    async with recovery_of(memberships, kind.finisher("copies")).running():
        await kind.until_called(1)


async def test_without_quorum_requests_wait_only_for_the_finishers_that_need_none() -> None:
    async def not_quorate() -> AsyncIterator[Membership]:
        yield Membership(False)
        await asyncio.Event().wait()

    local, shared, urgency = Kind(), Kind(), Urgency.BEFORE_REQUESTS
    finishers = [
        local.finisher("a", urgency=urgency, needs_quorum=False),
        shared.finisher("b", urgency=urgency),
    ]
    store = SimpleNamespace(membership=Membership(False), watch_membership=not_quorate)
    async with Recovery(store, finishers).running():
        assert (local.calls, shared.calls) == (1, 0)
