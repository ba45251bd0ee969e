"""Tests that a node runs its checks and publishes their results, whatever the checks do."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from driven_clock import elapse
from memory_store import MemoryStore

from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.core.problems import Checks, Object, Problem, Severity
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.runner import Runner
from kvorum.store import Membership

FAULT = Problem("some-fault", Severity.ERROR, Object.node("n1"), "It fails.", "Mend it.")
NEVER_S = 3600.0


class Subject:
    """Something to check. Its check reads ``result``, and returns or raises it once ``gate`` is open."""

    def __init__(self, result: Any = (FAULT,)) -> None:
        self.result, self.runs = result, 0
        self.gate, self.entered = asyncio.Event(), asyncio.Event()
        self.gate.set()

    async def check(self) -> Any:
        self.runs += 1
        result = self.result
        self.entered.set()
        await self.gate.wait()
        if isinstance(result, BaseException):
            raise result
        return result


@asynccontextmanager
async def running(
    store: MemoryStore, deadline_s: float = NEVER_S, **subjects: Subject
) -> AsyncIterator[tuple[Runner, Checks]]:
    checks = Checks()
    for name, subject in subjects.items():
        checks.add(name, subject.check, every_s=NEVER_S)
    runner = Runner(checks, store, deadline_s)
    async with asyncio.timeout(60), cancelled_on_exit(asyncio.create_task(runner.run())):
        yield runner, checks


def codes(data: bytes | None) -> list[str] | None:
    return None if data is None else [problem.code for problem in report.decode("n1", data) or ()]


async def until_published(store: MemoryStore, *expected: str) -> None:
    while codes(store.published(report.KEY).get("n1")) != list(expected):
        await asyncio.sleep(0.005)


async def test_an_entry_vanishes_when_its_check_no_longer_finds_it() -> None:
    store, subject = MemoryStore("n1"), Subject()
    async with running(store, disk=subject) as (_, checks):
        await until_published(store, "some-fault")
        subject.result = []
        checks.run_soon("disk")
        await until_published(store)


async def test_a_check_that_is_added_later_runs_and_repeats_by_itself() -> None:
    store, subject = MemoryStore("n1"), Subject()
    async with running(store) as (_, checks):
        await until_published(store)
        checks.add("late", subject.check, every_s=0.01)
        await until_published(store, "some-fault")
        subject.result = []
        await until_published(store)


async def test_nothing_is_published_before_every_check_has_answered() -> None:
    store, slow = MemoryStore("n1"), Subject()
    slow.gate.clear()
    async with running(store, quick=Subject([]), slow=slow):
        await slow.entered.wait()
        for _ in range(50):
            await asyncio.sleep(0)
        assert not store.published(report.KEY)
        slow.gate.set()
        await until_published(store, "some-fault")


@pytest.mark.parametrize(
    ("result", "reason"),
    [
        (KvorumError("the disk is gone"), "the disk is gone"),
        (RuntimeError("password=secret"), "RuntimeError"),
        (asyncio.CancelledError(), "CancelledError"),
        (None, "TypeError"),
        (["a text"], "TypeError"),
    ],
)
async def test_a_failed_check_is_an_entry_and_keeps_its_last_findings(result: Any, reason: str) -> None:
    store, subject = MemoryStore("n1"), Subject()
    async with running(store, disk=subject) as (runner, _):
        await until_published(store, "some-fault")
        subject.result = result
        fault, failure = report.decode("n1", await runner.fresh_report()) or ()
        assert (fault, failure.code) == (FAULT, "check-failed")
        assert failure.values == {"node": "n1", "check": "disk", "reason": reason}
        subject.result = []
        assert codes(await runner.fresh_report()) == []


async def test_a_hanging_check_is_an_entry_and_is_not_started_twice() -> None:
    store, hanging = MemoryStore("n1"), Subject([])
    hanging.gate.clear()
    async with running(store, 0.05, nas=hanging, disk=Subject()) as (runner, _):
        await until_published(store, "some-fault", "check-hangs")
        assert "check-hangs" in (codes(await runner.fresh_report()) or ())
        assert hanging.runs == 1
        hanging.gate.set()
        await until_published(store, "some-fault")


async def test_a_fresh_report_ignores_a_run_that_looked_before_the_repair() -> None:
    store, subject = MemoryStore("n1"), Subject()
    subject.gate.clear()
    async with running(store, disk=subject) as (runner, _):
        await subject.entered.wait()
        subject.result = []
        reports = [asyncio.create_task(runner.fresh_report()) for _ in range(20)]
        for _ in range(50):
            await asyncio.sleep(0)
        subject.gate.set()
        assert [codes(data) for data in await asyncio.gather(*reports)] == [[]] * 20
        assert subject.runs == 2


async def test_a_fresh_report_of_a_starting_node_waits_for_quorum() -> None:
    store = MemoryStore("n1", Membership("lab", (), False, 1, "the store is starting"))
    async with running(store) as (runner, _):
        fresh = asyncio.create_task(runner.fresh_report())
        for _ in range(50):
            await asyncio.sleep(0)
        assert not fresh.done()
        store.set_membership(Membership("lab", (), True, 2))
        assert codes(await fresh) == []


async def test_a_fresh_report_says_that_the_store_does_not_answer() -> None:
    class Stopped(MemoryStore):
        async def publish(self, key: str, value: bytes, ttl: float = 30.0) -> None:
            raise NoQuorum("the store (pve-cluster) does not answer")

    async with running(Stopped("n1"), disk=Subject()) as (runner, _):
        assert codes(await runner.fresh_report()) == ["some-fault", "store-down"]


async def test_a_check_follows_its_events_and_repeats_often_only_with_an_entry() -> None:
    store, subject = MemoryStore("n1"), Subject([])
    async with running(store) as (_, checks):
        checks.add("jobs", subject.check, on=[store.on_files("jobs.cfg")])
        await elapse(5)
        subject.runs = 0
        await elapse(600)
        assert subject.runs == 10
        subject.result = [FAULT]
        await store.write("jobs.cfg", "")
        await elapse(0)
        assert codes(store.published(report.KEY)["n1"]) == ["some-fault"]
        subject.result = []
        await elapse(10)
        assert codes(store.published(report.KEY)["n1"]) == []
