"""Decides which waiting notification is sent next, and when a failed one is repeated. Pure.

A failed notification is repeated after ten seconds, and then after twice as long each time, up to an hour.
After two days, it is dropped. If a server can't be reached, its other notifications wait too. As soon as the
server accepts one notification, the others follow.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

import msgspec
from msgspec.structs import replace

from kvorum.notifications.model import Notification

FIRST_PAUSE_S = 10.0
LONGEST_PAUSE_S = 3600.0
GIVE_UP_S = 48 * 3600.0
MOST = 1000
"""The number of notifications that may wait on a node."""


class Waiting(msgspec.Struct, frozen=True):
    """One notification for one target. It is stored as JSON, so the format is append-only."""

    id: str
    target: str
    """The name of the target. If it is empty, the node's sendmail sends the mail to ``mailto``."""
    notification: Notification
    since: float
    """The time of the event, in Unix seconds."""
    mailto: tuple[str, ...] = ()
    """The recipients who have not received the notification yet. Empty means all of the target's."""
    due: float = 0.0
    attempts: int = 0
    refused: bool = False
    """Whether the server refused the notification at the last attempt."""


def next_due(
    waiting: Iterable[Waiting], busy: Collection[str], now: float
) -> tuple[list[Waiting], float | None]:
    """Returns the oldest due notification of each target that is not busy, and when the next one is due."""
    first: dict[str, Waiting] = {}
    later: list[float] = []
    for each in sorted(waiting, key=lambda each: (each.since, each.id)):
        if each.target in busy:
            continue
        # A clock that was set back must not delay it.
        if each.due <= now or each.due > now + LONGEST_PAUSE_S:
            first.setdefault(each.target, each)
        else:
            later.append(each.due)
    return list(first.values()), min(later, default=None)


def delivered(waiting: Mapping[str, Waiting], done: Waiting) -> dict[str, Waiting]:
    """Returns the notifications that still wait after a successful delivery."""
    return {
        id: replace(each, due=0.0) if each.target == done.target and not each.refused else each
        for id, each in waiting.items()
        if id != done.id
    }


def failed(
    waiting: Mapping[str, Waiting], tried: Waiting, now: float, *, refused: bool, mailto: tuple[str, ...] = ()
) -> dict[str, Waiting]:
    """Returns the notifications that still wait after a failure, without the failed one if it is dropped."""
    pause = min(LONGEST_PAUSE_S, FIRST_PAUSE_S * 2.0 ** min(tried.attempts, 10))
    left = dict(waiting)
    if now - tried.since >= GIVE_UP_S:
        del left[tried.id]
    else:
        left[tried.id] = replace(
            tried,
            attempts=tried.attempts + 1,
            due=now + pause,
            refused=refused,
            mailto=mailto or tried.mailto,
        )
    if not refused:
        for id, each in left.items():
            if each.target == tried.target and each.due < now + pause:
                left[id] = replace(each, due=now + pause)
    return left
