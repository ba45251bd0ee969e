"""Writes the daemons' log lines to standard error, which systemd passes to the journal."""

from __future__ import annotations

import logging
import os
import sys

_PRIORITIES = ((logging.CRITICAL, 2), (logging.ERROR, 3), (logging.WARNING, 4), (logging.INFO, 6))
_OWN_LOGGERS = ("kvorum.", "__main__")


def log_to_stderr(level: int = logging.INFO) -> None:
    """Log messages of at least ``level`` to standard error.

    Under systemd, each line is prefixed with its priority, so that ``journalctl -p warning`` works.
    """
    handler = logging.StreamHandler(sys.stderr)
    plain = logging.Formatter("%(levelname)s: %(name)s: %(message)s")
    handler.setFormatter(JournalFormatter() if "JOURNAL_STREAM" in os.environ else plain)
    logging.basicConfig(level=level, handlers=[handler])


class JournalFormatter(logging.Formatter):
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
