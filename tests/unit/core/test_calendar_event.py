"""Tests the calendar events that schedule jobs."""

from __future__ import annotations

import datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.core.calendar_event import CalendarEvent

SATURDAY = datetime.datetime(2026, 11, 28, 5, 29, 30)


@pytest.mark.parametrize(
    ("schedule", "next_times"),
    [
        ("*/15", ["2026-11-28 05:30:00", "2026-11-28 05:45:00"]),
        ("*/00", ["2026-11-28 06:00:00", "2026-11-28 07:00:00"]),
        ("*", ["2026-11-28 05:30:00", "2026-11-28 05:31:00"]),
        ("mon..fri", ["2026-11-30 00:00:00", "2026-12-01 00:00:00"]),
        ("sat..mon 6:00", ["2026-11-28 06:00:00", "2026-11-29 06:00:00"]),
        ("mon..wed 30/10", ["2026-11-30 00:30:00", "2026-11-30 00:40:00"]),
        ("mon..fri 8..17,22:0/15", ["2026-11-30 08:00:00", "2026-11-30 08:15:00"]),
        ("fri 12..13:5/20", ["2026-12-04 12:05:00", "2026-12-04 12:25:00"]),
        ("12,14:5", ["2026-11-28 12:05:00", "2026-11-28 14:05:00"]),
        ("Sat *-1..7 15:00", ["2026-12-05 15:00:00", "2027-01-02 15:00:00"]),
        ("*-05", ["2026-12-05 00:00:00", "2027-01-05 00:00:00"]),
        ("2027-02-03 04:05:06", ["2027-02-03 04:05:06"]),
        ("*-02-29", ["2028-02-29 00:00:00", "2032-02-29 00:00:00"]),
        ("monthly", ["2026-12-01 00:00:00", "2027-01-01 00:00:00"]),
        ("saturday 05:29:30", ["2026-12-05 05:29:30"]),
    ],
)
def test_the_next_moments_are_later_than_now_and_in_order(schedule: str, next_times: list[str]) -> None:
    moment: datetime.datetime | None = SATURDAY
    for expected in next_times:
        assert moment is not None
        moment = CalendarEvent.parse(schedule).next_after(moment)
        assert str(moment) == expected


@pytest.mark.parametrize(
    ("schedule", "names"),
    [
        ("", "1 to 128"),
        ("fry", "'fry' is not a weekday"),
        ("25:00", "'25' is not a valid hour; use 0 to 23"),
        ("8:00 9:00", "'9:00' .* in the wrong place"),
        ("*/x", "'\\*/x' is not a valid minute"),
        ("1-2-3-4", "is not a date"),
        ("*-13-01", "'13' is not a valid month"),
        ("12:00 mon", "'mon' .* in the wrong place"),
        ("0 2 * * *", "schedule of cron; write '2:00'"),
        ("*/5 * * * *", "schedule of cron; write '\\*:\\*/5'"),
        ("0 2 * * 6", "schedule of cron"),
        ("@daily", "schedule of cron"),
        ("21:00 UTC", "'UTC' is not supported; write '21:00' in local time"),
        ("sat 2:00 Europe/Berlin", "'Europe/Berlin' is not supported"),
        ("*-*~01", "month's end"),
        ("daily 02:00", "'daily' must stand alone"),
        ("mon-fri 2:00", "write 'mon..fri'"),
    ],
)
def test_a_wrong_schedule_is_refused_by_naming_the_part(schedule: str, names: str) -> None:
    with pytest.raises(ValueError, match=names):
        CalendarEvent.parse(schedule)


@pytest.mark.parametrize(
    ("schedule", "advice"),
    [("*/90", "*/2:00"), ("*/120", "*/2:00"), ("*:0/61", "*/1:00"), ("*:*:0/300", "*/5"),
     ("*/48:00", "mon,thu"), ("*-*-1/45", "quarterly")],
)  # fmt: skip
def test_a_step_beyond_its_unit_is_refused_but_a_stored_one_still_runs(schedule: str, advice: str) -> None:
    with pytest.raises(ValueError, match="the count starts again") as refusal:
        CalendarEvent.checked(schedule)
    assert str(refusal.value).endswith(f"'{advice}'") and CalendarEvent.checked(advice)
    assert CalendarEvent.parse(schedule).next_after(SATURDAY) is not None


@pytest.mark.parametrize("schedule", ["*/60", "*/24:00", "semi-annually", "mon..fri 2030/100-1-1 8..17:0/30"])
def test_a_step_that_fits_its_unit_is_accepted(schedule: str) -> None:
    assert CalendarEvent.checked(schedule) == CalendarEvent.parse(schedule)


def test_an_event_that_never_occurs_has_no_next_time() -> None:
    assert CalendarEvent.parse("*-02-30").next_after(SATURDAY) is None
    assert CalendarEvent.parse("2020-01-01").next_after(SATURDAY) is None


@given(st.text(alphabet="montue0123456789*/-,.: ", max_size=20))
def test_any_text_gives_a_schedule_or_an_error_message(text: str) -> None:
    try:
        event = CalendarEvent.parse(text)
    except ValueError as error:
        assert str(error)
    else:
        next_time = event.next_after(SATURDAY)
        assert next_time is None or next_time > SATURDAY


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("6:00,18:00", "'6,18:00'"),
        ("mon 6:30,12:30,18:30", "'6,12,18:30'"),
        ("6:00,18:30", "a schedule each"),
    ],
)
def test_a_new_schedule_lists_no_whole_times_of_day(text: str, advice: str) -> None:
    with pytest.raises(ValueError, match=advice):
        CalendarEvent.checked(text)
    assert CalendarEvent.checked("6,18:00") and CalendarEvent.checked("6:00,30")
