"""Sets up backups, restores, second copies and snapshot jobs, and runs the scheduled jobs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from kvorum.api.declaration import Services, TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.scheduler import LocalJobStateStore, Scheduler
from kvorum.api.wiring import Base
from kvorum.backup.cluster_settings import ClusterSettings
from kvorum.backup.errors import BackupError
from kvorum.backup.jobs import JOB_TYPE, scripts, watch
from kvorum.backup.jobs.overdue import Failure
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.places.copier import Copier
from kvorum.backup.places.debts import CHECK as COPIES_CHECK
from kvorum.backup.places.debts import Reach, Twins
from kvorum.backup.places.writer import Writer
from kvorum.backup.pruning.pruner import Pruner
from kvorum.backup.restore.containers import RemoteContainers, StoredBlocks
from kvorum.backup.restore.remote import Exports, RemoteArchives
from kvorum.backup.restore.requests import RestoreWork
from kvorum.backup.restore.restore import Restores
from kvorum.backup.restore.resuming import LiveRestores
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.snapshot_jobs.obstacles import Obstacles
from kvorum.backup.snapshot_jobs.runner import CHECK as SNAPSHOTS_CHECK
from kvorum.backup.snapshot_jobs.runner import SnapshotJobs
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.hold import Holds
from kvorum.backup.vzdump.job import BackupJobs
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.core import reconciler
from kvorum.core.errors import KvorumError
from kvorum.core.sections import Section
from kvorum.guests.container.volumes.views import Views
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Participants, Turn
from kvorum.guests.operations.container.restore import BlockBackups, RemoteBackups
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.restoring import Restoring
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.notifications.notifier import Notifier
from kvorum.storage import Storages
from kvorum.store import Store
from kvorum.store.file_checks import FileChecks


def set_up(base: Base, is_synchronous: Callable[[int], bool]) -> None:
    """Create the package's services. Snapshot jobs leave out a guest that ``is_synchronous``."""
    base.add(Pruner, Pruner(base.store, base.get(Storages), base.peers))
    _backups(base)
    _snapshot_jobs(base, is_synchronous)
    _restores(base)
    _second_copies(base)


def _backups(base: Base) -> None:
    store, state, manager = base.store, base.paths.state, base.get(GuestManager)
    holds = base.add(Holds, Holds(manager, manager.storages, state / "backups"))
    reporter = BackupReporter(store, base.get(Notifier), base.add(DefaultsFile, DefaultsFile()))
    guests = GuestBackups(manager, base.get(Pruner), base.get(PointsInTime), holds, base.get(Views))
    base.add(GuestBackups, guests)
    jobs = base.add(BackupJobs, BackupJobs(manager, guests, reporter, state / "backup-runs"))
    base.recovery.add(holds.finisher, jobs.finisher)
    base.run("backup jobs", running(store, state / "backup-jobs.json", base.services, reporter, base.warn))


def _snapshot_jobs(base: Base, is_synchronous: Callable[[int], bool]) -> None:
    manager, folder = base.get(GuestManager), base.paths.state / "snapshot-jobs"
    obstacles = base.add(Obstacles, Obstacles(manager.storages, is_synchronous))
    jobs = SnapshotJobs(manager, base.get(Snapshots), obstacles, base.tasks, base.get(FileChecks), folder)
    base.get(Participants).add(Turn.JOBS, base.add(SnapshotJobs, jobs))
    base.checks.add(SNAPSHOTS_CHECK, jobs.problems, on=[base.store.on_files("jobs.cfg"), jobs.changed.watch])
    base.run("snapshot jobs", jobs.running())


def _restores(base: Base) -> None:
    manager, unfinished, views = base.get(GuestManager), base.get(Unfinished), base.get(Views)
    storages, state = manager.storages, base.paths.state
    live = LiveRestores(manager, storages, unfinished, base.tasks, state / "live-restores", state / "scratch")
    base.get(Participants).add(Turn.JOBS, base.add(LiveRestores, live))
    local = base.add(Restores, Restores(manager, storages, unfinished, live))
    remote = RemoteArchives(base.peers, base.paths.exports_run)
    base.add(Restoring, RestoreWork(local, remote))
    base.add(RemoteBackups, RemoteContainers(remote, views))
    base.add(BlockBackups, StoredBlocks(storages, views))
    removal = Removal(manager, storages, unfinished)
    tests = base.add(RestoreTests, RestoreTests(manager, storages, local, removal, state / "restore-tests"))
    base.recovery.add(tests.finisher, live.finisher)
    exports = base.add(Exports, Exports(base.store, storages, base.paths.exports_run))
    base.run("exports of backups", exports.running())


def _second_copies(base: Base) -> None:
    store, storages, state = base.store, base.get(Storages), base.paths.state
    writer = Writer(base.get(GuestManager), base.get(Views), state / "backup-copies", base.paths.exports_run)
    base.recovery.add(base.add(Writer, writer).finisher)
    copier = Copier(store, storages, base.peers, writer, base.get(Exports))
    places = Reach(copier, base.get(Pruner), lambda: base.get(ClusterSettings))
    owed = base.add(Twins, Twins(store, storages, base.tasks, places, state / "owed-copies"))
    base.checks.add(COPIES_CHECK, owed.problems, on=[owed.changed.watch])
    base.run("places of backups", owed.running())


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
