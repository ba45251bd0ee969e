"""Tests which backups the retention rules keep."""

from __future__ import annotations

import datetime

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from retention_marks import kept

from kvorum.storage import Volume
from kvorum.storage.model import Verification
from kvorum.storage.prune import parse

MOMENTS = st.lists(st.datetimes(datetime.datetime(2024, 1, 1), datetime.datetime(2027, 1, 1)), max_size=40)
RULE = st.dictionaries(
    st.sampled_from(["keep-last", "keep-hourly", "keep-daily", "keep-weekly", "keep-monthly", "keep-yearly"]),
    st.integers(0, 5),
)


def backup(at: datetime.datetime, vmid: int = 100, type: str = "qemu", protected: bool = False) -> Volume:
    name = f"local:backup/vzdump-{type}-{vmid}-{at:%Y_%m_%d-%H_%M_%S}.vma.zst"
    return Volume(volid=name, content="backup", format="vma.zst", size=1, protected=protected)


def on(*days: str) -> list[Volume]:
    return [backup(datetime.datetime.fromisoformat(day)) for day in days]


def kept_timestamps(volumes: list[Volume], rules: str) -> list[str]:
    """Returns the timestamps of the backups that are kept, as written in their names."""
    return [volid[29:48] for volid in kept(volumes, parse(rules))]


NIGHTLY = on(*(f"2026-{month:02}-{day:02} 01:00" for month in range(1, 7) for day in range(1, 29)))


def test_the_newest_of_each_period_stays_and_later_rules_look_at_older_ones() -> None:
    assert kept_timestamps(NIGHTLY, "keep-last=2,keep-daily=2,keep-monthly=2") == [
        "2026_06_28-01_00_00",
        "2026_06_27-01_00_00",
        "2026_06_26-01_00_00",
        "2026_06_25-01_00_00",
        "2026_05_28-01_00_00",
        "2026_04_28-01_00_00",
    ]


def test_of_a_period_only_the_newest_stays() -> None:
    day = on("2026-03-01 06:00", "2026-03-01 12:00", "2026-03-01 12:40", "2026-02-28 23:00")
    assert kept_timestamps(day, "keep-daily=5") == ["2026_03_01-12_40_00", "2026_02_28-23_00_00"]
    assert kept_timestamps(day, "keep-hourly=2") == ["2026_03_01-12_40_00", "2026_03_01-06_00_00"]


def test_weeks_are_those_of_iso_8601_also_over_a_new_year() -> None:
    days = on("2027-01-03 01:00", "2026-12-31 01:00", "2026-12-28 01:00", "2026-12-27 01:00")
    assert kept_timestamps(days, "keep-weekly=5") == ["2027_01_03-01_00_00", "2026_12_27-01_00_00"]


def test_periods_without_a_backup_do_not_count() -> None:
    assert len(kept_timestamps(on("2026-05-01", "2024-05-01", "2020-05-01"), "keep-yearly=3")) == 3


@pytest.mark.parametrize("rules", ["", "keep-all=1", "keep-last=0", "keep-all=0"])
def test_without_a_rule_everything_stays(rules: str) -> None:
    assert len(kept_timestamps(NIGHTLY, rules)) == len(NIGHTLY)


def test_guests_are_pruned_separately_and_protected_or_renamed_backups_do_not_count() -> None:
    newest = datetime.datetime(2026, 5, 3)
    own_name = Volume(volid="local:backup/before-upgrade.vma.zst", content="backup", format="", size=1)
    volumes = [
        *on("2026-05-01", "2026-05-02"),
        backup(newest, protected=True),
        backup(newest, vmid=101),
        backup(newest, type="lxc"),
        own_name,
    ]
    assert {each.volid for each in volumes} - {*kept(volumes, parse("keep-last=1"))} == {volumes[0].volid}


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        ("keep-last", "key=value"),
        ("keep-lats=1", "'keep-lats' is not a rule"),
        ("keep-last=-1", "keep-last=-1"),
        ("keep-last=1,keep-last=2", "twice"),
        ("keep-all=1,keep-last=1", "remove the other rules"),
        ("keep-daily=99999", "from 0 to 10000"),
    ],
)
def test_a_wrong_rule_is_named(rules: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse(rules)


@given(MOMENTS, RULE)
def test_the_newest_stays_and_no_rule_keeps_more_than_its_count(
    moments: list[datetime.datetime], rules: dict[str, int]
) -> None:
    volumes = [backup(at) for at in {at.replace(microsecond=0) for at in moments}]
    stay, total = kept(volumes, rules), sum(rules.values())
    assert len(stay) <= (total or len(volumes))
    assert len(stay) >= min(len(volumes), max(rules.get("keep-last", 0), 1 if total else len(volumes)))
    assert stay[:1] == sorted(each.volid for each in volumes)[-1:]


@given(MOMENTS, RULE)
def test_pruning_again_removes_nothing_more(moments: list[datetime.datetime], rules: dict[str, int]) -> None:
    volumes = {entry.volid: entry for entry in (backup(at) for at in moments)}
    stay = kept(volumes.values(), rules)
    assert kept([volumes[name] for name in stay], rules) == stay


@given(MOMENTS, RULE, st.sets(st.integers(0, 39)))
def test_a_backup_that_has_failed_its_test_displaces_only_other_failed_ones(moments, rules, failures) -> None:
    volumes = list({each.volid: each for each in map(backup, moments)}.values())
    failure = Verification(state="failed", time=0, text="")
    tested = [
        msgspec.structs.replace(each, verification=failure) if index in failures else each
        for index, each in enumerate(volumes)
    ]
    failed = {each.volid for each in tested if each.has_failed}
    sound = kept([each for each in tested if not each.has_failed], rules)
    assert {*kept(tested, rules)} == {*sound} | ({*kept(volumes, rules)} & failed)
