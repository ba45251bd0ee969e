"""Stores what a node must remember of its snapshot jobs across a restart."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

import msgspec

from kvorum.core import durable, lenient

log = logging.getLogger(__name__)


class GuestRecord(msgspec.Struct, omit_defaults=True):
    """One job's state for one guest. It is stored, so fields may only be added."""

    due_since: float = 0.0
    """Since when the job has had work on the guest, in Unix seconds; 0 if it has none."""
    is_taken: bool = False
    """Whether only the deletion of expired snapshots remains of that work."""
    unchanged_since: str = ""
    """The snapshot that equals the guest, which has stayed off since it was taken."""
    failure: str = ""
    """The error of the last run."""


class Records:
    """The records of all jobs, in a local file. Losing the file costs or adds at most one snapshot."""

    def __init__(self, path: Path) -> None:
        self._path, self._writing = path, asyncio.Lock()
        self.by_job = lenient.from_json_file(path, dict[str, dict[int, GuestRecord]]) or {}
        self._saved = msgspec.json.encode(self.by_job)

    def of(self, job: str, vmid: int) -> GuestRecord:
        """Returns a record that the caller may change."""
        return self.by_job.setdefault(job, {}).setdefault(vmid, GuestRecord())

    def due(self, job: str) -> list[int]:
        """Returns the guests on which a job has work."""
        return sorted(vmid for vmid, record in self.by_job.get(job, {}).items() if record.due_since)

    async def save(self) -> None:
        """Write the file if a record has changed. An error is only logged."""
        async with self._writing:
            if (data := msgspec.json.encode(self.by_job)) == self._saved:
                return
            try:
                await durable.in_thread(durable.write, self._path, data)
                self._saved = data
            except OSError as error:
                log.error("snapshot jobs: can't write '%s': %s", self._path, error.strerror)
