"""Decides which queued notification is sent next, and when a failed delivery is retried. Does no I/O.

A failed delivery is retried after ten seconds. The pause then doubles with each failure, up to an hour. After
two days, the notification is dropped. If a target's server can't be reached, all notifications for that
target wait. As soon as the server accepts one of them, the others are sent too.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

import msgspec
from msgspec.structs import replace

from kvorum.notifications.model import Notification

FIRST_PAUSE_S = 10.0
LONGEST_PAUSE_S = 3600.0
GIVE_UP_S = 48 * 3600.0
MAX_QUEUED = 1000
"""The number of notifications that may wait on a node."""


class Waiting(msgspec.Struct, frozen=True):
    """A queued notification for one target. It is stored as JSON, so fields may only be added."""

    id: str
    target: str
    """The target's name. If empty, the notification goes to ``mailto`` through the node's sendmail."""
    notification: Notification
    since: float
    """The time of the event, in Unix seconds."""
    mailto: tuple[str, ...] = ()
    """The recipients who have not received the notification yet.

    Empty means all of the target's recipients.
    """
    due: float = 0.0
    attempts: int = 0
    refused: bool = False
    """Whether the server refused the notification at the last attempt."""


def next_due(
    waiting: Iterable[Waiting], busy: Collection[str], now: float
) -> tuple[list[Waiting], float | None]:
    """Returns the notifications to send now, and the time at which the next one is due (or ``None``).

    The list contains the oldest due notification of each target, except for the targets in ``busy``.
    """
    oldest_due: dict[str, Waiting] = {}
    due_times: list[float] = []
    for queued in sorted(waiting, key=lambda queued: (queued.since, queued.id)):
        if queued.target in busy:
            continue
        # A due time too far in the future means that the clock was set back, so don't wait for it.
        if queued.due <= now or queued.due > now + LONGEST_PAUSE_S:
            oldest_due.setdefault(queued.target, queued)
        else:
            due_times.append(queued.due)
    return list(oldest_due.values()), min(due_times, default=None)


def delivered(waiting: Mapping[str, Waiting], done: Waiting) -> dict[str, Waiting]:
    """Returns the queue ``waiting`` without the delivered notification ``done``.

    Other notifications for the same target become due at once, except those that the target has refused.
    """
    return {
        id: replace(queued, due=0.0) if queued.target == done.target and not queued.refused else queued
        for id, queued in waiting.items()
        if id != done.id
    }


def failed(
    waiting: Mapping[str, Waiting], tried: Waiting, now: float, *, refused: bool, mailto: tuple[str, ...] = ()
) -> dict[str, Waiting]:
    """Returns the queue after a failed attempt to send ``tried``.

    The notification is scheduled for a retry, or dropped after ``GIVE_UP_S``.

    ``refused`` is true if the target's server refused the notification, and false if the server could not be
    reached. In the second case, the target's other notifications are postponed too.
    """
    pause = min(LONGEST_PAUSE_S, FIRST_PAUSE_S * 2.0 ** min(tried.attempts, 10))
    queue = dict(waiting)
    if now - tried.since >= GIVE_UP_S:
        del queue[tried.id]
    else:
        queue[tried.id] = replace(
            tried,
            attempts=tried.attempts + 1,
            due=now + pause,
            refused=refused,
            mailto=mailto or tried.mailto,
        )
    if not refused:
        for id, queued in queue.items():
            if queued.target == tried.target and queued.due < now + pause:
                queue[id] = replace(queued, due=now + pause)
    return queue
