"""Applies rules such as ``keep-last=3,keep-daily=7`` to things in a known order. Their dates only group them.

``keep-last=3`` keeps the three newest. ``keep-daily=7`` keeps the newest of each day, for the last seven days
that have one. The rules for hours, weeks, months and years work the same way.

The rules apply in the order of ``PERIODS``, and each rule skips the periods that earlier rules have covered.
For example, if ``keep-last`` has kept a backup from today, ``keep-daily=7`` keeps backups from seven earlier
days.
"""

from __future__ import annotations

import datetime
from collections.abc import Callable, Collection, Mapping, Sequence

PERIODS: Mapping[str, Callable[[datetime.datetime], tuple[int, ...]]] = {
    "keep-hourly": lambda at: (at.year, at.month, at.day, at.hour),
    "keep-daily": lambda at: (at.year, at.month, at.day),
    "keep-weekly": lambda at: tuple(at.isocalendar()[:2]),
    "keep-monthly": lambda at: (at.year, at.month),
    "keep-yearly": lambda at: (at.year,),
}
_BACK = datetime.timedelta(minutes=10)
_LEAP = datetime.timedelta(days=8)
"""A weekly rule leaves shorter gaps. Runs that were missed for longer count as a leap, which keeps more."""
_LATE = datetime.timedelta(hours=12)
"""A run that is later than this follows a short leap, or a missed run."""
_MAX_JUMPS = 4
"""Each jump keeps more, so a clock that jumps at every boot must not count each time."""


def leaps_after(
    leaps: Sequence[int], order: int, *, due: datetime.datetime, at: datetime.datetime
) -> tuple[int, ...]:
    """Returns the orders of a job's last runs that have followed a leap, after a run that was ``due``.

    Only a run can tell a short leap from a gap that the rules leave later.
    """
    return (*leaps, order)[-_MAX_JUMPS:] if at - due > _LEAP else tuple(leaps)


def late_after(late: int, order: int, *, due: datetime.datetime, at: datetime.datetime) -> int:
    """Returns the order of a job's last run that has followed a short leap, or 0 if that is long ago.

    Missed runs look the same, and are common. So they are no ``leaps``, which count for as long as the rules
    reach back, and of which a job remembers only a few.
    """
    if _LATE < at - due <= _LEAP:
        return order
    return late if order - late <= _LEAP.total_seconds() else 0


def widened(rules: Mapping[str, int]) -> dict[str, int]:
    """Returns the rules with one more period each, because a short leap may have ended one early."""
    return {name: count + (name in PERIODS and count > 0) for name, count in rules.items()}


def jumps_in(times: Sequence[datetime.datetime], known: Collection[int] = ()) -> list[int]:
    """Returns the indexes after which the clock has jumped. ``times`` is in the order, the newest first.

    The ``known`` ones count whatever their gaps are.
    """
    gaps = {index: times[index - 1] - times[index] for index in range(1, len(times))}
    # Thinning leaves gaps that grow with age. So a leap is far longer than the gap before it, or was undone.
    found: list[int] = []
    for index, gap in gaps.items():
        follows_setback = any(gaps[each] < -_BACK for each in found[-1:])
        is_leap = gap > _LEAP and (follows_setback or gap > 2 * gaps.get(index + 1, gap))
        if gap < -_BACK or is_leap or index in known:
            found.append(index)
    return found[:_MAX_JUMPS]


def indexes_to_keep(
    times: Sequence[datetime.datetime], rules: Mapping[str, int], jumps: Collection[int] | None = None
) -> set[int]:
    """Returns the indexes of the things to keep. ``times`` has their dates, the newest thing first.

    The period that ends with one of the ``jumps`` counts for no rule. By default, these are all that the
    dates show. A period that the clock has passed twice counts as two.
    """
    counts = {name: count for name, count in rules.items() if name != "keep-all" and count}
    if not counts:
        return set(range(len(times)))
    jumps = jumps_in(times) if jumps is None else jumps
    setbacks = [index for index in jumps if times[index] > times[index - 1]]
    passes = [sum(index >= setback for setback in setbacks) for index in range(len(times))]
    kept = set(range(min(counts.get("keep-last", 0), len(times))))
    for name, period_of in PERIODS.items():
        covered = {(passes[index], period_of(times[index])) for index in kept}
        remaining = counts.get(name, 0)
        for index, at in enumerate(times) if remaining else ():
            if (period := (passes[index], period_of(at))) in covered:
                continue
            remaining -= index not in jumps
            if remaining < 0:
                break
            covered.add(period)
            kept.add(index)
    return kept
