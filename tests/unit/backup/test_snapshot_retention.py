"""Tests which of a job's snapshots expire."""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest

from kvorum.backup.snapshot_jobs import retention
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.vm_config import VmConfig
from kvorum.store import rescue_marker

EMPTY = VmConfig.parse(100, "scsi0: local:100/vm-100-disk-0.qcow2,size=4G\n")
START = datetime(2024, 1, 1)


def taken(config: VmConfig, name: str, at: datetime, job: str = "") -> VmConfig:
    extra = tree.expiry(name, job=job) if job else {}
    return tree.taken(tree.begun(config, name, int(at.timestamp()), retention.note(job), extra), name, {})


def after_run(config: VmConfig, at: datetime, rules: str, job: str = "auto", rescue: int = 0) -> VmConfig:
    config = taken(config, retention.new_name(config, job, at.timestamp()), at, job)
    for name in retention.expired(config, job, retention.parse_rules(rules), rescue):
        config = tree.deleted(config, name)
    return config


def test_thirty_days_of_hourly_runs_leave_the_snapshots_of_the_default_rules() -> None:
    config = EMPTY
    for hour in range(30 * 24):
        config = after_run(config, START + timedelta(hours=hour), retention.DEFAULT_RULES)
    days = [f"auto-202401{day}-230000" for day in range(22, 29)]
    hours = [f"auto-20240129-{hour}0000" for hour in (21, 22, 23)]
    hours += [f"auto-20240130-{hour:02}0000" for hour in range(24)]
    assert tree.names_of(config) == days + hours


def test_only_the_jobs_own_snapshots_expire() -> None:
    config = taken(EMPTY, "auto-20230101-000000", START - timedelta(days=365))  # a user has chosen this name
    config = after_run(config, START, "keep-last=1", job="other")
    config = after_run(config, START, "keep-last=1")
    config = tree.described(config, "auto-20240101-000000", "before the mistake")
    for hour in (1, 2):
        config = after_run(config, START + timedelta(hours=hour), "keep-last=1")
    assert set(tree.names_of(config)) == {
        "auto-20230101-000000", "other-20240101-000000", "auto-20240101-000000", "auto-20240101-020000",
    }  # fmt: skip


@pytest.mark.parametrize("rules", ["keep-last=2", "keep-hourly=2"])
def test_snapshots_from_a_clock_that_was_ahead_do_not_displace_newer_ones(rules: str) -> None:
    config = EMPTY
    for hours in (9000, 9001, 1, 2):
        config = after_run(config, START + timedelta(hours=hours), rules)
    assert {"auto-20240101-010000", "auto-20240101-020000"} <= {*tree.names_of(config)}
    for hours in (3, 4):
        config = after_run(config, START + timedelta(hours=hours), rules)
    assert tree.names_of(config) == ["auto-20240101-030000", "auto-20240101-040000"]


@pytest.mark.parametrize("days", [365, -365])
def test_a_jump_of_the_clock_expires_no_snapshot_early(days: int) -> None:
    config = EMPTY
    for at in (0, 1, 2, 2.1 + days):
        config = after_run(config, START + timedelta(days=at), "keep-daily=3")
    assert "auto-20240101-000000" in tree.names_of(config)


def test_the_snapshots_from_before_a_rescue_stay_while_it_is_pending() -> None:
    config, rescue = after_run(EMPTY, START, "keep-last=1"), int(START.timestamp()) + 60
    for hour in (1, 2):
        config = after_run(config, START + timedelta(hours=hour), "keep-last=1", rescue=rescue)
    assert tree.names_of(config) == ["auto-20240101-000000", "auto-20240101-020000"]
    assert retention.expired(config, "auto", {"keep-last": 1}, 0) == ["auto-20240101-000000"]


def test_a_rescue_without_a_time_holds_a_limited_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "MAX_KEPT", 2)
    config = EMPTY
    for hour in range(6):
        config = after_run(config, START + timedelta(hours=hour), "keep-last=1", rescue=rescue_marker.UNKNOWN)
    assert tree.names_of(config) == [f"auto-20240101-0{hour}0000" for hour in (0, 1, 5)]


def test_a_name_is_free_when_an_hour_repeats() -> None:
    config = after_run(after_run(EMPTY, START, "keep-last=2"), START, "keep-last=2")
    assert tree.names_of(config) == ["auto-20240101-000000", "auto-20240101-000001"]


@pytest.mark.parametrize("text", ["", "keep-all=1", "keep-last=0", "keep-hourly=99,keep-daily=2", "last=3"])
def test_rules_must_keep_some_snapshots_but_not_all(text: str) -> None:
    with pytest.raises(ValueError, match=r"must keep 1 to 100 snapshots|is not a rule"):
        retention.parse_rules(text)
