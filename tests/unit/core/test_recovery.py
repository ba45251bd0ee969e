"""Tests that recovery waits for quorum and retries unfinished operations until they are finished."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

import pytest

from kvorum.core import recovery
from kvorum.core.errors import KvorumError
from kvorum.core.recovery import Recovery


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

    async def finish(self) -> None:
        async with self.called:
            self.calls += 1
            self.called.notify_all()
        if self.fails and (error := self.fails.pop(0)) is not None:
            raise error

    async def until_called(self, times: int) -> None:
        async with asyncio.timeout(5), self.called:
            await self.called.wait_for(lambda: self.calls >= times)


@contextlib.asynccontextmanager
async def running(
    kinds: dict[str, Kind], memberships: Callable[[], AsyncIterator[Membership]]
) -> AsyncIterator[None]:
    loop = Recovery(memberships)
    for name, kind in kinds.items():
        loop.register(name, kind.finish, kind.has_unfinished)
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
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(recovery, "RETRY_S", 0.01)
    monkeypatch.setattr(recovery, "MIN_PAUSE_S", 0.01)
    full = OSError(30, "Read-only file system")
    bad, good = Kind(full, full, KvorumError("no answer"), KeyError("bug")), Kind()
    with caplog.at_level(logging.ERROR):
        async with running({"copies": bad, "joins": good}, quorate):
            await good.until_called(1)
            await bad.until_called(5)
    assert [record.getMessage() for record in caplog.records] == [
        "copies: [Errno 30] Read-only file system; the node tries again later",
        "copies: no answer; the node tries again later",
        "copies: 'bug'; the node tries again later",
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

    kind, loop = Kind(KvorumError("no answer")), Recovery(memberships)
    loop.register("joins", kind.finish, kind.has_unfinished, interval_without_quorum_s=0.01)
    task = asyncio.create_task(loop.run())
    await kind.until_called(2)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
