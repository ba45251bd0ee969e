"""Logs each malformed request as one line with the client's address, and rate-limits these lines.

By default, aiohttp logs a traceback for each such request, so anybody who can reach the port could fill the
journal.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from aiohttp.http_exceptions import HttpProcessingError

LINES = 10
PERIOD_S = 60.0
"""The period of the rate limit, in seconds. At most ``LINES`` lines are logged in each period.

The first line after the period reports how many lines were skipped.
"""
_TEXT_CHARACTERS = 120


class RateLimit:
    """Limits one kind of log line to ``LINES`` lines in ``PERIOD_S`` seconds."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._begin_s = clock_s()
        self._count = 0

    def admit(self) -> str | None:
        """Count one log line. Returns a suffix for the line, or ``None`` if the line must not be logged.

        The suffix says how many earlier lines were omitted. It is empty if none were.
        """
        now = self._clock_s()
        omitted = 0
        if now >= self._begin_s + PERIOD_S:
            omitted, self._begin_s, self._count = max(0, self._count - LINES), now, 0
        self._count += 1
        if self._count > LINES:
            return None
        return f"; {omitted} similar messages before it were omitted" if omitted else ""


class Malformed(logging.Filter):
    """A log filter that shortens a malformed request's traceback to one line, and passes other records."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        super().__init__()
        self._limit = RateLimit(clock_s)

    def filter(self, record: logging.LogRecord) -> bool:
        """Returns whether the record is logged. May change the record."""
        error = record.exc_info[1] if record.exc_info else None
        if not isinstance(error, HttpProcessingError):
            return True
        if (suffix := self._limit.admit()) is None:
            return False
        address = record.args[0] if isinstance(record.args, tuple) and record.args else ""
        lines = error.message.splitlines()
        text = "".join(c if c.isprintable() else " " for c in lines[0])[:_TEXT_CHARACTERS] if lines else ""
        record.levelno, record.levelname = logging.WARNING, "WARNING"
        record.msg, record.args = (
            "refused a malformed request from %s: %s%s",
            (address or "here", text, suffix),
        )
        record.exc_info = record.exc_text = None
        return True


logger = logging.getLogger("kvorum.server.http")
logger.addFilter(Malformed())
