"""Parses times of the week, such as ``mon-fri 9-17`` or ``sun,tue-wed 8:00-15:30``. Does no I/O."""

from __future__ import annotations

import datetime
import re
from dataclasses import dataclass

_DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_TIME = re.compile(r"(\d{1,2})(?::(\d{2}))?")
_DAY_MINUTES = 24 * 60


@dataclass(frozen=True, slots=True)
class Daytime:
    """A time span on certain weekdays. ``start`` and ``end`` (exclusive) are minutes since midnight."""

    days: frozenset[int]
    """The weekdays, from 0 (Monday) to 6 (Sunday)."""
    start: int
    end: int

    @classmethod
    def parse(cls, text: str) -> Daytime:
        """Parse ``[DAYS] [TIME-TIME]``. Raises ``ValueError`` with a message for the user."""
        days, start, end = frozenset(range(7)), 0, _DAY_MINUTES
        words = text.lower().split()
        if words and words[0][0].isalpha():
            days = frozenset(day for part in words.pop(0).split(",") for day in _days(part))
        if words:
            first, dash, last = words.pop(0).partition("-")
            start, end = _minute(first), _minute(last)
            if not dash or start >= end:
                raise ValueError(f"'{text}' is not a time span; write the earlier time first, such as 9-17")
        if words or not text.strip():
            raise ValueError(f"'{text}' is not a weekly time; write for example 'mon-fri 9-17'")
        return cls(days, start, end)

    def contains(self, moment: datetime.datetime) -> bool:
        """Returns whether a local time is within the time span."""
        return moment.weekday() in self.days and self.start <= moment.hour * 60 + moment.minute < self.end


def _days(text: str) -> list[int]:
    first, _, last = text.replace("..", "-").partition("-")
    begin, end = _day(first), _day(last or first)
    return [(begin + n) % 7 for n in range((end - begin) % 7 + 1)]


def _day(text: str) -> int:
    if text not in _DAYS:
        raise ValueError(f"'{text}' is not a weekday: write {', '.join(_DAYS)}")
    return _DAYS.index(text)


def _minute(text: str) -> int:
    match = _TIME.fullmatch(text)
    minute = int(match[1]) * 60 + int(match[2] or 0) if match else -1
    if match is None or int(match[2] or 0) > 59 or minute > _DAY_MINUTES:
        raise ValueError(f"'{text}' is not a time of day; write for example 9 or 17:30")
    return minute
