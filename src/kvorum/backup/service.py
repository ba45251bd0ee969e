"""Starts the services for backups, restores, restore tests and backup jobs."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.backup.jobs import JOB_TYPE, watch
from kvorum.backup.jobs.purge import JobsOfGuests
from kvorum.backup.methods.restore import RestoreWork
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.restore.restore import Restores
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.hold import Holds
from kvorum.backup.vzdump.job import BackupJobs
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.recovery import Recovery
from kvorum.core.sections import Section
from kvorum.guests import GuestManager
from kvorum.guests.backup_jobs import GuestBackupJobs
from kvorum.guests.lifecycle.destroy import Removal
from kvorum.guests.point_in_time import PointsInTime
from kvorum.guests.restoring import Restoring
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.interface import Services
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.notifier import Notifier
from kvorum.storage import Storages
from kvorum.store import Store
from kvorum.tasks.scheduler import LocalJobStateStore, Scheduler


@asynccontextmanager
async def running(services: Services, store: Store, paths: Paths) -> AsyncIterator[None]:
    """Register the backup and restore services. While the context is open, run the scheduled backup jobs."""
    manager, storages = services.get(GuestManager), services.get(Storages)
    unfinished = services.get(Unfinished)
    restores = Restores(manager, storages, unfinished, paths.state / "scratch")
    services.add(Restoring, RestoreWork(restores))
    removal = Removal(manager, storages, unfinished)
    tests = RestoreTests(manager, storages, restores, removal, paths.state / "restore-tests")
    services.add(RestoreTests, tests)
    holds = Holds(manager, storages, paths.state / "backups")
    services.add(Holds, holds)
    backups = GuestBackups(manager, storages, services.get(PointsInTime), holds)
    notifier, conditions = services.find(Notifier), services.find(Conditions)
    defaults = DefaultsFile()
    reporter = BackupReporter(store, notifier, defaults) if notifier is not None else None
    services.add(BackupJobs, BackupJobs(manager, backups, reporter))
    if conditions is not None:
        watch.register(conditions, store)
    services.add(GuestBackupJobs, JobsOfGuests(store))
    services.add(DefaultsFile, defaults)
    recovery = Recovery(store.watch_membership)
    recovery.register("backups", holds.finish, holds.needs_recovery)
    recovery.register("restore tests", tests.finish, tests.needs_recovery)

    async def start(job: Section) -> None:
        try:
            await start_job(services, store, job)
        except (KvorumError, ValueError) as error:
            if reporter is not None and watch.covers_local_guests(store, job):
                await reporter.notify_not_started(job, str(error))
            raise

    scheduler = Scheduler(store, JOB_TYPE, LocalJobStateStore(paths.state / "backup-jobs.json"), start)
    loops = [
        keep_running("recovery of backups", recovery.run),
        keep_running("backup jobs", scheduler.run),
    ]
    async with cancelled_on_exit(*loops):
        yield
