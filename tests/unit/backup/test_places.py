"""Tests the retention of a backup in all its places."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.core.keep import periods
from kvorum.core.keep.backups import BY_HAND, Backup, Copy, Place, Run, Side, of_command, of_run, of_settings

START, ONE = datetime.datetime(2026, 1, 1, 12), {"keep-last": 1}
RULES = st.dictionaries(
    st.sampled_from(["keep-last", "keep-daily", "keep-weekly", "keep-monthly"]), st.integers(1, 3)
)


def held(node: str, *days: int, owner: str | None = "job", **fields: Any) -> list[Copy]:
    backups = {day: Backup(100, START + datetime.timedelta(day)) for day in days}
    return [Copy(backups[day], Place("local", node), f"{node}:{day}", day, owner, **fields) for day in days]


def expired(sides: list[Side], owner: str = "job", rescue: int = 0, **run: Any) -> list[Copy]:
    return list(of_run(sides, Run(owner, **run), rescue))


def names(copies: Iterable[Copy]) -> str:
    return " ".join(each.name for each in copies)


@pytest.mark.parametrize(
    ("first", "second", "removed"),
    [
        (held("n1", 1, 2), held("n2", 1, 2), "n1:1 n2:1"),
        (held("n1", 1, 2), held("n2", 1), "n1:1"),
        (held("n1", 1), held("n2", 1, 2), "n2:1"),
        (held("n3", 2), held("n1", 1, 2) + held("n2", 0, 1), "n1:1 n2:0"),
        (held("n1", 1, 2), held("n2", 1, is_pinned=True) + held("n2", 2), ""),
        (held("n1", 1) + held("n1", 2, test="failed"), held("n2", 1, 2), ""),
        (held("n1", 1) + held("n1", 2, test="failed"), held("n2", 1) + held("n2", 2, test="ok"), "n2:1"),
        (held("n1", 1) + held("n1", 2, 3, test="failed"), [], "n1:2"),
        (held("n1", 1) + held("n1", 2, test="failed"), held("n2", 1, test="failed"), ""),
    ],
    ids=["both", "not copied", "deleted", "moved", "pinned", "damaged", "passed", "all bad", "doubted"],
)  # fmt: skip
def test_only_a_good_backup_on_the_same_side_displaces_another(first, second, removed) -> None:
    assert names(expired([Side(first, ONE), Side(second, ONE)])) == removed


def test_a_failed_backup_stays_as_long_as_its_copy_which_would_pass_for_a_good_one() -> None:
    sides = [held("n1", 1) + held("n1", 2, 3, test="failed"), held("n2", 1, 2, 3)]
    for side, node in enumerate(("n1", "n2")):
        sides[side] += held(node, 4)
        gone = expired([Side(each, {"keep-last": 2}) for each in sides])
        sides = [[each for each in copies if each not in gone] for copies in sides]
    assert list(map(names, sides)) == ["n1:1 n1:3 n1:4", "n2:1 n2:3 n2:4"]


def test_a_year_of_runs_with_a_moving_guest_leaves_the_same_backups_on_both_nodes() -> None:
    kept: list[Copy] = []
    for day in range(365):
        order = ("n1", "n2") if day // 30 % 2 else ("n2", "n1")
        for node in order:
            kept += held(node, day)
            sides = [[each for each in kept if each.place.node == side] for side in order]
            for each in expired([Side(side, {"keep-daily": 7, "keep-weekly": 4}) for side in sides]):
                kept.remove(each)
    assert (len(kept), len({each.backup for each in kept})) == (22, 11)


def test_each_side_has_its_own_rules() -> None:
    sides = [
        Side(held("n1", 1, 2, 3), ONE),
        Side(held("n2", 1, 2, 3), {"keep-last": 2}),
        Side(held("n3", 1, 2), {}),
    ]
    assert names(expired(sides)) == "n1:1 n1:2 n2:1"


def test_a_job_that_tests_keeps_the_newest_backup_that_has_passed_in_all_places_and_loses_no_other() -> None:
    first = held("n1", 1, 2, test="ok") + held("n1", 3, test="failed") + held("n1", 4, 5)
    sides = [Side(first, ONE), Side(held("n2", 1, 2, 4, 5), ONE)]
    assert names(expired(sides, keeps_tested=True)) == "n1:1 n1:3 n1:4 n2:1 n2:4"
    assert "n1:2" in names(expired(sides))


@given(st.sets(st.integers(0, 90), min_size=1, max_size=25), RULES, st.integers(1, 40))
def test_pruning_beforehand_removes_nothing_that_the_rules_keep_with_or_without_the_new_backup(
    days, rules, gap
):
    before, new = held("n1", *days), held("n1", max(days) + gap)
    gone = {*expired([Side(before, rules)], coming=new[0].backup.at)}
    assert gone == {*expired([Side(before, rules)])} & {*expired([Side(before + new, rules)])}
    assert held("n1", max(days))[0] not in gone


def test_a_run_prunes_only_its_owners_backups_and_a_command_anybodys() -> None:
    copies = (
        held("n1", 1, 2, owner=None) + held("n1", 3, 4, owner=BY_HAND) + held("n1", 5, 6, owner="monthly")
    )
    copies += held("n1", 7, 8)
    assert names(expired([Side(copies, ONE)])) == "n1:7"
    assert names(expired([Side(copies, ONE)], BY_HAND)) == "n1:3"
    assert len(of_command(copies, ONE)) == 7


def test_a_backup_without_a_record_goes_only_if_none_of_its_heirs_would_keep_it() -> None:
    copies = held("n1", 0, 29, 30, 58, 59, owner=None) + held("n1", 60)
    monthly = {"keep-monthly": 12}
    assert names(expired([Side(copies, ONE, {"job": ONE})])) == "n1:0 n1:29 n1:30 n1:58 n1:59"
    assert names(expired([Side(copies, ONE, {"job": ONE, "monthly": monthly})])) == "n1:0 n1:29"
    assert names(expired([Side(copies, ONE, {"job": ONE, "archive": {}})])) == ""
    assert names(expired([Side(copies, ONE, {"monthly": monthly})])) == ""


def test_a_copy_that_an_older_node_has_written_belongs_to_its_originals_owner() -> None:
    first = held("n1", 1, owner=BY_HAND) + held("n1", 2, 3)
    assert names(expired([Side(first, ONE), Side(held("n2", 1, 2, 3, owner=None), ONE, {"job": ONE})])) == (
        "n1:2 n2:2"
    )


def test_the_backup_that_was_just_made_stays_even_if_others_claim_to_be_newer() -> None:
    new, *others = held("n1", 1, 2, 3)
    assert names(expired([Side([new, *others], ONE)], made=new.backup)) == "n1:2"


def test_each_place_keeps_its_own_newest_and_its_newest_sound_backup() -> None:
    left_behind = held("n1", 1, 2) + held("n1", 3, test="failed")
    assert names(expired([Side(left_behind + held("n2", 4, 5), ONE)])) == "n1:1 n2:4"


def test_an_unreadable_record_keeps_its_backup_and_an_incomplete_listing_its_whole_place() -> None:
    copies = held("n1", 1, unreadable="record") + held("n1", 2, 3) + held("n1", 4, unreadable="record")
    assert names(expired([Side(copies, ONE)])) == names(of_command(copies, ONE)) == "n1:2"
    copies += held("n1", 5, unreadable="place")
    assert names(expired([Side(copies, ONE), Side(held("n2", 2, 3), ONE)])) == "n2:2"
    assert not of_command(copies, ONE)


def test_only_backups_from_after_a_pending_rescue_expire() -> None:
    copies = held("n1", 1) + held("n1", 2, rescue=5) + held("n1", 3, 4, rescue=7)
    assert names(expired([Side(copies, ONE)], rescue=7)) == names(of_command(copies, ONE, 7)) == "n1:3"
    assert names(expired([Side(copies, ONE)])) == "n1:1 n1:2 n1:3"


def nights(rules: dict[str, int], error_days: Callable[[int], int]) -> Iterator[set[int]]:
    """Yields the nights whose backups are kept after each of 300 runs with a clock that is wrong."""
    kept, leaps, late = list[Copy](), tuple[int, ...](), 0
    for night in range(300):
        due = kept[-1].backup.at + datetime.timedelta(1) if kept else START
        kept.append(held("n1", night + error_days(night))[0]._replace(order=night, name=str(night)))
        leaps = periods.leaps_after(leaps, night, due=due, at=kept[-1].backup.at)
        late = periods.late_after(late, (night + 1) * 86_400, due=due, at=kept[-1].backup.at)
        gone = expired([Side(kept, rules)], leaps=leaps, was_late=bool(late))
        kept = [each for each in kept if each not in gone]
        yield {int(each.order) for each in kept}


@pytest.mark.parametrize("error", [365, 60, -3, -365])
@pytest.mark.parametrize(
    "rules", [{"keep-last": 2}, {"keep-daily": 7}, {"keep-monthly": 3}, {"keep-daily": 7, "keep-weekly": 4}]
)
def test_a_clock_that_is_wrong_for_a_week_expires_nothing_early_and_keeps_nothing_for_ever(
    rules, error
) -> None:
    week = range(120, 127)
    runs = zip(nights(rules, lambda _: 0), nights(rules, lambda night: error * (night in week)), strict=True)
    for night, (right, wrong) in enumerate(runs):
        assert night in wrong and len(right) <= len(wrong) <= len(right) + 4, night
        # The wrong week has other weekdays, so another of its nights stands for it.
        assert min(wrong) <= min(right) or {min(wrong), min(right)} <= {*week}, (
            f"night {night} reaches less far back"
        )
        if night in week:
            assert {each for each in right if each < week.start} <= wrong, night
    assert wrong == right


@pytest.mark.parametrize("days", [10, 30, 45])
@pytest.mark.parametrize("start", [125, 147])
def test_a_short_leap_of_the_clock_expires_nothing_early(start: int, days: int) -> None:
    rules = {"keep-monthly": 3}
    runs = zip(nights(rules, lambda _: 0), nights(rules, lambda night: days * (night >= start)), strict=True)
    right, wrong = list(runs)[start]
    assert min(wrong) <= min(right)


@pytest.mark.parametrize("days", [1, 3, 8])
@pytest.mark.parametrize("start", [144, 147, 150])
@pytest.mark.parametrize("rules", [{"keep-monthly": 3}, {"keep-daily": 7, "keep-weekly": 4}])
def test_a_leap_of_a_few_days_expires_nothing_early_and_keeps_nothing_for_ever(rules, start, days) -> None:
    right, wrong = (
        list(nights(rules, lambda _: 0)),
        list(nights(rules, lambda night: days * (night >= start))),
    )
    for night in range(start, start + 8):
        assert min(wrong[night]) <= min(right[night]), night
    assert max(map(len, wrong)) <= sum(rules.values()) + 2 * len(rules)
    assert len(wrong[-1]) == len(right[-1])


def test_a_job_remembers_its_last_few_leaps_and_takes_no_rare_schedule_for_one() -> None:
    late = START + datetime.timedelta(30)
    assert periods.leaps_after([1, 2, 3, 4], 5, due=START, at=late) == (2, 3, 4, 5)
    assert periods.leaps_after([1], 5, due=late, at=late) == (1,)


@pytest.mark.parametrize("every", [1, 7])
def test_thinning_alone_never_looks_like_a_leap(every: int) -> None:
    rules = {"keep-last": 3, "keep-daily": 7, "keep-weekly": 4, "keep-monthly": 6, "keep-yearly": 2}
    times: list[datetime.datetime] = []
    for day in range(0, 1200, every):
        times.insert(0, START + datetime.timedelta(day))
        assert not periods.jumps_in(times), day
        times = [times[index] for index in sorted(periods.indexes_to_keep(times, rules))]


def test_a_clock_that_jumps_at_every_run_does_not_fill_the_storage() -> None:
    *_, kept = nights({"keep-daily": 7}, lambda night: -2 * night)
    assert len(kept) <= 11


def test_the_settings_keep_their_count_while_their_names_run_ahead_of_the_clock() -> None:
    day, now, rules = 86_400, int(START.timestamp()), {"keep-daily": 3}
    archives = {f"old {n}": now + n * day for n in range(3)}
    archives |= {f"new {n}": now + 365 * day + n for n in range(5)}
    gone = of_settings(archives, rules, now + 7 * day)
    assert {each.name for each in gone.things} == {"new 0", "new 1"}
    assert not of_settings(archives, rules, now + 7 * day, rescue=now + 400 * day).things
    assert not of_settings(archives, {}, now).things


@pytest.mark.xfail(strict=True, reason="only a backup job knows when its run was due")
def test_a_short_leap_expires_no_replica_and_no_scheduled_snapshot_early() -> None:
    times = [
        datetime.datetime(2030, *each) for each in ((5, 2), (4, 28), (3, 31))
    ]  # the clock skips April 29
    assert periods.indexes_to_keep(times, {"keep-monthly": 2}) == {0, 1, 2}
