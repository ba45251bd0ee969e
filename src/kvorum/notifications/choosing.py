"""Chooses the targets of a notification.

Users can select notifications with regular expressions in notifications.cfg. An expression such as ``(a+)+!``
can run for hours and can't be interrupted. So expressions run in a child process, which is killed at a
deadline. After such a timeout, each expression is assumed to let the notification through.
"""

from __future__ import annotations

import datetime
import logging
import sys

import msgspec

from kvorum.core import programs
from kvorum.notifications.configuration import Configuration
from kvorum.notifications.matching import targets_of
from kvorum.notifications.model import Notification

log = logging.getLogger(__name__)

DEADLINE_S = 10.0
_REGEX_PREFIX, _INVALID_PREFIX = "regex:", "slow:"


class Question(msgspec.Struct, frozen=True):
    """The input of the child process that chooses the targets: the configuration and a notification."""

    text: str
    """The content of notifications.cfg."""
    notification: Notification
    follows: str = ""
    """See ``Event.follows``."""


def answer(question: Question) -> tuple[str, ...]:
    """Returns the names of the targets that get the notification. Runs in this process, with no deadline."""
    moment = datetime.datetime.fromtimestamp(question.notification.timestamp)
    return targets_of(Configuration.parse(question.text), question.notification, moment, question.follows)


async def choose(question: Question, deadline_s: float = DEADLINE_S) -> tuple[str, ...]:
    """Returns the names of the targets that get a notification, each once."""
    if _REGEX_PREFIX not in question.text:
        return answer(question)
    try:
        result = await programs.run(
            programs.worker(__name__), deadline_s, msgspec.json.encode(question), stderr=None
        )
        return msgspec.json.decode(result.stdout, type=tuple[str, ...])
    except (TimeoutError, msgspec.MsgspecError):
        log.warning(
            "a regular expression in notifications.cfg takes too long, so its rule is treated as a match"
        )
        text = question.text.replace(_REGEX_PREFIX, _INVALID_PREFIX)
        return answer(Question(text, question.notification, question.follows))


if __name__ == "__main__":
    received = msgspec.json.decode(sys.stdin.buffer.read(), type=Question)
    sys.stdout.buffer.write(msgspec.json.encode(answer(received)))
