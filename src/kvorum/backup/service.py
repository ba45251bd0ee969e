"""Runs the scheduled backup jobs."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from kvorum.backup.jobs import JOB_TYPE, watch
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.errors import KvorumError
from kvorum.core.sections import Section
from kvorum.interface import Services
from kvorum.store import Store
from kvorum.tasks.scheduler import LocalJobStateStore, Scheduler


@asynccontextmanager
async def running(
    store: Store,
    state_file: Path,
    services: Services,
    reporter: BackupReporter,
) -> AsyncIterator[None]:
    """Start each due job while the context is open. ``state_file`` records the last runs."""

    async def start(job: Section) -> None:
        try:
            await start_job(services, store, job)
        except (KvorumError, ValueError) as error:
            if vmids := watch.local_guests(store, [job]):
                await reporter.notify_not_started(job, str(error))
                await reporter.record_failure(vmids)
            raise

    scheduler = Scheduler(store, JOB_TYPE, LocalJobStateStore(state_file), start)
    async with cancelled_on_exit(keep_running("backup jobs", scheduler.run)):
        yield
