"""Turns the progress of a migration's steps into one figure, which never falls."""

from __future__ import annotations

from kvorum.api.declaration import TaskLog


class StagedLog:
    """A ``TaskLog`` to which each step reports its own progress from 0 to 1.

    A step fills a share of what is left. So a step that has nothing to copy causes no jump.
    """

    def __init__(self, log: TaskLog, share: float) -> None:
        """``share`` is that of the first step."""
        self._log, self._share = log, share
        self._start = self._reached = 0.0

    def begin(self, share: float) -> None:
        """Begin the next step."""
        self._start, self._share = self._reached, share

    def line(self, text: str) -> None:
        self._log.line(text)

    def warn(self, text: str) -> None:
        self._log.warn(text)

    def progress(self, fraction: float, text: str = "") -> None:
        # A guest dirties memory and blocks that were already sent, so a step's own figure can fall.
        self._reached = max(self._reached, self._start + (1 - self._start) * self._share * min(fraction, 1.0))
        self._log.progress(self._reached, text)
