"""Measures how long things have existed, without the wall clock, which may be wrong or jump::

    ages = await stopwatches.read("100-0", names)

Only the time in which this daemon runs counts. So an age is never too high.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from pathlib import Path

import msgspec

from kvorum.core import clock, durable, lenient

log = logging.getLogger(__name__)

SAVE_S = 900.0
"""The most time that a restart takes off an age."""
_Ages = dict[str, dict[str, float]]


class Stopwatches:
    """Keeps the ages of named things in a file. If that is lost, they begin again at zero."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._ages: _Ages | None = None
        """The seconds, by group and name."""
        self._read_at: dict[str, float] = {}
        self._saved_at: float | None = None
        self._lock = asyncio.Lock()

    async def start(self, group: str, name: str) -> None:
        """Make a name its group's only one, at the age of zero. It outlasts a crash."""
        await self.read(group, ())
        await self.read(group, [name])
        async with self._lock:
            await self._save()

    async def read(self, group: str, names: Iterable[str] | None = None) -> dict[str, float]:
        """Returns the seconds since each name was first given. Forgets the group's other names.

        Without ``names``, the group keeps those that it has.
        """
        async with self._lock:
            if self._ages is None:
                self._ages = await asyncio.to_thread(lenient.from_json_file, self._path, _Ages) or {}
            now = clock.now()
            passed_s = now - self._read_at.pop(group, now)
            before = self._ages.pop(group, {})
            names = before if names is None else names
            after = {name: before[name] + passed_s if name in before else 0.0 for name in names}
            if after:
                self._ages[group] = after
                self._read_at[group] = now
            if self._saved_at is None:
                self._saved_at = now
            if before.keys() - after.keys() or (after and now - self._saved_at >= SAVE_S):
                self._saved_at = now
                await self._save()
            return dict(after)

    async def _save(self) -> None:
        try:
            await durable.in_thread(durable.write, self._path, msgspec.json.encode(self._ages))
        except OSError as error:
            log.warning("can't write '%s': %s", self._path, error.strerror)
