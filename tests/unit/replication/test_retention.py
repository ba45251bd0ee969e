"""Tests which restore points a job keeps."""

from datetime import datetime, timedelta

import pytest
from memory_store import MemoryStore

from kvorum.replication.records.config import FILE, jobs
from kvorum.replication.records.replica import Point, Replica, completed, renewed, thinned
from kvorum.replication.records.retention import Retention

HOURLY = Retention.parse("keep-last=3,keep-hourly=24")
START = datetime(2030, 1, 1)


def at(**later):
    return (START + timedelta(**later)).timestamp()


def after_runs(times, keep):
    replica = Replica(job="100-0", vmid=100, guest="g")
    for number, time in enumerate(times):
        replica = completed(replica, Point(id=str(number), at=time, disks={}), keep)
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


def test_a_resting_guests_point_stays_in_its_hour():
    replica = after_runs([at(minutes=5)], HOURLY)
    assert renewed(replica, "0", at(minutes=55), "", HOURLY).at == at(minutes=55)
    assert renewed(replica, "0", at(minutes=60), "", HOURLY) is None


def test_only_middle_points_give_way_and_only_if_the_job_has_rules():
    replica, counts = after_runs((at(hours=hour) for hour in range(24)), HOURLY), []
    assert thinned(replica, Retention.last(24), (), 1) == replica
    assert "1" in [point.id for point in thinned(replica, HOURLY, ["1"], 1).points]
    for _ in range(6):
        counts.append(len((replica := thinned(replica, HOURLY, (), 1)).points))
    assert counts == [13, 7, 4, 3, 2, 2] and [point.id for point in replica.points] == ["0", "23"]


@pytest.mark.parametrize("text", ["3", "keep-all=1", "keep-last=0", "keep-hourly=1001", "keep-huorly=2"])
async def test_bad_rules_are_refused_and_delete_nothing_if_they_are_written_by_hand(text):
    with pytest.raises(ValueError):
        Retention.parse(text)
    store = MemoryStore("n1")
    await store.write(FILE, f"local: 100-0\n\ttarget n2\n\tprune-points {text}\n")
    assert jobs(store)["100-0"].points == 1000
