"""Decides which of a guest's replicas expire, give way, or are spare. It does not matter where one lies.

permit = replicas.expired(promises, Holds(rescued_at), now=newest.at)
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from kvorum.core.keep.permit import Permit, Thing


class Promise(NamedTuple):
    """What was promised about one replica. The order of a sequence says which one is newer."""

    state: Thing
    is_retained: bool = False
    """Whether the rules of the job that has made it still keep it."""
    until: float = 0.0
    """For one that undoes going back: the end of its day, in Unix seconds."""
    is_read: bool = False
    rescue: float = 0.0
    """The ``rescued_at`` under which it was made, or 0. So no date has to say that it is from after that."""


class Holds(NamedTuple):
    """What keeps replicas beyond their promises."""

    rescued_at: float | None = None
    """The time of a rescue, while a node that has missed it is absent. It only identifies the rescue."""
    young: Collection[Thing] = ()
    """The undo states whose day has not passed by a clock that can't jump."""

    def keep(self, promise: Promise) -> bool:
        """Returns whether a replica must not expire."""
        is_older = self.rescued_at is not None and promise.rescue != self.rescued_at
        return is_older or promise.state in self.young


NO_HOLDS = Holds()
UNDO_S = 24 * 3600
"""How long the state from before going back is kept."""


def undoes(until: float, now: float) -> bool:
    """Returns whether the day of an undo state lasts, by the dates alone."""
    return now < until < now + 2 * UNDO_S  # a clock that was ahead must not keep it for years


def expired(promises: Iterable[Promise], holds: Holds, *, now: float) -> Permit:
    """Permits the replicas that no rule, undo, reader or hold keeps."""
    return Permit(
        each.state
        for each in promises
        if not (each.is_retained or each.is_read or undoes(each.until, now) or holds.keep(each))
    )


def giving_way(promises: Sequence[Promise], *, thins: bool, is_full: bool) -> Permit:
    """Permits what goes next for lack of space. ``promises`` has the oldest first.

    Undo states go first, but only for a run that does not fit (``is_full``). Then every other replica goes,
    if the job ``thins``. The newest and the oldest stay, because ransomware fills a storage too.
    """
    undoing = [each.state for each in promises[:-1] if each.until and not each.is_read]
    if is_full and undoing:
        return Permit(undoing)
    middle = [each for each in promises if each.is_retained][1:-1:2] if thins else []
    return Permit(each.state for each in middle if not each.is_read)


def spare(state: Thing, holds: Holds, *, is_contained: bool, has_history: bool) -> Permit:
    """Permits the disks that a failover has left, if the guest has all their writes.

    They stay if earlier replicas lie only in them, and while a rescue is pending.
    """
    return Permit([state] if is_contained and not has_history and holds.rescued_at is None else ())
