"""Notes each running backup job on the node's disk, so that a job that dies with its node is reported."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec

from kvorum.backup.vzdump.notice import Recipients
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.core import durable
from kvorum.core.intents import IntentLog
from kvorum.core.recovery import Pending

log = logging.getLogger(__name__)


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """A backup job whose end has not been reported yet."""

    vmids: tuple[int, ...]
    command: str
    recipients: Recipients
    started: float
    """The job's start, in Unix seconds."""
    storage: str = ""
    upid: str = ""


class Runs:
    """Reports the backup jobs that a power cut or a crash has ended."""

    def __init__(self, reporter: BackupReporter, directory: Path) -> None:
        self._reporter = reporter
        self._intents = IntentLog(directory, Run)
        self._in_order = asyncio.Lock()
        """Keeps the jobs in the order of their requests, although threads write their records."""
        self._reported: set[Run] = set()
        """Keeps a record that can't be removed from causing a notification every minute."""
        self.finisher = self._intents.finisher(
            "backup jobs", self._finish, lambda run: Pending("an interrupted backup job is not yet reported")
        )

    @contextlib.asynccontextmanager
    async def noted(self, run: Run) -> AsyncIterator[None]:
        """Keep a record of the job while the context is open. The job runs even if the disk refuses that."""
        with self._intents.operation() as intent:
            try:
                try:
                    async with self._in_order:
                        await durable.in_thread(intent.write, run)
                except OSError as error:
                    log.warning("can't note the backup job in '%s': %s", intent.path, error)
                yield
            finally:
                try:
                    await durable.in_thread(intent.remove)
                except OSError:
                    self._reported.add(run)

    async def _finish(self, run: Run) -> None:
        if run not in self._reported:
            await self._reporter.report_interrupted(
                run.recipients, run.vmids, run.command, run.started, run.storage, run.upid
            )
            self._reported.add(run)
