"""Gives a ``Permit`` on one of a few grounds. What no ground covers stays."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.keep.permit import Permit, Thing


def named(things: Iterable[Thing]) -> Permit:
    """Permits what a user's command names, or what a plan that the user has accepted lists as lost."""
    return Permit(things)


def scratch(things: Iterable[Thing]) -> Permit:
    """Permits what a task has made for itself, and has not handed to a guest or a record."""
    return Permit(things)
