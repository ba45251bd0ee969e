"""Gives a ``Permit`` on one of a few grounds. What no ground covers stays.

A ground leaves out what it must not cover, and raises nothing. The gate then refuses that thing.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.core.keep.permit import Permit, Thing


def named(things: Iterable[Thing]) -> Permit:
    """Permits what a user's command names, or what a plan that the user has accepted lists as lost."""
    return Permit(things)


def expired(things: Iterable[Thing], *, kept: Iterable[Thing]) -> Permit:
    """Permits what a retention rule has given up, except what a hold keeps."""
    return _except(things, kept)


def gives_way(things: Iterable[Thing], *, kept: Iterable[Thing]) -> Permit:
    """Permits what goes early because its storage is nearly full, except what a hold keeps."""
    return _except(things, kept)


def duplicate(things: Iterable[Thing], *, is_elsewhere: bool) -> Permit:
    """Permits what has no data of its own. ``is_elsewhere`` is the result of the caller's proof."""
    return Permit(things if is_elsewhere else ())


def vanished(things: Iterable[Thing], *, found: Iterable[Thing]) -> Permit:
    """Permits a record to drop the states that their storage has lost."""
    return _except(things, found)


def released(things: Iterable[Thing], *, listed: Iterable[Thing]) -> Permit:
    """Permits the clean-up of what a record no longer lists. The record has dropped it for a permit."""
    return _except(things, listed)


def recorded(things: Iterable[Thing]) -> Permit:
    """Permits what a stored intent lists, also after a crash. The intent was written for a permit."""
    return Permit(things)


def scratch(things: Iterable[Thing]) -> Permit:
    """Permits what a task has made for itself, and has not handed to a guest or a record."""
    return Permit(things)


def parts_of(permit: Permit, whole: Thing, parts: Iterable[Thing]) -> Permit:
    """Extends a permit to what a state or a backup consists of. Raises ``NotPermitted``."""
    permit.check(whole)
    return Permit(parts)


def _except(things: Iterable[Thing], kept: Iterable[Thing]) -> Permit:
    """A volume stays too if one of its snapshots or its content must stay."""
    staying = {each for thing in kept for each in (thing, thing.whole)}
    return Permit(thing for thing in things if thing not in staying)
