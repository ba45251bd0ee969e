"""Decides which of the guests that HA must start on a node may start now. Does no I/O.

    queue = advance(queue, waiting, now, slots)    # whenever a guest or the manager's record has changed
    for sid in queue.admitted: ...                 # start these, unless their start is under way
    queue = started(queue, sid, now)               # after a successful start

The guests start in the order of their ``startup`` settings, as at a node's boot, and only a few at a time.
A guest waits only for guests that had to start together with it. A start that hangs or keeps failing holds up
the others for at most ``PATIENCE_S``. After ``FOREIGN_DELAY_S``, a guest no longer waits for the guests of
other tenants (see ``guests/lifecycle/start_order.py``).
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from kvorum.guests.model.config.values import FOREIGN_DELAY_S, Startup
from kvorum.ha.model import vmid_of

PATIENCE_S = 30.0


@dataclass(frozen=True, slots=True)
class Delay:
    """The ``up`` delay of a guest that has started."""

    until: float
    tenants: frozenset[str]
    followers: frozenset[str]
    """The guests that were behind that guest, and still wait."""


@dataclass(frozen=True, slots=True)
class StartQueue:
    """The guests that must run on this node, but don't yet. Times are on the monotonic clock."""

    waiting: Mapping[str, Startup] = field(default_factory=dict)
    """All of these guests, by resource id."""
    admitted: Mapping[str, float] = field(default_factory=dict)
    """The guests whose turn has come, each with the time at which it came."""
    since: Mapping[str, float] = field(default_factory=dict)
    """When each guest began to wait."""
    delays: Mapping[str, Delay] = field(default_factory=dict)
    """The delays that have begun, by their guests. Each begins once, even if its guest keeps crashing."""
    behind: Mapping[str, str] = field(default_factory=dict)
    """The guest whose start or delay each guest waits for. One that waits only for a slot has no entry."""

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
    since = {sid: queue.since.get(sid, now) for sid in waiting}
    queued = waiting.keys() - admitted.keys()
    delays = {
        sid: replace(delay, followers=followers)
        for sid, delay in queue.delays.items()
        if (followers := delay.followers & queued)
    }
    active = [sid for sid in waiting if now < admitted.get(sid, now) + PATIENCE_S]
    active.sort(key=lambda sid: (waiting[sid].rank, vmid_of(sid)))
    first = {waiting[sid].tenants: sid for sid in reversed(active)}
    running, behind = {sid: delay for sid, delay in delays.items() if delay.until > now}, {}
    for sid in queued:
        own, is_patient = waiting[sid], now < since[sid] + FOREIGN_DELAY_S
        ahead = itertools.chain(
            ((delay.tenants, other) for other, delay in running.items() if sid in delay.followers),
            ((tenants, other) for tenants, other in first.items() if waiting[other].rank < own.rank),
        )
        if cause := next((other for tenants, other in ahead if is_patient or tenants <= own.tenants), ""):
            behind[sid] = cause
    due = [sid for sid in active if sid in queued and sid not in behind]
    admitted |= dict.fromkeys(due[: max(0, slots - len(admitted.keys() & active))], now)
    return StartQueue(waiting, admitted, since, delays, behind)


def started(queue: StartQueue, sid: str, now: float) -> StartQueue:
    """Returns the queue after a guest's start. Its ``up`` delay begins for the guests that wait behind it."""
    if (startup := queue.waiting.get(sid)) is None or not startup.up_s or sid in queue.delays:
        return queue
    later = frozenset(other for other, each in queue.waiting.items() if each.rank > startup.rank)
    return replace(queue, delays={**queue.delays, sid: Delay(now + startup.up_s, startup.tenants, later)})
