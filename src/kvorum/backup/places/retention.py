"""Decides which copies of backups expire. Does no I/O.

The copies form *sides*: a job's first place, its second place, and its place off site. On each side, only a
backup that is there displaces older ones. So a side that gets no copies loses none.
"""

from __future__ import annotations

import datetime
from collections.abc import Collection, Hashable, Mapping, Sequence
from typing import NamedTuple

from kvorum.backup.places.model import Backup, Copy
from kvorum.storage import prune


class Side(NamedTuple):
    """The copies to which some rules apply. Without rules, all stay."""

    copies: Sequence[Copy]
    rules: Mapping[str, int]


def expired(
    sides: Sequence[Side], *, keeps_tested: bool = False, coming: datetime.datetime | None = None
) -> list[Copy]:
    """Returns the copies that the rules don't keep.

    - A pinned backup stays in all places, and does not count for any rule.
    - A backup that has failed its test displaces only others that have failed. That includes its untested
      copies, which may have the same fault.
    - With ``keeps_tested``, the newest backup that has passed its test stays too.
    - ``coming`` is the time of a backup that is about to be written. It displaces none, and what the rules
      will keep beside it stays.
    """
    copies = [each for side in sides for each in side.copies]
    pinned = {each.backup for each in copies if each.is_pinned}
    failed = {each.backup for each in copies if each.test == "failed"}
    proven = _newest({each.backup for each in copies if each.test == "ok"}) if keeps_tested else set()
    result = []
    for side in sides:
        counted = {each.backup for each in side.copies} - pinned
        doubted = failed - {each.backup for each in side.copies if each.test == "ok"}
        kept = pinned | proven | _kept(counted, doubted, side.rules)
        if coming is not None:
            kept |= _kept(counted | {Backup(each.series, coming) for each in counted}, doubted, side.rules)
        result += [each for each in side.copies if each.backup not in kept]
    # Only the tested copy has the result. Without that copy, the others would pass for good ones.
    untested = {each.backup for each in {*copies} - {*result} if not each.test}
    return [each for each in result if each.test != "failed" or each.backup not in untested]


def _kept(backups: Collection[Backup], doubted: Collection[Backup], rules: Mapping[str, int]) -> set[Backup]:
    def by_rules(newest_first: Sequence[Backup]) -> set[Backup]:
        return {newest_first[n] for n in prune.indexes_to_keep([each.at for each in newest_first], rules)}

    kept: set[Backup] = set()
    for series in _by_series(backups).values():
        sound = [each for each in series if each not in doubted]
        kept |= by_rules(series).difference(sound) | by_rules(sound)
    return kept


def _newest(backups: Collection[Backup]) -> set[Backup]:
    return {series[0] for series in _by_series(backups).values()}


def _by_series(backups: Collection[Backup]) -> dict[Hashable, list[Backup]]:
    """Returns the backups of each series, the newest first."""
    found: dict[Hashable, list[Backup]] = {}
    for backup in sorted(backups, key=lambda each: -each.at.timestamp()):
        found.setdefault(backup.series, []).append(backup)
    return found
