"""Writes the daemons' log lines to standard error, which systemd passes to the journal.

The texts of libraries' errors can contain secrets. So the formatters replace each such text by its
description, both in tracebacks and in the arguments of a log line.
"""

from __future__ import annotations

import logging
import os
import re
import sys
import traceback
from collections.abc import Iterator

from kvorum.core.connection_errors import describe, describe_unexpected, without_secrets

_PRIORITIES = ((logging.CRITICAL, 2), (logging.ERROR, 3), (logging.WARNING, 4), (logging.INFO, 6))
_OWN_LOGGERS = ("kvorum.", "__main__")
_FUTURES_ERROR = re.compile(r"(?<= exception=)(\w+)\(.*")
"""The error in asyncio's text for a task, which is ``repr(error)``."""


def log_to_stderr(level: int = logging.INFO) -> None:
    """Log messages of at least ``level`` to standard error.

    Under systemd, each line is prefixed with its priority, so that ``journalctl -p warning`` works.
    """
    handler = logging.StreamHandler(sys.stderr)
    plain = SafeFormatter("%(levelname)s: %(name)s: %(message)s")
    handler.setFormatter(JournalFormatter() if "JOURNAL_STREAM" in os.environ else plain)
    logging.basicConfig(level=level, handlers=[handler])


class SafeFormatter(logging.Formatter):
    """Formats log records without the texts of libraries' errors."""

    def format(self, record: logging.LogRecord) -> str:
        """Returns the formatted log record."""
        safe = logging.makeLogRecord(record.__dict__)
        safe.msg = _described(record.msg)
        if isinstance(record.args, tuple):
            safe.args = tuple(map(_described, record.args))
        if record.exc_info and record.exc_info[1] is not None:
            safe.exc_info, safe.exc_text = None, "".join(_traceback(record.exc_info[1], set())).rstrip()
        text = without_secrets(super().format(safe))
        return _FUTURES_ERROR.sub(r"\1>", text) if record.name == "asyncio" else text


def _described(value: object) -> object:
    return describe(value) if isinstance(value, BaseException) else value


def _traceback(error: BaseException, seen: set[int]) -> Iterator[str]:
    """Yields the lines of a traceback, with the errors that have caused ``error`` or belong to its group."""
    seen.add(id(error))
    cause = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
    if cause is not None and id(cause) not in seen:
        yield from _traceback(cause, seen)
        yield "The error above led to this one:\n"
    yield "Traceback (most recent call last):\n"
    yield from traceback.format_tb(error.__traceback__)
    name = type(error).__name__
    yield f"{name}: {describe_unexpected(error).removeprefix(name).removeprefix(': ')}\n"
    for member in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
        yield from _traceback(member, seen)


class JournalFormatter(SafeFormatter):
    """Prefixes each line with its priority (sd-daemon(3)).

    Messages from third-party libraries also get the name of their logger.
    """

    def format(self, record: logging.LogRecord) -> str:
        """Returns the formatted log record, with the priority prefix on each line."""
        text = super().format(record)
        if not record.name.startswith(_OWN_LOGGERS):
            text = f"{record.name}: {text}"
        priority = next((number for level, number in _PRIORITIES if record.levelno >= level), 7)
        return "\n".join(f"<{priority}>{line}" for line in text.splitlines())
