"""Sends notifications about backups, and records each guest's last result in backup-state.json."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from kvorum.api.tasks.log_file import one_line
from kvorum.backup.jobs import backup_jobs
from kvorum.backup.jobs.overdue import FILE, BackupState, Failure, decode, encode, leaps_after
from kvorum.backup.jobs.watch import last_backups
from kvorum.backup.options import BackupOptions
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.backup.vzdump.notice import Recipients, Result, Scope, event
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import named
from kvorum.core.sections import Section
from kvorum.guests.model.registry import containers
from kvorum.notifications.notifier import Notifier
from kvorum.store import Edit, Store, edit_files

log = logging.getLogger(__name__)
MAX_REASON = 400


class BackupReporter:
    """Records the results of this node's backups, and sends notifications about them.

    A backup does not fail just because its result can't be recorded or sent.
    """

    def __init__(self, store: Store, notifier: Notifier, defaults: DefaultsFile) -> None:
        self._store = store
        self._notifier = notifier
        self._defaults = defaults

    async def record_success(
        self, vmid: int, start_time: float, options: BackupOptions, disks: tuple[str, ...], order: int
    ) -> None:
        """Record a guest's successful backup in backup-state.json.

        ``start_time`` is the time at which the backup started, in Unix seconds.
        """
        jobs, states = backup_jobs(self._store), last_backups(self._store).get(vmid, BackupState()).jobs
        leaps = {
            id: leaps_after(states[id], jobs[id].options.get("schedule", ""), start_time, order)
            for id in states.keys() & jobs.keys()
        }
        await self._record(
            {vmid: UNSET}, options.job_id, leaps, last_success=start_time, last_failure=0.0,
            ended=time.time(), storage=options.storage, node=self._store.node, disks=disks, order=order,
        )  # fmt: skip

    async def record_failure(self, failures: Mapping[int, Failure], job: str) -> None:
        """Record why the backups of some guests have just failed. ``job`` is empty for a run by hand."""
        short = {
            vmid: replace(each, reason=one_line(each.reason)[:MAX_REASON]) for vmid, each in failures.items()
        }
        if short:
            await self._record(short, job, {}, last_failure=time.time())

    def overtaken(self) -> Callable[[], set[int]]:
        """Returns a function that lists the guests that other nodes have backed up since this call.

        A backup can outlast a pause of HA, during which another node takes its guest over.
        """
        before = last_backups(self._store)

        def overtaken() -> set[int]:
            return {
                vmid
                for vmid, new in last_backups(self._store).items()
                if new.node not in ("", self._store.node)
                and new.last_success != before.get(vmid, BackupState()).last_success
            }

        return overtaken

    def has_failed(self, vmid: int, job: str) -> bool:
        """Returns whether a guest's last backup has failed, or its last one by this job."""
        state = last_backups(self._store).get(vmid, BackupState())
        return bool(state.last_failure or state.jobs.get(job, state).last_failure)

    async def _record(
        self,
        failures: Mapping[int, Failure | UnsetType],
        job: str,
        leaps: Mapping[str, Mapping[str, object]],
        **fields: object,
    ) -> None:
        def change(edit: Edit) -> None:
            file = edit.original(FILE)
            states = decode(file.data) if file is not None else {}
            jobs = {id: each.options.get("storage") for id, each in backup_jobs(self._store).items()}
            # A run by hand counts for the jobs that write to the same storage.
            ids = [job] if job else [id for id in jobs if jobs[id] and jobs[id] == fields.get("storage")]
            for vmid, failure in failures.items():
                state = states.get(vmid, BackupState())
                own = {
                    id: replace(state.jobs.get(id, BackupState()), failure=failure, **fields)
                    for id in ids
                    if job or id in state.jobs
                }
                own |= {id: replace(own[id], **leaps[id]) for id in own.keys() & leaps.keys()}
                states[vmid] = replace(state, jobs={**state.jobs, **own}, failure=failure, **fields)
            edit.write(FILE, encode(states))

        try:
            await edit_files(self._store, change, who="root@pam")
        except KvorumError as error:
            log.warning(
                "can't record the backup of %s in '%s': %s",
                named([*failures], containers(self._store.guests())),
                FILE,
                error,
            )

    async def notify_not_started(self, job: Section, reason: str) -> None:
        """Notify the recipients of a backup job that the job could not start.

        ``reason`` is the error message.
        """
        try:
            defaults = await asyncio.to_thread(self._defaults.read)
        except KvorumError:  # an invalid vzdump.conf may be the reason why the job could not start
            defaults = {}
        recipients = Recipients.of({**defaults, **job.options, "job-id": job.id})
        scope = Scope(storage=job.options.get("storage", ""))
        await self.notify_ended(recipients, [], f"vzdump --job-id {job.id}", reason, scope)

    async def report_interrupted(
        self,
        recipients: Recipients,
        vmids: Sequence[int],
        command: str,
        started: float,
        storage: str,
        upid: str = "",
    ) -> None:
        """Report a job that a power cut or a crash has ended. ``started`` is its start, in Unix seconds."""
        file = self._store.read(FILE)
        states = decode(file.data) if file is not None else {}
        missed = [vmid for vmid in vmids if states.get(vmid, BackupState()).last_success < started]
        reason = "interrupted by a restart of the node or of pvedaemon"
        await self.record_failure(dict.fromkeys(missed, Failure(reason, upid)), recipients.job_id)
        if missed:
            reason += f"; not backed up: {named(missed, containers(self._store.guests()))}"
        await self.notify_ended(recipients, [], command, reason, Scope(missed, storage))

    async def notify_ended(
        self, recipients: Recipients, results: Sequence[Result], command: str, reason: str, scope: Scope
    ) -> None:
        """Notify the recipients that a job has ended.

        ``reason`` is the error message if the job as a whole failed, else empty. The failures of individual
        guests are in ``results``.
        """
        scope = scope._replace(containers=containers(self._store.guests()))
        notification = event(results, scope, command, self._store.node, recipients.job_id, reason)
        methods = recipients.delivery_methods(notification.severity == "error")
        if "mail" in methods:
            await self._notifier.mail(notification, recipients.mailto)
        if "matchers" in methods:
            await self._notifier.notify(notification)
