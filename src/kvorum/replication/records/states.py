"""Gives each state of a guest's disks an id, and says whether one state contains another. Does no I/O.

A *timeline* is a stretch of the primary's life in which one daemon counts the states. Its epoch orders it,
and its random tag tells it from a timeline that the other side of a split cluster has begun. ``History``
lists the timelines from which the primary descends. Each one is the parent of the next::

    history = History().begun("a")
    first, second = history.state(1), history.state(2)    # two runs
    history = history.branched(first).begun("b")          # a failover to the first
    assert relation(history, second) is Relation.DIVERGED

Whatever overwrites or deletes a state unasked needs the answer ``CONTAINED``. All structs here are stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

import msgspec
from msgspec.structs import replace

MAX_TIMELINES = 64
"""How far a history reaches back. An older state is unknown."""
UNRECORDED = "?"
"""A value of ``State.session`` for later writes of which no history knows the end."""


class Relation(Enum):
    """How a state relates to another one."""

    CONTAINED = "contained"
    """The other state descends from it, and so has seen all its flushed writes."""
    DIVERGED = "diverged"
    """It goes on beyond the last state that both share."""
    UNKNOWN = "unknown"


class State(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The id of a state of a guest's disks."""

    epoch: int
    tag: str
    count: int = 0
    """Rises within the timeline, with gaps. 0 is the state at its beginning."""
    session: str = ""
    """The synchronous session whose writes the state has on top of that."""


class Timeline(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """One entry of a ``History``."""

    epoch: int
    tag: str
    until: int | None = None
    """The count at which the primary has branched off. It is ``None`` if no write was left behind."""


class History(msgspec.Struct, frozen=True, omit_defaults=True):
    """The ancestors of a guest's primary."""

    timelines: tuple[Timeline, ...] = ()
    """The oldest comes first."""
    epoch: int = 0
    """The highest epoch so far, also of timelines that the primary has lost."""

    def begun(self, tag: str) -> History:
        """Returns the history with a new timeline, which begins at the primary's present state."""
        return History((*self.timelines, Timeline(self.epoch + 1, tag))[-MAX_TIMELINES:], self.epoch + 1)

    def state(self, count: int = 0) -> State | None:
        """Returns a state of the present timeline, if there is one."""
        last = self.timelines[-1] if self.timelines else None
        return State(last.epoch, last.tag, count) if last is not None and last.until is None else None

    def beginning(self, tag: str) -> State | None:
        """Returns the state at which a timeline has begun."""
        return next((State(each.epoch, tag) for each in reversed(self.timelines) if each.tag == tag), None)

    def exact(self, state: State) -> State:
        """Returns the end of a state's session if that is known. A timeline with its id begins there."""
        return (self.beginning(state.session) if state.session else None) or state

    def since(self, state: State) -> tuple[Timeline, ...]:
        """Returns a state's timeline and all later ones, or none if it is not listed."""
        ids, id = [(each.epoch, each.tag) for each in self.timelines], (state.epoch, state.tag)
        return self.timelines[ids.index(id) :] if id in ids else ()

    def position(self, state: State) -> tuple[int, int, bool]:
        """Returns a key that sorts a state after its ancestors."""
        state = self.exact(state)
        return state.epoch, state.count, bool(state.session)

    def revives(self, known: History) -> bool:
        """Returns whether this history has an ancestor that the same disks had lost in ``known``."""
        whole = (each for each in self.timelines if each.until is None and each.epoch <= known.epoch)
        return any(each not in known.timelines for each in whole)

    def branched(self, state: State | None) -> History:
        """Returns the history of a primary that goes on from ``state``, or from disks of unknown origin."""
        if state is None:
            return replace(self, timelines=())
        state = self.exact(state)
        later = self.since(state)
        parents = self.timelines[: -len(later)] if later else ()
        return History(
            (*parents, Timeline(state.epoch, state.tag, state.count)), max(self.epoch, state.epoch)
        )


def relation(history: History, state: State | None, other: State | None = None) -> Relation:
    """Returns how ``state`` relates to ``other``, which is the primary by default."""
    if state is None:
        return Relation.UNKNOWN
    state = history.exact(state)
    later = (history if other is None else history.branched(other)).since(state)
    if not later:
        return Relation.UNKNOWN
    if later[0].until is not None and state.count > later[0].until:
        return Relation.DIVERGED
    if state.session and any(each.until is not None for each in later):
        return Relation.UNKNOWN  # the session may have lasted beyond that branch
    return Relation.CONTAINED


def ranks(history: History, states: Sequence[State]) -> list[int]:
    """Returns a positive number for each state. A state ranks above those that it contains.

    Of two unrelated states, the one of the later timeline ranks higher.
    """

    def key(state: State) -> tuple[int, int, int, bool]:
        rivals = (other for other in exact if other != state)
        above = sum(relation(history, state, other) is Relation.CONTAINED for other in rivals)
        return -above, *history.position(state)

    exact = [history.exact(state) for state in states]
    keys = [key(state) for state in exact]
    return [1 + sum(other < each for other in keys) for each in keys]
