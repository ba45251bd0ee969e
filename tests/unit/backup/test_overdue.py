"""Tests the detection of overdue backups."""

from __future__ import annotations

import datetime

import pytest

from kvorum.backup.jobs.overdue import BackupState, decode, encode, overdue, updated_states
from kvorum.core import sections

OWNERS = {104: "n1", 105: "n2"}


def at(text: str) -> float:
    return datetime.datetime.strptime(f"2026-03-{text}", "%Y-%m-%d %H:%M").timestamp()


def find(schedule: str, saved: BackupState, now: str, more: str = "") -> set[int]:
    jobs = sections.parse(f"vzdump: nightly\n\tschedule {schedule}\n\tvmid 104\n{more}")
    return overdue(jobs, OWNERS, "", {104: saved}, at(now))


@pytest.mark.parametrize(
    ("schedule", "good", "now", "is_overdue"),
    [
        ("21:00", "02 21:04", "03 21:30", False),  # today's run has just begun
        ("21:00", "02 21:04", "04 08:59", False),
        ("21:00", "02 21:04", "04 09:01", True),  # the run did not reach the guest
        ("21:00", "02 23:40", "04 09:01", True),
        ("21:00", "02 20:50", "03 10:00", False),  # the manual backup is less than a day old
        ("hourly", "02 21:00", "02 22:20", False),
        ("hourly", "02 21:00", "02 22:31", True),
        ("sat 02:00", "07 02:00", "14 13:00", False),
        ("sat 02:00", "07 02:00", "14 14:01", True),
        ("mon..fri 21:00", "05 21:04", "07 08:59", False),
        ("mon..fri 21:00", "05 21:04", "07 09:01", True),  # Friday's run is missed
        ("mon..fri 21:00", "06 21:04", "09 20:00", False),  # no run is due at the weekend
        ("someday", "02 21:00", "30 21:00", False),
    ],
)
def test_a_backup_is_overdue_when_a_run_has_missed_the_guest(
    schedule: str, good: str, now: str, is_overdue: bool
) -> None:
    assert find(schedule, BackupState(last_success=at(good)), now) == ({104} if is_overdue else set())


def test_a_new_guest_has_time_until_its_first_run_and_a_disabled_job_is_never_overdue() -> None:
    assert not find("21:00", BackupState(covered_since=at("02 10:00")), "03 08:00")
    assert find("21:00", BackupState(covered_since=at("02 10:00")), "03 10:01")
    assert not find("21:00", BackupState(covered_since=at("02 10:00")), "30 10:01", "\tenabled 0\n")


def test_the_record_follows_the_guests_and_jobs() -> None:
    with_job = updated_states({}, {104: ["a"]}, OWNERS, 100.0)
    assert updated_states(with_job, {104: ["b"]}, OWNERS, 200.0)[104].jobs == {
        "b": BackupState(covered_since=200.0)
    }
    first = updated_states({}, {104: ()}, OWNERS, 100.0)
    assert first == {104: BackupState(covered_since=100.0)}
    saved = decode(encode({**first, 105: BackupState(last_success=50.0), 106: BackupState(last_success=1.0)}))
    assert updated_states(saved, {104: ()}, OWNERS, 200.0) == {
        104: BackupState(covered_since=100.0),
        105: BackupState(last_success=50.0),
    }
    assert updated_states(saved, {105: ()}, OWNERS, 200.0) == {
        105: BackupState(covered_since=200.0, last_success=50.0)
    }, "covered anew"
    assert decode(b"{") == {}
