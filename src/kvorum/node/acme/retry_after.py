"""Reads a CA's request for a pause: the header Retry-After (RFC 9110, section 10.2.3). Does no I/O."""

from __future__ import annotations

import email.utils
import math

from kvorum.core.errors import KvorumError

LONGEST_S = 86_400
"""No answer silences a node for longer, so that a CA's mistake can't let a certificate expire."""


class Busy(KvorumError):
    """The CA has refused a request, and wants no other for ``retry_s`` seconds."""

    def __init__(self, message: str, retry_s: int) -> None:
        super().__init__(message)
        self.retry_s = retry_s


def seconds_of(header: str, now: float) -> int | None:
    """Returns the pause, from 1 to ``LONGEST_S``, or ``None`` if the header is no number and no date."""
    try:
        date = email.utils.parsedate_tz(header)
        seconds = math.ceil(email.utils.mktime_tz(date) - now) if date else int(header)
    except (ValueError, OverflowError):
        return None
    return max(1, min(seconds, LONGEST_S))
