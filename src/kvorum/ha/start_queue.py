"""Decides which of the guests that HA must start on a node may start now. Does no I/O.

    queue = advance(queue, waiting, now, slots)    # whenever a guest or the manager's record has changed
    for sid in queue.admitted: ...                 # start these, unless their start is under way
    queue = started(queue, sid, now)               # after a successful start

The guests start in the order of their ``startup`` settings, as at a node's boot, and only a few at a time.
A guest waits only for guests that had to start together with it. A start that hangs or keeps failing holds up
the others for at most ``PATIENCE_S``.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from kvorum.guests.config.values import Startup
from kvorum.ha.model import vmid_of

PATIENCE_S = 30.0


@dataclass(frozen=True, slots=True)
class StartQueue:
    """The guests that must run on this node, but don't yet. Times are on the monotonic clock."""

    waiting: Mapping[str, Startup] = field(default_factory=dict)
    """All of these guests, by resource id."""
    admitted: Mapping[str, float] = field(default_factory=dict)
    """The guests whose turn has come, each with the time at which it came."""
    not_before: Mapping[str, float] = field(default_factory=dict)
    """When the ``up`` delay of an earlier guest ends, for each guest that has to wait for one."""
    has_delayed: frozenset[str] = frozenset()
    """The guests whose ``up`` delay has begun. It begins only once, even if the guest keeps crashing."""

    @property
    def queued(self) -> list[str]:
        """The guests that wait for their turn."""
        return sorted(self.waiting.keys() - self.admitted.keys(), key=vmid_of)

    @property
    def holds_back(self) -> bool:
        """Whether a guest still waits for its turn."""
        return len(self.admitted) < len(self.waiting)


def advance(queue: StartQueue, waiting: Mapping[str, Startup], now: float, slots: int) -> StartQueue:
    """Returns the queue of the guests in ``waiting``. At most ``slots`` of them start at once."""
    admitted = {sid: at for sid, at in queue.admitted.items() if sid in waiting}
    not_before = {sid: at for sid, at in queue.not_before.items() if sid in waiting and at > now}
    active = [sid for sid in waiting if now < admitted.get(sid, now) + PATIENCE_S]
    first = min((_rank(waiting[sid]) for sid in active), default=None)
    free = slots - len(admitted.keys() & active)
    due = [sid for sid in active if sid not in admitted and sid not in not_before]
    due = sorted((sid for sid in due if _rank(waiting[sid]) == first), key=vmid_of)
    admitted |= dict.fromkeys(due[: max(0, free)], now)
    return StartQueue(waiting, admitted, not_before, queue.has_delayed if not_before else frozenset())


def started(queue: StartQueue, sid: str, now: float) -> StartQueue:
    """Returns the queue after a guest's start. Its ``up`` delay begins for the guests that wait behind it."""
    if (startup := queue.waiting.get(sid)) is None or not startup.up_s or sid in queue.has_delayed:
        return queue
    later = [other for other, each in queue.waiting.items() if _rank(each) > _rank(startup)]
    delayed = {other: max(now + startup.up_s, queue.not_before.get(other, now)) for other in later}
    return replace(queue, not_before={**queue.not_before, **delayed}, has_delayed=queue.has_delayed | {sid})


def _rank(startup: Startup) -> tuple[bool, int]:
    """Returns a guest's place in the start order. Guests without a number come last."""
    return startup.order is None, startup.order or 0
