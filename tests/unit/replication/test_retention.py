"""Tests which restore points a job keeps."""

import time
from datetime import datetime, timedelta

import pytest
from memory_store import MemoryStore

from kvorum.core import clock
from kvorum.core.stopwatches import Stopwatches
from kvorum.replication.records.config import FILE, jobs
from kvorum.replication.records.holds import ReplicaHolds
from kvorum.replication.records.replica import UNDO_S, Point, Replica, completed, renewed, thinned
from kvorum.replication.records.retention import Dated, Retention

HOURLY = Retention.parse("keep-last=3,keep-hourly=24")
START = datetime(2030, 1, 1)


def at(**later):
    return (START + timedelta(**later)).timestamp()


def after_runs(times, keep):
    replica = Replica(job="100-0", vmid=100, guest="g")
    for number, moment in enumerate(times):
        replica = completed(replica, Point(id=str(number), at=moment, disks={}), keep)[0]
    return replica


def test_thirty_days_leave_exactly_the_points_of_the_rules():
    keep = Retention.parse("keep-last=3,keep-hourly=24,keep-daily=7")
    replica = after_runs((at(minutes=5 * run) for run in range(30 * 288)), keep)
    days = [at(days=day, minutes=-5) for day in range(22, 29)]
    hours = [at(days=29, hours=hour, minutes=-5) for hour in range(24)]
    last = [at(days=30, minutes=-minutes) for minutes in (15, 10, 5)]
    assert [point.at for point in replica.points] == [*days, *hours, *last]


@pytest.mark.parametrize("days", [-9000, 9000])
def test_a_wrong_clock_costs_neither_the_newest_point_nor_the_history(days):
    times = [*(at(hours=hour) for hour in range(20)), at(days=days)]
    assert [point.at for point in after_runs(times, HOURLY).points] == times


@pytest.mark.parametrize("hours", [9000, -9000, -1.5])
def test_a_jump_of_the_clock_expires_no_point_early(hours):
    times = [*(at(hours=hour) for hour in range(3)), at(hours=2 + hours)]
    assert [point.at for point in after_runs(times, Retention.parse("keep-hourly=3")).points] == times


def test_the_permit_of_a_run_comes_from_the_rules_and_not_from_what_the_record_has_lost(monkeypatch):
    replica, new = after_runs([at(hours=1), at(hours=2)], HOURLY), Point(id="new", at=at(hours=3), disks={})
    monkeypatch.setattr("kvorum.replication.records.replica._only", lambda points, ids: points[-1:])
    assert {each.part for each in completed(replica, new, Retention.last(2))[1].things} == {"replica-0"}


def test_a_resting_guests_point_stays_in_its_hour():
    replica = after_runs([at(minutes=5)], HOURLY)
    assert renewed(replica, "0", at(minutes=55), "", HOURLY).at == at(minutes=55)
    assert renewed(replica, "0", at(minutes=60), "", HOURLY) is None


def test_only_middle_points_give_way_and_only_if_the_job_has_rules():
    replica, counts = after_runs((at(hours=hour) for hour in range(24)), HOURLY), []
    assert thinned(replica, Retention.last(24), (), 1)[0] == replica
    assert "1" in [point.id for point in thinned(replica, HOURLY, ["1"], 1)[0].points]
    for _ in range(6):
        counts.append(len((replica := thinned(replica, HOURLY, (), 1)[0]).points))
    assert counts == [13, 7, 4, 3, 2, 2] and [point.id for point in replica.points] == ["0", "23"]


@pytest.mark.parametrize("text", ["3", "keep-all=1", "keep-last=0", "keep-hourly=1001", "keep-huorly=2"])
async def test_bad_rules_are_refused_and_delete_nothing_if_they_are_written_by_hand(text):
    with pytest.raises(ValueError):
        Retention.parse(text)
    store = MemoryStore("n1")
    await store.write(FILE, f"local: 100-0\n\ttarget n2\n\tprune-points {text}\n")
    assert jobs(store)["100-0"].points == 1000


def test_points_in_the_guests_disks_with_a_future_date_displace_no_newer_one():
    ahead = [Dated("a", at(days=400)), Dated("b", at(days=401))]
    newer = [Dated(name, at(hours=hour)) for hour, name in enumerate("cdef")]
    assert Retention.last(3).expired(newer, ahead) == {"c"}
    assert Retention.last(3).expired(newer, ahead, now=at(days=1)) == {"c"}


def test_between_runs_the_newest_points_may_lie_outside_the_replica():
    older, newer = [Dated("a", 1), Dated("b", 2)], [Dated("c", 3), Dated("d", 4)]
    assert Retention.last(2).expired(older, newer, now=5) == {"a", "b"}


def with_undo_point(until):
    first, *rest = after_runs((at(hours=hour) for hour in range(5)), HOURLY).points
    undo = Point(id="undo", at=first.at, disks={}, until=until)
    return Replica(job="100-0", vmid=100, guest="g", points=(first, undo, *rest))


@pytest.mark.parametrize("keep", [HOURLY, Retention.last(9)])
def test_an_undo_point_gives_way_first_but_only_to_a_run_that_does_not_fit(keep):
    replica = with_undo_point(at(days=1))
    assert [point.id for point in thinned(replica, keep, (), 1, is_full=True)[0].points] == [*"01234"]
    assert "undo" in [point.id for point in thinned(replica, keep, (), 1)[0].points]
    assert "undo" in [point.id for point in thinned(replica, keep, ["undo"], 1, is_full=True)[0].points]


@pytest.mark.parametrize("days", [-400, 400])
async def test_an_undo_point_lasts_for_a_real_day_whatever_the_clock_says(monkeypatch, tmp_path, days):
    replica, holds = (
        with_undo_point(time.time() - UNDO_S),
        ReplicaHolds(MemoryStore("n1"), Stopwatches(tmp_path / "ages")),
    )
    begun, wrong = clock.now(), Point(id="new", at=time.time() + days * UNDO_S, disks={})
    for hours, stays in ((0, True), (23, True), (25, False)):
        monkeypatch.setattr(clock, "now", lambda hours=hours: begun + hours * 3600)
        points = completed(replica, wrong, HOURLY, (), await holds.of(replica))[0].points
        assert ("undo" in [point.id for point in points]) == stays
