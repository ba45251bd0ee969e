"""Runs the scheduled backup jobs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from kvorum.api.declaration import Services, TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.scheduler import LocalJobStateStore, Scheduler
from kvorum.backup.errors import BackupError
from kvorum.backup.jobs import JOB_TYPE, scripts, watch
from kvorum.backup.jobs.overdue import Failure
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.core import reconciler
from kvorum.core.errors import KvorumError
from kvorum.core.sections import Section
from kvorum.store import Store


@asynccontextmanager
async def running(
    store: Store,
    state_file: Path,
    services: Services,
    reporter: BackupReporter,
    on_new_error: Callable[[str], None],
) -> AsyncIterator[None]:
    """Start each due job while the context is open. ``state_file`` records the last runs.

    ``on_new_error`` gets a message for each hook script that this node can't run.
    """

    async def start(job: Section) -> None:
        try:
            await start_job(services, store, job)
        except KvorumError as error:
            if (vmids := watch.local_guests(store, [job])) or watch.answers_for(store, job):
                await reporter.notify_not_started(job, str(error))
                failure = Failure(str(error), cause=error.cause)
                try:
                    upid = services.get(TaskRunner).start(_failing(job, vmids, error), "root@pam")
                    failure = replace(failure, upid=upid)
                finally:  # a full disk refuses the task
                    await reporter.record_failure(dict.fromkeys(vmids, failure), job.id)
            raise

    scheduler = Scheduler(store, JOB_TYPE, LocalJobStateStore(state_file), start)
    async with reconciler.running(scheduler.reconciler, scripts.publisher(store, on_new_error)):
        yield


def _failing(job: Section, vmids: list[int], error: KvorumError) -> Work:
    """Returns a task that shows in the task list why a job has not started."""

    async def run(log: TaskLog) -> None:
        reason = " ".join(str(error).splitlines())
        raise BackupError(f"backup job '{job.id}' could not start: {reason}")

    return Work("vzdump", str(vmids[0]) if len(vmids) == 1 else "", run)
