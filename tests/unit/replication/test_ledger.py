"""Tests that the ledger notices fabricated losses, and accepts those that have a reason."""

import itertools
from dataclasses import replace

import ledger_plan
import ledger_scripts
import pytest
from ledger import DAY_S, Holding, Ledger
from ledger_retention import Birth, Moment, keeps, rules_in

HOUR_S = 3600
DISK = Holding(1, "disk", 100, "local:disk-0", "n1")
LEFT = Holding(1, "volume", 100, "local:disk-0", "n1", is_expendable=True)
SPARE = Holding(1, "last-state", 100, "last", "n1", is_expendable=True)


def point(mark, name, job="100-0", node="n2"):
    return Holding(mark, "restore-point", 100, name, node, job)


def backup(mark, node="n1"):
    return Holding(mark, "backup", 100, f"backup-{mark}", node, storage="local")


def findings(*steps, keeps=1):
    """A step is the list of the present holdings, a holding that the user gives up, the seconds that pass, or
    a function of the ledger.
    """
    ledger, found, now = Ledger(), [], 0
    ledger.retention["100-0"] = ledger.backups.rules["", "local"] = {"keep-last": keeps}
    for step in steps:
        if isinstance(step, Holding):
            ledger.release(step.__eq__)
        elif isinstance(step, int):
            now += step
        elif callable(step):
            step(ledger)
        else:
            found += ledger.balance(step, Moment(now, now))
    return found


def test_a_mark_may_go_only_with_what_the_user_has_deleted():
    snapshot = Holding(1, "snapshot", 100, "before")
    assert not findings([DISK], DISK, [])
    assert not findings([DISK, snapshot], DISK, snapshot, [DISK], [])
    assert findings([DISK, snapshot], DISK, []) == [
        "mark 1 is lost; its last place was the snapshot 'before' of 100"
    ]


def test_a_point_that_came_just_before_the_deletion_of_its_replica_goes_with_it():
    ledger, late, later = Ledger(), point(1, "late"), point(2, "later")
    ledger.release_late_points("100-0", "n2")
    assert not ledger.balance([late], Moment()) and not ledger.balance([later], Moment())
    assert ledger.balance([], Moment())


def test_a_restore_point_expires_only_if_its_job_has_enough_newer_ones():
    old, new = point(1, "old"), point(2, "new")
    assert not findings([old], [new])
    assert findings([old], [new], keeps=2)
    assert findings([old], [old, new], [old])
    assert findings([old], [point(2, "new", job="100-1")])
    assert findings([point(1, "undo", job="")], [new])


def test_a_restore_point_that_moves_still_expires():
    assert not findings([point(1, "old")], [point(1, "old", node="")], [point(2, "new")])


def test_what_stands_in_for_a_lost_disk_must_stay():
    assert not findings([LEFT], [SPARE], [])
    assert findings([DISK], [LEFT], [])
    assert findings([DISK], [LEFT], [SPARE], [])
    assert findings([DISK, point(1, "old")], [point(1, "old")], [point(2, "new")])
    assert not findings([DISK], [LEFT], [SPARE], SPARE, [])


def test_a_point_for_an_undo_that_has_moved_into_its_guest_stands_in_for_itself():
    undo, moved = point(1, "undo", job=""), point(1, "undo", node="")
    assert not findings([undo], [moved, LEFT], moved, [LEFT], [])
    assert findings([undo], [moved, LEFT], [point(2, "new")])


def test_a_point_that_has_moved_to_another_job_expires_by_that_job():
    before, after = point(1, "old", job="100-1", node=""), point(1, "old")
    assert not findings([before], [after], [point(2, "new")])
    assert findings([before], [after], [])


def test_a_point_expires_by_its_makers_rules_in_the_replica_of_a_job_with_other_rules():
    def other_job(count):
        return lambda ledger: ledger.retention.update({"100-1": {"keep-last": count}})

    made, housed = [point(1, "old")], [point(1, "old", job="100-1", node="n3")]
    assert not findings(other_job(3), made, housed, [point(2, "new")])
    assert findings(other_job(3), made, housed, [point(2, "new", job="100-1")])
    assert findings(other_job(1), made, housed, [point(2, "new", job="100-1")], keeps=3)


def test_the_old_disks_may_go_if_the_guest_has_taken_their_marks_along():
    moved = Holding(1, "disk", 100, "local:disk-0", "n2")
    assert not findings([DISK], [moved, SPARE], moved, [SPARE], [])


def test_a_point_in_the_disks_also_expires_by_another_job_with_the_same_rules():
    def other_job(count):
        return lambda ledger: ledger.retention.update({"100-1": {"keep-last": count}})

    old, new = point(1, "old", node=""), point(2, "new", job="100-1")
    assert not findings(other_job(1), [old], [new])
    assert findings(other_job(2), [old], [new])
    assert findings(other_job(1), [point(1, "old")], [new])


def test_what_a_plan_has_named_may_go_only_in_its_step():
    def named(ledger):
        ledger.replace(DISK.__eq__)

    assert not findings([DISK], named, [])
    assert findings([DISK], named, [DISK], [])


def test_a_replaced_disk_stays_for_a_day_and_any_other_for_good():
    def replaced(ledger):
        ledger.replace(DISK.__eq__, kept_s=DAY_S)

    undo = Holding(1, "snapshot", 100, "undo", is_undo=True)
    assert not findings([DISK], replaced, [undo], DAY_S, [])
    assert findings([DISK], replaced, [undo], DAY_S - 1, [])
    assert findings([DISK], replaced, [])
    assert findings([DISK], replaced, [replace(undo, is_undo=False)], DAY_S, [])
    assert findings([DISK], [undo], 9 * DAY_S, [])


def test_a_point_in_the_old_disks_must_return_unless_it_has_expired():
    def fails_over(ledger):
        ledger.lose_sight(old.__eq__, "n1")

    def runs(ledger):
        ledger.demand(ledger.out_of_sight(100, "n1").__contains__)

    old, back, new = point(1, "old", node=""), point(1, "old", node="n1"), point(2, "new", node="n1")
    assert not findings([old], fails_over, [], [], runs, [back, new], keeps=2)
    assert findings([old], fails_over, [], [], runs, [new], keeps=2)
    assert not findings([old], fails_over, [], runs, [new])


def test_a_backup_goes_only_by_its_makers_rules_and_never_as_its_places_newest():
    old, new = backup(1), backup(2)
    assert not findings([old], [new])
    assert findings([old], [new], keeps=2)
    assert findings([old], [old, new], [old])
    assert findings([old], lambda ledger: ledger.backups.makers.update({new.state: "daily"}), [new])
    assert findings([old, backup(1, "n2")], [old, new])
    assert not findings(
        [old], [old, new], lambda ledger: ledger.prune(bool, {"keep-last": 1}), [new], keeps=2
    )


@pytest.mark.parametrize(
    "hold",
    [
        lambda ledger: ledger.backups.pinned.add(backup(1).state),
        lambda ledger: ledger.backups.boots.update({backup(2).state: False}),
        lambda ledger: setattr(ledger, "rescued_in", 2),
    ],
    ids=["pin", "failed test", "rescue"],
)
def test_a_hold_outranks_the_rules(hold):
    assert findings([backup(1)], hold, [backup(2)])


@pytest.mark.parametrize(
    ("rules", "hours", "kept"),
    [
        ("keep-last=2", [9, 1, 2], [1, 2]),
        ("keep-hourly=2", [1, 2, 2.5, 3], [2.5, 3]),
        ("keep-last=1,keep-hourly=1", [1, 2, 3, 3.5], [2, 3.5]),
        ("keep-hourly=1,keep-daily=1", [1, 2, 25, 26], [2, 26]),
        ("keep-hourly=2", [1, 2, 1.5], [2, 1.5]),
    ],
)
def test_the_order_decides_what_is_newer_and_dates_only_group(rules, hours, kept):
    births = {hour: Birth(step, Moment(shown=hour * HOUR_S)) for step, hour in enumerate(hours)}
    others = {hour: {*births.values()} - {birth} for hour, birth in births.items()}
    assert [hour for hour in hours if keeps(rules_in(rules), births[hour], others[hour], 0)] == kept


def test_the_tours_of_ci_carry_out_every_operation():
    """A script fails if one of its steps has nothing to work on, or is refused without a question mark."""
    tours = (*ledger_scripts.TOURS.values(), ledger_scripts.RESTIC_TOUR, ledger_scripts.CONTAINER_TOUR)
    steps = ledger_plan.script(";".join(tours), ledger_plan.guests(are_containers=False))
    assert not ledger_plan.OPERATIONS.keys() - {each.step.name for each in steps if not each.may_be_refused}


def test_a_seed_repeats_its_plan_and_the_seeds_have_all_operations():
    def plan(seed):
        return list(itertools.islice(ledger_plan.steps(seed, ledger_plan.guests(are_containers=False)), 100))

    assert plan(1) == plan(1) != plan(2)
    assert {step.name for seed in range(40) for step in plan(seed)} == ledger_plan.OPERATIONS.keys()
