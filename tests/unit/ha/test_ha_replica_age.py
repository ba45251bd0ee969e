"""Tests the limit on the age of a replica that HA may start."""

from __future__ import annotations

import time
from typing import Any

import pytest
from memory_store import MemoryStore

from kvorum.core.calendar_event import CalendarEvent
from kvorum.ha.daemons import records
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.model import Request, Resource
from kvorum.ha.settings import config, replica_age
from kvorum.ha.settings.config import RESOURCES, HaFile
from kvorum.node import datacenter
from kvorum.replication.records.freshness import Freshness
from kvorum.store import Touch


@pytest.mark.parametrize(
    ("request_", "limit", "too_old"),
    [
        (Request.STARTED, None, set()),
        (Request.STARTED, 60, {"n3"}),
        (Request.STARTED, 0, {"n2", "n3"}),
        (Request.STOPPED, None, {"n2", "n3"}),
        (Request.DISABLED, 9000, {"n2", "n3"}),
    ],
)
def test_a_replica_that_has_everything_is_never_too_old(
    request_: Request, limit: int | None, too_old: set[str]
) -> None:
    copies = dict.fromkeys(("n2", "n3", "n4"), 1.0)
    resource = Resource("vm:100", request_, copies=copies, max_replica_age=limit, lags={"n2": 0, "n3": 61})
    assert resource.too_old == too_old


async def test_the_age_stops_growing_when_the_node_is_lost() -> None:
    store, lost = MemoryStore("n2"), time.time() - 9000
    await store.write(records.path("n1"), "{}")
    await store.transact([Touch(records.path("n1"), lost)])
    assert GuestFacts(store).lost_at("n1", silent_s=3) == lost + Timing().fenced
    assert GuestFacts(store).lost_at("n1", silent_s=10_000) < lost


async def test_an_invalid_limit_allows_no_loss() -> None:
    store = MemoryStore("n1")
    assert replica_age.cluster_limit(store) is None
    await store.write("datacenter.cfg", "ha: max_replica_age=5min\n")
    found = config.resources(HaFile.parse(RESOURCES, "vm: 100\n\tmax_replica_age 5min\n"))
    assert (replica_age.cluster_limit(store), found.entries["vm:100"].max_replica_age) == (0, 0)
    assert "'5min' is not a whole number" in str(found.problems[0])
    with pytest.raises(ValueError, match="is not a whole number of seconds"):
        datacenter.check("ha", "max_replica_age=1.5")


@pytest.mark.parametrize(
    ("schedule", "hours"), [("*:*:*", 1 / 3600), ("*:0,5", 55 / 60), ("daily", 24), ("mon..fri *:*", 48)]
)
def test_the_longest_pause_of_a_schedule_is_found(schedule: str, hours: float) -> None:
    pause = replica_age.longest_pause_s(CalendarEvent.parse(schedule), 1_800_057_600 - 86400)
    assert pause == pytest.approx(hours * 3600, rel=0.05)


async def test_a_schedule_that_cannot_meet_the_limit_is_a_problem() -> None:
    store = MemoryStore("n1")
    await store.write("datacenter.cfg", "ha: max_replica_age=600\n")
    await store.write(RESOURCES, "vm: 100\n\nvm: 101\n\tmax_replica_age 9000\n")
    await store.write("replication.cfg", "local: 100-0\n\ttarget n2\n\nlocal: 101-0\n\ttarget n2\n")
    for vmid in (100, 101):
        await store.write(f"nodes/n1/qemu-server/{vmid}.conf", "memory: 32\n")
    (problem,) = await replica_age.find_problems(store)
    assert "at most 10 min behind, but job 100-0 pauses for up to" in problem.remedy


DAY = 86400
FRIDAY = time.mktime((2027, 1, 15, 2, 0, 5, 0, 0, -1))


@pytest.mark.parametrize(
    ("schedule", "at", "days"),
    [
        ("*/15", FRIDAY, 1 + 1 / 48),
        ("02:00", FRIDAY, 3),
        ("02:00", FRIDAY - 3600, 3),  # a run by hand, shortly before a scheduled one
        ("mon..fri 02:00", FRIDAY, 5),
        ("mon..fri 02:00", FRIDAY - 4 * DAY, 3),
        ("2020-1-1", FRIDAY, 1),
        ("", FRIDAY, 1),
    ],
)
def test_the_default_limit_is_two_intervals_and_a_day(schedule: str, at: float, days: float) -> None:
    state = Freshness("100-0", 100, "n2", at, schedule=CalendarEvent.parse(schedule) if schedule else None)
    assert state.default_limit_s == pytest.approx(days * DAY, abs=60)


@pytest.mark.parametrize(
    ("facts", "too_old"),
    [
        ({}, {"n3"}),
        ({"max_replica_age": 50 * DAY}, set()),
        ({"max_replica_age": 0, "is_sync_limit": True}, {"n2", "n3"}),
        ({"has_failed_disk": True}, {"n2", "n3"}),
        ({"sleepers": frozenset({"n2"})}, {"n2", "n3"}),
    ],
)
def test_the_default_limit_only_forbids(facts: dict[str, Any], too_old: set[str]) -> None:
    lags, limits = {"n2": 60.0, "n3": 40.0 * DAY}, {"n2": 1.0 * DAY, "n3": 1.0 * DAY}
    resource = Resource("vm:100", node="n1", lags=lags, default_limits=limits, **facts)
    assert resource.too_old == too_old
    if not facts:
        assert "40 days behind, which is more than two of" in resource.why_too_old(frozenset({"n3"}))
