"""Tests which jobs of jobs.cfg are due, and that each run starts once per node or per cluster."""

from __future__ import annotations

import asyncio
import datetime
import itertools
import math
import time
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from memory_store import MemoryStore

from kvorum.api.tasks.schedule import CLOCK_SET_BACK_S, MISSED_S, JobState, due, next_run
from kvorum.api.tasks.scheduler import (
    LocalJobStateStore,
    Scheduler,
    SharedJobStateStore,
    shared_runs,
    upcoming_run,
)
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.errors import KvorumError
from kvorum.core.sections import Section
from kvorum.store import Membership

NIGHT = datetime.datetime(2026, 3, 13, 21, 0, 0).timestamp()
HOUR = 3600.0


def job(**options: str) -> dict[str, Section]:
    return {"a": Section("vzdump", "a", {"schedule": "21:00", **options})}


def test_a_job_runs_when_it_is_due_and_once() -> None:
    run, states, next_time = due(job(), {}, "n1", NIGHT - HOUR)
    assert (run, next_time) == ([], NIGHT)
    run, states, next_time = due(job(), states, "n1", NIGHT + 1)
    assert (run, next_time) == (["a"], NIGHT + 24 * HOUR)
    assert due(job(), states, "n1", NIGHT + 2)[0] == []


def test_a_missed_run_is_made_up_for_when_wanted() -> None:
    states = {"a": JobState(NIGHT - HOUR, "21:00")}
    late = NIGHT + MISSED_S + 1
    assert due(job(), states, "n1", late)[0] == []
    assert due(job(**{"repeat-missed": "1"}), states, "n1", late)[0] == ["a"]


def test_a_run_that_is_on_time_starts_although_earlier_ones_were_missed() -> None:
    hourly, states = job(schedule="*:00"), {"a": JobState(NIGHT - 2.5 * HOUR, "*:00")}
    assert due(hourly, states, "n1", NIGHT + 60)[0] == ["a"]
    assert due(hourly, states, "n1", NIGHT + MISSED_S + 1)[0] == []


async def test_a_run_is_remembered_although_the_disk_refuses_it(tmp_path: Path) -> None:
    (tmp_path / "folder").touch()
    memory, state = LocalJobStateStore(tmp_path / "folder/jobs.json"), {"a": JobState(NIGHT, "21:00", NIGHT)}
    assert await memory.write(state) and await memory.read() == state


def test_nothing_new_is_remembered_between_runs() -> None:
    states = due(job(), {}, "n1", NIGHT - HOUR)[1]
    assert due(job(), states, "n1", NIGHT - 1)[1] == states
    after = due(job(), states, "n1", NIGHT + 1)[1]
    assert after == {"a": JobState(NIGHT + 1, "21:00", NIGHT + 1)}


def test_another_nodes_clock_starts_no_run_twice_and_one_set_back_keeps_none_from_running() -> None:
    ran = {"a": JobState(NIGHT + 1, "21:00", NIGHT + 1)}
    assert due(job(), ran, "n2", NIGHT - 2)[1] == ran
    assert due(job(), ran, "n2", NIGHT + 1)[0] == []
    early = due(job(), ran, "n1", NIGHT - CLOCK_SET_BACK_S - HOUR)[1]
    assert due(job(), early, "n1", NIGHT)[0] == ["a"]


def test_a_job_that_is_new_in_the_repeated_hour_runs_once_when_it_is_due(summer_time_ends: float) -> None:
    jobs, half_past = job(schedule="02:30"), summer_time_ends + HOUR / 2
    run, states, next_time = due(jobs, {}, "n1", summer_time_ends + 60)
    assert (run, next_time) == ([], half_past)
    run, states, next_time = due(jobs, states, "n1", half_past + 1)
    assert (run, next_time) == (["a"], half_past + 24 * HOUR)


@pytest.mark.parametrize(
    ("schedule", "period"), [("*/15", 900), ("*:*:0/30", 30), ("hourly", 3600), ("*:10", 3600)]
)
@pytest.mark.parametrize("days", [0, 154], ids=["autumn", "spring"])
def test_a_job_for_every_hour_keeps_its_pace_when_the_clock_changes(
    summer_time_ends: float, schedule: str, period: int, days: int
) -> None:
    change, event = summer_time_ends + days * 24 * HOUR, CalendarEvent.parse(schedule)
    runs = [next_run(event, change - 2 * HOUR + 0.5)]
    while runs[-1] < change + 2 * HOUR:
        runs.append(next_run(event, runs[-1]))
    assert {later - earlier for earlier, later in itertools.pairwise(runs)} == {period}
    for moment in range(int(runs[0]), int(runs[-1]), 97):
        assert next_run(event, moment + 0.25) == next(run for run in runs if run > moment + 0.25)


@pytest.mark.parametrize("schedule", ["*/15", "21:00"])
def test_the_last_microsecond_of_a_second_belongs_to_that_second(schedule: str) -> None:
    event = CalendarEvent.parse(schedule)
    assert next_run(event, math.nextafter(NIGHT, 0)) == NIGHT
    assert next_run(event, math.nextafter(NIGHT - 5, 0)) == NIGHT


def test_a_daily_job_runs_once_in_the_repeated_hour(summer_time_ends: float) -> None:
    event = CalendarEvent.parse("02:30")
    assert next_run(event, summer_time_ends - HOUR) == summer_time_ends - HOUR / 2
    assert next_run(event, summer_time_ends - HOUR / 2) == summer_time_ends + 24.5 * HOUR


def test_a_run_that_is_made_up_for_in_the_repeated_hour_starts_once(summer_time_ends: float) -> None:
    jobs = job(schedule="*/15", **{"repeat-missed": "1"})
    run, states, _ = due(jobs, {"a": JobState(summer_time_ends - HOUR, "*/15")}, "n1", summer_time_ends + 60)
    assert run == ["a"]
    assert due(jobs, states, "n1", summer_time_ends + 61)[0] == []


def test_disabled_foreign_invalid_and_rescheduled_jobs_do_not_run() -> None:
    states = {"a": JobState(NIGHT - HOUR, "21:00")}
    assert due(job(enabled="0"), states, "n1", NIGHT)[0] == []
    assert due(job(node="n2"), states, "n1", NIGHT)[0] == []
    assert due(job(schedule="now and then"), states, "n1", NIGHT)[0] == []
    other = {"a": JobState(NIGHT - HOUR, "20:30")}
    assert due(job(), other, "n1", NIGHT + 1)[0] == [], "a changed schedule resets the job's state"


async def test_the_scheduler_starts_each_run_once_whatever_fails(tmp_path: Path) -> None:
    store, started = MemoryStore("n1"), []
    await store.write("jobs.cfg", "vzdump: a\n\tschedule 21:00\n\nvzdump: b\n\tschedule 21:00\n")

    async def start(job: Section) -> None:
        started.append(job.id)
        raise KvorumError("no")

    memory = tmp_path / "state/backup-jobs.json"
    await Scheduler(store, "vzdump", LocalJobStateStore(memory), start).start_due(NIGHT - HOUR)
    for _ in range(2):  # the second time as another daemon
        await Scheduler(store, "vzdump", LocalJobStateStore(memory), start).start_due(NIGHT + 1)
    assert started == ["a", "b"]
    memory.write_text("torn")
    await Scheduler(store, "vzdump", LocalJobStateStore(memory), start).start_due(NIGHT + 2)
    assert started == ["a", "b"]


async def test_schedules_follow_a_new_time_zone_without_a_restart(
    summer_time_ends: float, tmp_path: Path
) -> None:
    store, now = MemoryStore("n1"), summer_time_ends
    await store.write("jobs.cfg", "vzdump: a\n\tschedule 21:00\n")
    scheduler = Scheduler(store, "vzdump", LocalJobStateStore(tmp_path / "jobs.json"), AsyncMock())
    assert await scheduler.start_due(now) == now + 19 * HOUR
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "UTC0")
        assert await scheduler.start_due(now) == now + 20 * HOUR


def test_a_listed_next_run_is_not_in_the_past_in_the_repeated_hour(summer_time_ends: float) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time", lambda: summer_time_ends + 60)
        assert upcoming_run(job(schedule="*/15")["a"]) == summer_time_ends + 900


async def test_a_job_that_is_written_is_looked_at_at_once(tmp_path: Path) -> None:
    store, memory = MemoryStore("n1"), tmp_path / "backup-jobs.json"
    first = "vzdump: old\n\tschedule 21:00\n\n"
    await store.write("jobs.cfg", first)

    async def start(job: Section) -> None:
        return

    running = asyncio.create_task(
        Scheduler(store, "vzdump", LocalJobStateStore(memory), start).reconciler.run()
    )
    try:
        async with asyncio.timeout(10):
            while not memory.exists():
                await asyncio.sleep(0.01)
            await store.write("jobs.cfg", f"{first}vzdump: new\n\tschedule 21:00\n")
            while "new" not in memory.read_text():
                await asyncio.sleep(0.01)
    finally:
        running.cancel()


NIGHTLY = "realm-sync: a\n\trealm corp\n\tschedule 21:00\n"


async def test_one_node_of_the_cluster_starts_a_shared_run_and_makes_up_for_a_missed_one() -> None:
    store, started = MemoryStore("n1"), []
    await store.write("jobs.cfg", NIGHTLY)

    def node(name: str) -> Scheduler:
        async def start(job: Section) -> None:
            started.append(name)

        return Scheduler(store, "realm-sync", SharedJobStateStore(store), start, repeat_missed=True)

    nodes = [node(name) for name in ("n1", "n2", "n3")]
    for moment, runs in ((NIGHT - HOUR, 0), (NIGHT + 1, 1), (NIGHT + 2, 1), (NIGHT + 30 * HOUR, 2)):
        await asyncio.gather(*(scheduler.start_due(moment) for scheduler in nodes))
        assert len(started) == runs, moment
    assert shared_runs(store)["a"].last_run == NIGHT + 30 * HOUR


async def test_a_shared_run_waits_for_quorum() -> None:
    store, started = MemoryStore("n1"), []
    await store.write("jobs.cfg", NIGHTLY)

    async def start(job: Section) -> None:
        started.append(job.id)

    scheduler = Scheduler(store, "realm-sync", SharedJobStateStore(store), start, repeat_missed=True)
    await scheduler.start_due(NIGHT - HOUR)
    full_membership = store.membership
    store.set_membership(Membership("c", (), False, 2, "no quorum"))
    await scheduler.start_due(NIGHT + 1)
    assert started == []
    store.set_membership(full_membership)
    await scheduler.start_due(NIGHT + HOUR)
    assert started == ["a"]


async def test_an_unexpected_error_of_one_job_ends_neither_the_others_nor_the_scheduler(
    tmp_path: Path,
) -> None:
    store, started = MemoryStore("n1"), []
    await store.write("jobs.cfg", "vzdump: a\n\tschedule 21:00\n\nvzdump: b\n\tschedule 21:00\n")

    async def start(job: Section) -> None:
        started.append(job.id)
        raise OSError("no space left")

    scheduler = Scheduler(store, "vzdump", LocalJobStateStore(tmp_path / "jobs.json"), start)
    await scheduler.start_due(NIGHT - HOUR)
    assert await scheduler.start_due(NIGHT + 1) == NIGHT + 24 * HOUR
    assert started == ["a", "b"]
