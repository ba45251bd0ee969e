"""Decides which queued notification is sent next, and when a failed delivery is retried. Does no I/O.

A failed delivery is retried after ten seconds. The pause then doubles with each failure, up to an hour. After
two days, the notification is dropped. If a target's server can't be reached, all notifications for that
target wait. As soon as the server accepts one of them, the others are sent too.

Two failures are not retried in this way. A notification that the server rejects for good is *held*, and a
target whose login is refused is *paused*. Both end when the target is changed or passes a test.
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
MAX_USERS_MAILS = 100
"""The number of mails for users' own backups, and of mails to root, that may wait besides them."""
LOGIN_PAUSE_S = 12 * 3600.0
"""The time after which a paused target gets one more attempt, in case its server had a fault."""


class Hold(msgspec.Struct, frozen=True):
    """Marks a failure that another attempt with the same settings would only repeat."""

    settings: str
    """A fingerprint of the target's settings at that time."""
    tested: float
    """The time of the target's last successful test on any node, by that node's clock."""
    since: float

    def is_ended_by(self, current: Hold) -> bool:
        """Returns whether the target was changed or has passed a test. ``current`` is a hold made now."""
        return current.settings != self.settings or current.tested > self.tested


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
    held: Hold | None = None

    @property
    def is_users_mail(self) -> bool:
        """Whether any user can have caused it, by a backup or a mail to root. Only admins set ``job-id``."""
        fields = self.notification.fields
        return (not self.target and "job-id" not in fields) or fields.get("type") == "system-mail"


def exceeded_limit(waiting: Iterable[Waiting], new: Waiting) -> int:
    """Returns the limit that keeps ``new`` out of the queue, or 0 if there is room."""
    limit = MAX_USERS_MAILS if new.is_users_mail else MAX_QUEUED
    return limit if sum(queued.is_users_mail == new.is_users_mail for queued in waiting) >= limit else 0


def expired(waiting: Iterable[Waiting], paused: Collection[str], now: float) -> list[Waiting]:
    """Returns the notifications that are too old, and have no further attempt that would drop them."""
    idle = (queued for queued in waiting if queued.held is not None or queued.target in paused)
    return [queued for queued in idle if now - queued.since >= GIVE_UP_S]


def resumed(waiting: Mapping[str, Waiting], target: str) -> dict[str, Waiting]:
    """Returns the queue in which all notifications for a target are due."""
    return {
        id: replace(queued, due=0.0, held=None) if queued.target == target else queued
        for id, queued in waiting.items()
    }


def next_due(
    waiting: Iterable[Waiting], busy: Collection[str], now: float
) -> tuple[list[Waiting], float | None]:
    """Returns the notifications to send now, and the time at which the next one is due (or ``None``).

    The list contains the oldest due notification of each target, except for the targets in ``busy``.
    """
    oldest_due: dict[str, Waiting] = {}
    due_times: list[float] = []
    for queued in sorted(waiting, key=lambda queued: (queued.since, queued.id)):
        if queued.target in busy or queued.held is not None:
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
