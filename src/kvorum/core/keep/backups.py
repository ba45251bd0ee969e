"""Decides which backups expire.

    for copy, permit in backups.of_run(sides, Run(owner)).items():
        await remove(copy, permit)

A job's copies form *sides*: its first place, its second place, and its place off site. A side on a local
storage has one place on each node. Only a backup that is on a side displaces older ones there, so a side that
gets no copies loses none. These holds outrank all rules:

- A pinned backup stays in all places, and does not count for any rule.
- A backup that has failed its test displaces only others that have failed. That includes its untested
  copies, which may have the same fault.
- Each place keeps its own newest backup, and its newest sound one.
- A backup whose record is unreadable stays. A place whose listing is incomplete loses nothing.
- Nothing from before a pending rescue expires.
"""

from __future__ import annotations

import datetime
import math
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Literal, NamedTuple

from kvorum.core.keep import periods
from kvorum.core.keep.permit import Permit, Thing

Rules = Mapping[str, int]
BY_HAND = ""
"""The owner of all backups that no job has made."""
_SKEW_S = 600
_DAY_S = 86_400


class Place(NamedTuple):
    """A storage, and the node through which it is reached."""

    storage: str
    node: str

    def __str__(self) -> str:
        return f"storage '{self.storage}' on {self.node}"


class Backup(NamedTuple):
    """Identifies a backup in all its places."""

    series: Hashable
    """What is backed up. Only a backup of the same series displaces another."""
    at: datetime.datetime
    """The local time in the backup's name. It decides about the backup's day, week and so on."""


class Copy(NamedTuple):
    """A backup in one place."""

    backup: Backup
    place: Place
    name: str
    """The volume id."""
    order: float
    """A newer backup has a higher one."""
    owner: str | None
    """The job that has made the backup, or ``BY_HAND``. ``None`` if the backup has no record."""
    is_pinned: bool = False
    """Whether this copy or another one is protected."""
    test: str = ""
    """``ok`` or ``failed``, if the copy was tested or has proved damaged."""
    rescue: int = 0
    """The rescue that was pending when the backup was made."""
    unreadable: Literal["record", "place"] | None = None
    """Set if the backup's record can't be read, or if its place could list only a part of what it has."""


class Side(NamedTuple):
    """The copies to which some rules apply. Without rules, all stay."""

    copies: Sequence[Copy]
    rules: Rules
    heirs: Mapping[str, Rules] = {}
    """The rules of the jobs to which the backups without a record have passed, by owner."""


class Run(NamedTuple):
    """The run of a job, or of ``vzdump`` by hand, that prunes."""

    owner: str
    made: Backup | None = None
    """The backup that the run has just made."""
    coming: datetime.datetime | None = None
    """The time of a backup that is about to be written. It displaces none, and its companions stay."""
    keeps_tested: bool = False
    """Whether the newest backup that has passed its test stays too."""
    leaps: Collection[int] = ()
    """The orders of the job's backups that have followed a leap of the clock (``periods.leaps_after``)."""
    was_late: bool = False
    """Whether one of the job's recent backups has followed a shorter leap (``periods.late_after``)."""


def of_run(sides: Sequence[Side], run: Run, rescue: int = 0) -> dict[Copy, Permit]:
    """Returns the copies that a run prunes: only its owner's. ``rescue`` is the pending rescue, or 0.

    A backup without a record goes only if the run is one of its heirs, and none of them would keep it.
    """
    everything = [each for side in sides for each in side.copies]
    marked = {each.backup: each for each in everything if each.owner is not None}
    gone = []
    for side in sides:
        # A node of the previous release writes its copies without their records.
        copies = {each: _with_record(each, marked.get(each.backup)) for each in side.copies}
        is_heir = run.owner in side.heirs
        owners = (run.owner, None) if is_heir else (run.owner,)
        own = [each for each in copies.values() if each.owner in owners]
        spare = _spare(own, side.rules, run, everything)
        for heir, rules in side.heirs.items() if is_heir else ():
            if heir != run.owner:
                theirs = [each for each in copies.values() if each.owner in (heir, None)]
                other = Run(heir, keeps_tested=True, leaps=run.leaps, was_late=run.was_late)
                spare -= {*theirs} - _spare(theirs, rules, other, everything)
        gone += [each for each in side.copies if copies[each] in spare and each.backup != run.made]
    return _permits(gone, everything, rescue)


def of_command(copies: Sequence[Copy], rules: Rules, rescue: int = 0) -> dict[Copy, Permit]:
    """Returns the copies in one place that a user's command prunes, whoever has made them."""
    spare = _spare(copies, rules, Run(BY_HAND), copies)
    return _permits([each for each in copies if each in spare], copies, rescue)


def of_settings(
    archives: Mapping[str, int], rules: Rules, now: float, rescue: int = 0, jobs: Iterable[Rules] = ()
) -> Permit:
    """Permits the old archives of the cluster's settings. ``archives`` has the time in each one's name.

    An archive of an earlier release names no job, so it also stays for the rules of all ``jobs`` there.
    The time is also the order, so it runs ahead of a clock that was set back. The archives then seem to be
    of one day, and as many of them stay as the rules keep in all.
    """
    names = sorted(archives, key=archives.__getitem__, reverse=True)
    times = [datetime.datetime.fromtimestamp(archives[name]) for name in names]
    kept: set[str] = set()
    for each in (rules, *jobs):
        kept.update(names[index] for index in periods.indexes_to_keep(times, each))
        if names and (newest := archives[names[0]]) > now + _SKEW_S:
            kept.update(name for name in names[: sum(each.values())] if archives[name] > newest - _DAY_S)
    return Permit(Thing.of_volume(name) for name in names if name not in kept and archives[name] > rescue)


def garbage(unneeded: Iterable[Thing], listed: Iterable[Thing], *, is_complete: bool) -> Permit:
    """Permits a repository's snapshots that no listed backup needs. An incomplete listing has no garbage."""
    return Permit({*unneeded} - {*listed} if is_complete else ())


def _with_record(copy: Copy, marked: Copy | None) -> Copy:
    if copy.owner is not None or marked is None:
        return copy
    return copy._replace(order=marked.order, owner=marked.owner)


def _spare(own: Collection[Copy], rules: Rules, run: Run, everything: Collection[Copy]) -> set[Copy]:
    """Returns those of one owner's copies on a side that neither the rules nor their places need."""
    pinned = {each.backup for each in everything if each.is_pinned}
    failed = {each.backup for each in everything if each.test == "failed"}
    passed = {each.backup for each in everything if each.test == "ok"}
    rules = periods.widened(rules) if run.was_late else rules
    spare: set[Copy] = set()
    for series in _groups((each for each in own if not each.unreadable), lambda each: each.backup.series):
        counted = list({each.backup: each for each in series if each.backup not in pinned}.values())
        doubted = failed - {each.backup for each in series if each.test == "ok"}
        kept = pinned | _kept(counted, doubted, rules, run.leaps)
        if run.coming is not None:
            coming = series[0]._replace(backup=Backup(None, run.coming), order=math.inf, owner=run.owner)
            kept |= _kept([coming, *counted], doubted, rules, run.leaps)
        for place in _groups(series, lambda each: each.place):
            needs = [
                place,
                [each for each in place if each.test != "failed"],
                [each for each in place if each.test == "ok" or each.backup not in failed],
                [each for each in place if each.test == "ok" and run.keeps_tested],
                [each for each in place if each.backup in passed and run.keeps_tested],
            ]
            needed = {copies[0] for copies in needs if copies}
            spare.update(each for each in place if each.backup not in kept and each not in needed)
    return spare


def _kept(
    newest_first: Sequence[Copy], doubted: Collection[Backup], rules: Rules, leaps: Collection[int]
) -> set[Backup]:
    def by_rules(copies: Sequence[Copy]) -> set[Backup]:
        times = [each.backup.at for each in copies]
        # The backup that has followed a leap may be gone.
        known = {sum(each.order >= leap for each in copies) for leap in leaps}
        # Only a record proves that a backup has followed another one.
        jumps = [index for index in periods.jumps_in(times, known) if copies[index - 1].owner is not None]
        return {copies[index].backup for index in periods.indexes_to_keep(times, rules, jumps)}

    sound = [each for each in newest_first if each.backup not in doubted]
    return by_rules(newest_first).intersection(doubted) | by_rules(sound)


def _permits(gone: Sequence[Copy], everything: Collection[Copy], rescue: int) -> dict[Copy, Permit]:
    """Applies the last holds. Each copy gets its own permit, because nodes have equal volume ids."""
    incomplete = {each.place for each in everything if each.unreadable == "place"}
    gone = [each for each in gone if each.place not in incomplete and rescue in (0, each.rescue)]
    # Until the others have got its result, they would pass for good ones without the tested copy.
    untested = {each.backup for each in {*everything} - {*gone} if not each.test}
    return {
        each: Permit([Thing.of_volume(each.name)])
        for each in gone
        if each.test != "failed" or each.backup not in untested
    }


def _groups(copies: Iterable[Copy], key: Callable[[Copy], Hashable]) -> Iterable[list[Copy]]:
    """Groups copies, the newest first in each group."""
    found: dict[Hashable, list[Copy]] = {}
    for copy in sorted(copies, key=lambda each: (each.order, each.backup.at), reverse=True):
        found.setdefault(key(copy), []).append(copy)
    return found.values()
