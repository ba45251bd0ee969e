"""Tests that the ledger notices fabricated losses, and accepts those that have a reason."""

import itertools

import ledger_plan
from ledger import Holding, Ledger

DISK = Holding(1, "disk", 100, "local:disk-0", "n1")
LEFT = Holding(1, "volume", 100, "local:disk-0", "n1", is_expendable=True)
SPARE = Holding(1, "last-state", 100, "last", "n1", is_expendable=True)


def point(mark, name, job="100-0", node="n2"):
    return Holding(mark, "restore-point", 100, name, node, job)


def findings(*steps, keeps=1):
    """A step is the list of the present holdings, or a holding that the user gives up."""
    ledger, found = Ledger(), []
    for step in steps:
        if isinstance(step, Holding):
            ledger.release(step.__eq__)
        else:
            found += ledger.balance(step, {"100-0": keeps})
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
    assert not ledger.balance([late], {}) and not ledger.balance([later], {})
    assert ledger.balance([], {})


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


def test_the_old_disks_may_go_if_the_guest_has_taken_their_marks_along():
    moved = Holding(1, "disk", 100, "local:disk-0", "n2")
    assert not findings([DISK], [moved, SPARE], moved, [SPARE], [])


def test_a_seed_repeats_its_plan_and_the_seeds_have_all_operations():
    def plan(seed):
        return list(itertools.islice(ledger_plan.steps(seed, ledger_plan.guests(are_containers=False)), 100))

    assert plan(1) == plan(1) != plan(2)
    assert {step.name for seed in range(20) for step in plan(seed)} == ledger_plan.OPERATIONS.keys()
