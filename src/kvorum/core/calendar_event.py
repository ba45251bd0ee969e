"""Parses job schedules (calendar events), such as ``*/15`` or ``mon..fri 8..17:0/30``.

The format is that of systemd.time(7), ``[WEEKDAYS] [[YEARS-]MONTHS-DAYS] [HOURS:MINUTES[:SECONDS]]``. In
addition, the minutes may stand alone (``*/15``). A schedule without a time, such as ``sat``, means midnight.
Two parts of systemd's format are missing: time zones, and days counted from the end of the month (``~``).

This module is pure: it reads no clock and knows no time zone. The caller passes in the wall-clock time.
"""

from __future__ import annotations

import datetime
import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass

MAX_LENGTH = 128
YEARS_AHEAD = 30
"""The number of years that ``next_after`` searches.

This covers even a rare date such as a Monday on 29 February, which recurs every 28 years.
"""

_CACHED = 64
"""Hundreds of jobs share a few schedules."""
_WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_SHORTHANDS = {
    "minutely": "*:*",
    "hourly": "*:00",
    "daily": "00:00",
    "weekly": "mon 00:00",
    "monthly": "*-*-1 00:00",
    "quarterly": "*-1,4,7,10-1 00:00",
    "semiannually": "*-1,7-1 00:00",
    "semi-annually": "*-1,7-1 00:00",
    "yearly": "*-1-1 00:00",
    "annually": "*-1-1 00:00",
}
_NUMBERS = re.compile(r"(?P<first>\*|\d+)(?:\.\.(?P<last>\d+))?(?:/(?P<step>\d+))?")
_ZONE = re.compile(r"utc|gmt|cest|cet|[a-z]+/[a-z_/+-]+")


def _build_pattern() -> str:
    """Returns a regular expression for schedules. It also matches reversed ranges, such as ``17..8``."""

    def numbers(number: str) -> str:
        part = rf"(?:\*|{number}(?:\.\.{number})?)(?:/[0-9]+)?"
        return f"{part}(?:,{part})*"

    day = "(?:[Mm]on|[Tt]ue|[Ww]ed|[Tt]hu|[Ff]ri|[Ss]at|[Ss]un)[a-z]*"
    days = rf"{day}(?:\.\.{day})?(?:,{day}(?:\.\.{day})?)*"
    year, month = numbers("(?:19[7-9][0-9]|20[0-9]{2}|21[0-9]{2})"), numbers("(?:0?[1-9]|1[0-2])")
    date = f"(?:{year}-)?{month}-{numbers('(?:0?[1-9]|[12][0-9]|3[01])')}"
    hour, minute = numbers("(?:[01]?[0-9]|2[0-3])"), numbers("[0-5]?[0-9]")
    time = f"(?:{hour}:)?{minute}(?::{minute})?"
    words = "|".join(_SHORTHANDS)
    return f"{words}|(?:{days} )?(?:{date} )?{time}|{days}(?: {date})?|{date}"


SCHEDULE_PATTERN = _build_pattern()

Values = frozenset[int]


@dataclass(frozen=True, slots=True)
class CalendarEvent:
    """A parsed schedule. Each field is the set of values that match, such as the hours 8 to 17.

    ``years`` is ``None`` if every year matches.
    """

    weekdays: Values
    """0 is Monday."""
    years: Values | None
    months: Values
    days: Values
    hours: Values
    minutes: Values
    seconds: Values

    @classmethod
    @functools.lru_cache(maxsize=_CACHED)
    def checked(cls, text: str) -> CalendarEvent:
        """Parse a new schedule. Unlike ``parse``, this also refuses one that can't mean what it says.

        ``*/90`` selects only minute 0, so it runs every hour. Stored jobs with such a schedule keep running.
        """
        for part in text.split():
            if re.fullmatch(r"[\d,]+:\d+(,\d+:\d+)+", part):
                raise ValueError(_several_times(part))
        event = cls.parse(text)
        for part in text.lower().split():
            for field, (unit, count) in _step_units(part):
                for step in map(int, re.findall(r"/(\d+)", field)):
                    if step > count:
                        raise ValueError(_long_step(text, step, unit, count))
        return event

    @classmethod
    @functools.lru_cache(maxsize=_CACHED)
    def parse(cls, text: str) -> CalendarEvent:
        """Parse a schedule. Raises ``ValueError`` with a message that names the invalid part."""
        if not text.strip() or len(text) > MAX_LENGTH:
            raise ValueError(f"a schedule has 1 to {MAX_LENGTH} characters, such as '*/15' or 'sat 02:00'")
        parts = _SHORTHANDS.get(text.strip().lower(), text.strip().lower()).split()
        if advice := _other_format(text, parts):
            raise ValueError(advice)
        weekdays: Values | None = None
        date: tuple[Values | None, Values, Values] | None = None
        time: tuple[Values, Values, Values] | None = None
        for part in parts:
            if part[0].isalpha() and weekdays is None and date is None and time is None:
                weekdays = _weekdays(part)
            elif "-" in part and date is None and time is None:
                date = _date(part)
            elif not part[0].isalpha() and time is None:
                time = _time(part)
            else:
                raise ValueError(
                    f"'{part}' in the schedule '{text}' is in the wrong place; write [WEEKDAYS] [DATE] "
                    "[TIME], such as 'mon..fri *-*-1..7 22:30'"
                )
        years, months, days = date or (None, _all(1, 12), _all(1, 31))
        hours, minutes, seconds = time or (frozenset({0}), frozenset({0}), frozenset({0}))
        return cls(weekdays or _all(0, 6), years, months, days, hours, minutes, seconds)

    def next_after(self, moment: datetime.datetime) -> datetime.datetime | None:
        """Returns the next scheduled time after ``moment``, or ``None`` if there is none within 30 years."""
        earliest = moment.replace(microsecond=0) + datetime.timedelta(seconds=1)
        for day in self._days(earliest.date()):
            start = earliest.time() if day == earliest.date() else datetime.time()
            time = self._first_time(start)
            if time is not None:
                return datetime.datetime.combine(day, time)
        return None

    def occurs_from(self, first: datetime.date) -> bool:
        """Returns whether the schedule has this day or any later one. ``*-02-30`` has no day at all."""
        later = range(first.year + 1, max(self.years or (0,)) + 1, YEARS_AHEAD)
        return any(any(self._days(day)) for day in (first, *(datetime.date(year, 1, 1) for year in later)))

    def _days(self, first: datetime.date) -> Iterator[datetime.date]:
        for year in range(first.year, min(first.year + YEARS_AHEAD, datetime.MAXYEAR)):
            if self.years is not None and year not in self.years:
                continue
            for month in sorted(self.months):
                if (year, month) < (first.year, first.month):
                    continue
                for number in sorted(self.days):
                    try:
                        day = datetime.date(year, month, number)
                    except ValueError:
                        break  # a month without a 31st
                    if day >= first and day.weekday() in self.weekdays:
                        yield day

    def _first_time(self, start: datetime.time) -> datetime.time | None:
        for hour in sorted(h for h in self.hours if h >= start.hour):
            first_minute = start.minute if hour == start.hour else 0
            for minute in sorted(m for m in self.minutes if m >= first_minute):
                at_start = (hour, minute) == (start.hour, start.minute)
                seconds = [s for s in self.seconds if s >= (start.second if at_start else 0)]
                if seconds:
                    return datetime.time(hour, minute, min(seconds))
        return None


def _other_format(text: str, parts: list[str]) -> str:
    """Returns what to write instead of a schedule in a format of cron or systemd that Kvorum lacks, or ""."""
    if len(parts) == 5 or parts[0].startswith("@"):
        minute, hour, *days = parts if len(parts) == 5 else ("", "")
        if days == ["*"] * 3 and all(_NUMBERS.fullmatch(field) for field in (hour, minute)):
            return f"'{text}' is a schedule of cron; write '{hour}:{minute.zfill(2)}'"
        return f"'{text}' is a schedule of cron; write [WEEKDAYS] [DATE] [TIME], such as 'sat 02:00'"
    if len(parts) > 1 and _ZONE.fullmatch(parts[-1]):
        *rest, zone = text.split()
        return (
            f"schedules use the node's time zone, so '{zone}' is not supported; write '{' '.join(rest)}' "
            "in local time"
        )
    if "~" in text:
        return f"days from the month's end ('~' in '{text}') are not supported; name a day, such as '*-*-28'"
    if len(parts) > 1 and parts[0] in _SHORTHANDS:
        return f"'{parts[0]}' must stand alone; for every day at a certain time, write only that, as '02:00'"
    if parts[0][0].isalpha() and "-" in parts[0] and parts[0][:3] in _WEEKDAYS:
        return f"a range of weekdays has two dots; write '{parts[0].replace('-', '..')}' for '{parts[0]}'"
    return ""


def _step_units(part: str) -> Iterator[tuple[str, tuple[str, int]]]:
    """Pairs the fields of a date or a time with their units, and with the number of values that they have."""
    if "-" in part:
        return zip(reversed(part.split("-")), (("days", 31), ("months", 12)), strict=False)
    units = (("hours", 24), ("minutes", 60), ("seconds", 60))
    return zip(part.split(":"), units if ":" in part else units[1:], strict=False)


def _several_times(part: str) -> str:
    """A comma lists the values of one field, so ``6:00,18:00`` means 06:00 and 06:18."""
    first_hours, *between, last_minute = part.split(":")
    hours = [first_hours, *(each.split(",")[1] for each in between)]
    minutes = [*(each.split(",")[0] for each in between), last_minute]
    if len({*map(int, minutes)}) > 1:
        advice = "times with different minutes need a schedule each"
    else:
        advice = f"list the hours, as in '{','.join(hours)}:{minutes[0]}'"
    return f"'{part}' does not mean {'two' if len(hours) == 2 else 'several'} times of day; {advice}"


def _long_step(text: str, step: int, unit: str, count: int) -> str:
    larger = max(1, round(step / count))
    example = {"seconds": f"*/{min(larger, 60)}", "minutes": f"*/{min(larger, 24)}:00", "hours": "mon,thu"}
    return (
        f"the schedule '{text}' can't repeat every {step} {unit}, because the count starts again after "
        f"{count}; use a larger unit, such as '{example.get(unit, 'quarterly')}'"
    )


def _all(first: int, last: int) -> Values:
    return frozenset(range(first, last + 1))


def _weekdays(text: str) -> Values:
    days: set[int] = set()
    for part in text.split(","):
        first, dots, last = part.partition("..")
        begin, end = _weekday(first), _weekday(last if dots else first)
        span = (end - begin) % 7  # sat..mon spans the weekend
        days |= {(begin + offset) % 7 for offset in range(span + 1)}
    return frozenset(days)


def _weekday(text: str) -> int:
    for number, name in enumerate(_WEEKDAYS):
        if text[:3] == name and text in (name, _FULL_NAMES[number]):
            return number
    raise ValueError(f"'{text}' is not a weekday; write {', '.join(_WEEKDAYS)}")


_FULL_NAMES = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")


def _date(text: str) -> tuple[Values | None, Values, Values]:
    parts = text.split("-")
    if len(parts) > 3:
        raise ValueError(f"'{text}' is not a date; write [YEAR-]MONTH-DAY")
    years = None if len(parts) < 3 or parts[0] == "*" else _numbers(parts[0], 1970, 2199, "year")
    return years, _numbers(parts[-2], 1, 12, "month"), _numbers(parts[-1], 1, 31, "day")


def _time(text: str) -> tuple[Values, Values, Values]:
    parts = text.split(":")
    if len(parts) > 3:
        raise ValueError(f"'{text}' is not a time; write HOUR:MINUTE[:SECOND], or only a minute")
    if len(parts) == 1:
        return _all(0, 23), _numbers(parts[0], 0, 59, "minute"), frozenset({0})
    seconds = _numbers(parts[2], 0, 59, "second") if len(parts) == 3 else frozenset({0})
    return _numbers(parts[0], 0, 23, "hour"), _numbers(parts[1], 0, 59, "minute"), seconds


def _numbers(text: str, low: int, high: int, unit: str) -> Values:
    """Parse ``*``, ``N``, ``N..M``, ``*/STEP``, ``N/STEP``, ``N..M/STEP``, and lists of these.

    A step of 0 selects only the first value: ``*/00`` in the minutes means minute 0.
    """
    values: set[int] = set()
    for part in text.split(","):
        match = _NUMBERS.fullmatch(part)
        if match is None or (match["first"] == "*" and match["last"]):
            raise ValueError(
                f"'{part}' is not a valid {unit}; write a number, a range such as 8..17, "
                "or a step such as */5"
            )
        first = low if match["first"] == "*" else int(match["first"])
        step = int(match["step"]) if match["step"] else 1
        open_end = match["first"] == "*" or match["step"] is not None
        last = int(match["last"]) if match["last"] else (high if open_end else first)
        if not low <= first <= last <= high:
            raise ValueError(f"'{part}' is not a valid {unit}; use {low} to {high}")
        values |= set(range(first, last + 1, step or high + 1))
    return frozenset(values)
