"""Runs a backup job: one guest after the other, when it is the job's turn on its node."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Protocol

from kvorum.api.declaration import TaskLog
from kvorum.backup.cluster_settings import ClusterSettings
from kvorum.backup.errors import BackupError
from kvorum.backup.jobs.overdue import Failure
from kvorum.backup.options import BackupOptions
from kvorum.backup.place import Place
from kvorum.backup.vzdump import report
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.hook import HookScript
from kvorum.backup.vzdump.notice import Recipients, Result, Scope
from kvorum.backup.vzdump.report import InfoLog, clock_time
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.backup.vzdump.runs import Run, Runs
from kvorum.backup.vzdump.targets import Target
from kvorum.backup.vzdump.turns import Turn, Turns
from kvorum.core import task_lines
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.current_task import current_upid
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.storage.host import programs

LOG_DEADLINE_S = 10.0


DEFAULT_RECIPIENTS = Recipients()
"""The default recipients. They have no ``mailto``, so the notification matchers decide who is notified."""


class SecondCopies(Protocol):
    """Keeps backups in a second place. ``places/debts.py`` describes the methods."""

    async def owe(self, vmid: int, volume: str, options: BackupOptions, log: TaskLog) -> None: ...
    async def copy_now(self, volumes: Collection[str], log: TaskLog) -> dict[int, str]: ...
    def release(self, volumes: Collection[str]) -> None: ...


@dataclass(frozen=True, slots=True)
class BackupJob:
    """One run of ``vzdump``: the guests to back up, and the options."""

    vmids: Sequence[int]
    options: BackupOptions
    arguments: str
    """The options that the caller gave, formatted as command-line arguments for the log."""
    recipients: Recipients = DEFAULT_RECIPIENTS
    settings: ClusterSettings | None = field(default=None, kw_only=True)
    """Set if the job also backs up the cluster's settings."""
    twins: SecondCopies | None = field(default=None, kw_only=True)
    """Set if the job has a second place."""
    owed: list[str] = field(default_factory=list, kw_only=True)
    """The backups that the run has begun, and that need a second copy."""


class BackupJobs:
    """Runs the backup jobs of this node."""

    def __init__(
        self, manager: GuestManager, backups: GuestBackups, reporter: BackupReporter, directory: Path
    ) -> None:
        self._manager = manager
        self._backups = backups
        self._reporter = reporter
        self._turns = Turns(manager.label)
        self._runs = Runs(reporter, directory)
        self.finisher = self._runs.finisher

    async def run(self, job: BackupJob, task_log: TaskLog, who: str) -> None:
        """Back up the guests, and notify the recipients.

        Raises ``BackupError`` ("job errors") if any backup failed.
        """
        command = " ".join(["vzdump", *map(str, job.vmids), job.arguments]).rstrip()
        run = Run(
            vmids=tuple(job.vmids),
            command=command,
            recipients=job.recipients,
            started=time.time(),
            storage=job.options.storage,
            upid=current_upid(),
        )
        async with self._runs.noted(run):
            try:
                await self._run_and_report(job, command, task_log, who)
            finally:
                if job.twins is not None:
                    job.twins.release(job.owed)

    async def _run_and_report(self, job: BackupJob, command: str, task_log: TaskLog, who: str) -> None:
        results: list[Result] = []
        notify = partial(self._notify_ended, job, results, command, self._reporter.overtaken())
        try:
            unsaved = await self._back_up_all(job, command, task_log, who, results)
        except asyncio.CancelledError:
            await asyncio.shield(notify("interrupted by signal"))
            raise
        except Exception as error:
            await notify(describe_unexpected(error))
            raise
        await notify("", unsaved)
        if failed := [str(result.vmid) for result in results if not result.file]:
            failure = BackupError("job errors").because(ErrorCode.BACKUP_FAILED, vmids=", ".join(failed))
            raise failure.with_cause(results[0].cause if len(results) == 1 else None)

    async def _notify_ended(
        self,
        job: BackupJob,
        results: list[Result],
        command: str,
        overtaken: Callable[[], set[int]],
        error: str,
        unsaved: str = "",
    ) -> None:
        try:
            scope = Scope(job.vmids, job.options.storage, unsaved=unsaved)
            await self._reporter.notify_ended(job.recipients, results, command, error, scope)
            saved = {result.vmid for result in results if result.file} | overtaken()
            failed = [vmid for vmid in job.vmids if vmid not in saved]
            if not job.options.job_id:  # a call on the wrong node says nothing about a guest's backups
                here = (None, self._manager.store.node)
                failed = [vmid for vmid in failed if self._manager.registry.owner(vmid) in here]
            upid = current_upid()
            own = {each.vmid: Failure(each.error, upid, each.cause) for each in results}
            failures = {vmid: own.get(vmid, Failure(error, upid)) for vmid in failed}
            await self._reporter.record_failure(failures, job.options.job_id)
        except Exception:
            logging.getLogger(__name__).exception("the backup's notification")

    async def _back_up_all(
        self, job: BackupJob, command: str, task_log: TaskLog, who: str, results: list[Result]
    ) -> str:
        """Back up one guest after the other, and add each result to ``results``.

        A failure of only the cluster's settings is raised. If guests have failed too, it is returned instead,
        because it matters less, and mostly has the same cause.
        """
        log, options = InfoLog(task_log), job.options
        log.line(task_lines.detail(f"starting new backup job: {command}"))

        def hook() -> HookScript:  # each phase sees the storage as the phase before has left it
            return HookScript(options.script, log.line, self._backups.hook_environment(options))

        is_on_server = self._backups.is_on_backup_server(options)
        turn = Turn(who.partition("!")[0], options.storage, bool(options.script), is_on_server)
        # job-init waits for the turn too. Otherwise, the running job's job-end could undo its work.
        async with self._turns.take(turn, options.lockwait_s, log.line):
            try:
                await hook().run("job-init")
                await hook().run("job-start")
                self._backups.check_storage(options)
                left = list(job.vmids)
                while left:
                    async with self._turns.next_guest(turn, left, options.lockwait_s, log.line) as vmid:
                        left.remove(vmid)
                        results.append(await self._back_up_one(vmid, job, task_log, who))
                unsaved = await self._back_up_settings(job, log)
                if job.twins is not None and job.owed:  # only now, so that no guest's first copy waits for it
                    self._turns.only_copies(turn)
                    damaged = await job.twins.copy_now(job.owed, log)
                    results[:] = [_unless_damaged(each, damaged.get(each.vmid), log) for each in results]
                if any(result.file for result in results):
                    await self._backups.reclaim(options, log)
                await hook().run("job-end")
            except BaseException as error:
                await hook().abort("job-abort", stopped=isinstance(error, asyncio.CancelledError))
                raise
        succeeded = all(result.file for result in results)
        unsaved = unsaved and f"the cluster's settings are not backed up: {unsaved}"
        if unsaved and succeeded:
            raise BackupError(unsaved)
        if unsaved:
            log.warn(unsaved)  # the last error of the log stands for the task
        log.line(task_lines.detail(f"Backup job finished {'successfully' if succeeded else 'with errors'}"))
        return unsaved

    async def _back_up_settings(self, job: BackupJob, log: InfoLog) -> str:
        """Returns the error, or "". The guests' copies and the hook script must not suffer from it."""
        if job.settings is None:
            return ""
        if not (storage := job.options.storage):
            return "they need a storage instead of 'dumpdir'"
        if job.twins is not None:
            job.owed.append(name := f"settings {job.options.job_id} {job.options.further}")
            await job.twins.owe(0, name, job.options, log)
        try:
            rules = self._backups.rules(job.options)
            place = Place(storage, self._manager.store.node)
            await job.settings.back_up(place, rules, log, job.options.owner)
        except KvorumError as error:
            return str(error)
        return ""

    async def _back_up_one(self, vmid: int, job: BackupJob, task_log: TaskLog, who: str) -> Result:
        """Back up one guest, and return the result.

        If the backup fails with a ``KvorumError``, logs the error and returns a result that shows the
        failure.
        """
        log, started, target, options = InfoLog(task_log), time.monotonic(), None, job.options
        name, start_time, succeeded, cause, message = "", time.time(), False, None, ""
        type = self._manager.type_of(vmid)  # programs parse these lines, which say "VM" for containers too
        log.line(
            task_lines.step(
                f"Starting Backup of VM {vmid} ({type.api})", shown=f"backing up {type.label(vmid)}"
            )
        )
        log.line(task_lines.detail(f"Backup started at {_now()}"))
        environment = {"VMTYPE": type.api, "HOSTNAME": "", **self._backups.hook_environment(options)}
        hook = HookScript(options.script, log.line, environment)
        hook_args = options.mode, str(vmid)
        overtaken = self._reporter.overtaken()
        try:
            config = self._manager.registry.config(vmid)
            name = config.name
            hook = HookScript(options.script, log.line, {**environment, "HOSTNAME": name})
            await hook.run("backup-start", *hook_args)
            has_failed = self._reporter.has_failed(vmid, options.job_id)
            listed = await self._backups.make_room(vmid, options, log, has_failed=has_failed)
            options = await self._backups.within_pin_limit(vmid, options, log)
            target = await self._backups.target(vmid, options, who, listed)
            if job.twins is not None:
                job.owed.append(target.volid)
                await job.twins.owe(vmid, target.volid, options, log)
            size, disks = await self._backups.back_up(vmid, target, hook, log, who)
            # The backup is good, even if a later step fails.
            if vmid not in overtaken():
                await self._reporter.record_success(vmid, start_time, options, disks, target.order)
                await self._backups.prune(vmid, target, log)
            await hook.run("backup-end", *hook_args, TARGET=target.name, TARFILE=target.name)
            log.line(
                task_lines.result(
                    f"Finished Backup of VM {vmid} ({clock_time(time.monotonic() - started)})",
                    shown=f"{type.label(vmid)} is backed up to '{target.name}' ({report.size(size)})",
                )
            )
            log.line(task_lines.detail(f"Backup finished at {_now()}"))
            succeeded = True
        except KvorumError as error:
            cause, message = error.cause, str(error)
            log.error(f"Backup of VM {vmid} failed - {error}")
            log.line(task_lines.detail(f"Failed at {_now()}"))
            await hook.abort("backup-abort", *hook_args)
        except asyncio.CancelledError:
            log.error(f"Backup of VM {vmid} failed - interrupted by signal")
            await hook.abort("backup-abort", *hook_args, stopped=True)
            raise
        if await self._save_log(target, log, hook, hook_args) and target is not None and not succeeded:
            with contextlib.suppress(KvorumError, OSError):  # the next failure tries again
                await target.remove_old_logs(vmid)
        file, size = (target.name, size) if succeeded and target is not None else ("", 0)
        return Result(vmid, name, time.monotonic() - started, tuple(log.lines), file, size, cause, message)

    async def _save_log(
        self, target: Target | None, log: InfoLog, hook: HookScript, hook_args: tuple[str, str]
    ) -> bool:
        """Write the guest's part of the task log to the backup's log file, and run the hook ``log-end``.

        Returns whether the file was written. An error in either step only causes a warning.
        """
        if target is None:
            return False
        text = "".join(f"{line}\n" for line in log.lines)
        try:
            # Write the file in a separate process, which can be killed if the storage no longer answers.
            await asyncio.to_thread(programs.run, ("tee", "--", str(target.log)), LOG_DEADLINE_S, text)
        except KvorumError as error:
            log.warn(f"can't write '{target.log}': {error}")
            return False
        try:
            await hook.run("log-end", *hook_args, LOGFILE=str(target.log))
        except KvorumError as error:
            log.warn(str(error))
        return True


def _unless_damaged(result: Result, damage: str | None, log: InfoLog) -> Result:
    if not damage:
        return result
    log.error(f"Backup of VM {result.vmid} failed - {damage}")
    return replace(result, file="", size=0, lines=(*result.lines, log.lines[-1]), error=damage)


def _now() -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S")
