"""Tests what a permit covers, and what each ground leaves out."""

import pytest

from kvorum.core.keep import going_back, rules
from kvorum.core.keep.permit import NOTHING, NotPermitted, Thing

DISK, OTHER = Thing.of_volume("local:a"), Thing.of_volume("local:b")
SNAPSHOT, CONTENT = Thing.of_snapshot("local:a", "one"), Thing.of_content("local:a")
STATE = Thing.of_state(100, "one")


def test_a_volume_includes_its_parts_but_no_part_includes_another():
    assert all(map(rules.named([DISK]).covers, (DISK, SNAPSHOT, CONTENT)))
    assert not any(map(rules.named([SNAPSHOT]).covers, (DISK, CONTENT, Thing.of_snapshot("local:a", "two"))))
    assert not any(map(rules.named([CONTENT]).covers, (DISK, SNAPSHOT)))


def test_a_check_names_the_thing_that_stays():
    with pytest.raises(NotPermitted, match="'local:b' stays"):
        rules.named([DISK]).check(DISK, OTHER)


@pytest.mark.parametrize("held", [DISK, SNAPSHOT, CONTENT])
@pytest.mark.parametrize(
    ("ground", "hold"),
    [
        (rules.expired, "kept"),
        (rules.gives_way, "kept"),
        (rules.released, "listed"),
        (rules.vanished, "found"),
    ],
)
def test_a_volume_stays_with_any_part_that_must_stay(ground, hold, held):
    permit = ground([DISK, OTHER], **{hold: [held]})
    assert permit.covers(OTHER) and not permit.covers(DISK) and not permit.covers(held)


@pytest.mark.parametrize(
    ("age_s", "is_short", "goes"),
    [(86399, False, False), (86400, False, True), (59, True, False), (60, True, True)],
)
def test_an_undo_state_goes_after_its_day_or_for_space(age_s, is_short, goes):
    assert going_back.undo_state(STATE, age_s=age_s, is_short=is_short).covers(STATE) == goes


def test_a_duplicate_needs_its_proof():
    assert rules.duplicate([DISK], is_elsewhere=True).covers(DISK)
    assert not rules.duplicate([DISK], is_elsewhere=False).covers(DISK)


def test_the_parts_of_a_state_need_the_permit_for_that_state():
    assert rules.parts_of(rules.named([STATE]), STATE, [SNAPSHOT]).covers(SNAPSHOT)
    with pytest.raises(NotPermitted):
        rules.parts_of(NOTHING, STATE, [SNAPSHOT])
