"""Keeps the backup jobs and storages of Kvorum 0.6 and earlier working as they did, or as they were meant."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from kvorum.api.tasks.scheduler import FILE as JOBS
from kvorum.api.tasks.scheduler import GUARDS
from kvorum.backup.guest_jobs import GUEST_JOBS, PLAIN_JOB, without
from kvorum.backup.jobs import JOB_TYPE
from kvorum.backup.jobs.watch import last_backups
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.core.entry_checks import words
from kvorum.core.errors import KvorumError
from kvorum.core.sections import Section
from kvorum.storage.config import FILE as STORAGES
from kvorum.store import Edit, Store, openings, rescue_marker, restore_marker
from kvorum.store.cluster_files import change_sections

_MAXFILES = re.compile(r"^([ \t]+)(?=maxfiles[ \t])", re.MULTILINE)


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields the change of jobs.cfg and storage.cfg, if they need one."""
    if _changed(Edit(store)):
        yield _write


def _write(edit: Edit) -> None:
    for job in GUARDS.parse(edit.text(JOBS)).sections:
        if _stays_plain(edit.store, job):
            openings.record(edit, PLAIN_JOB, job.id)
    for path, text in _changed(edit).items():
        edit.write(path, text)


def _changed(edit: Edit) -> dict[str, str]:
    """``maxfiles`` had no effect, so it becomes a comment. As a rule, it would delete backups."""
    jobs = change_sections(edit.text(JOBS), lambda job: _job(edit.store, job), GUARDS.parse)
    texts = {JOBS: jobs, STORAGES: edit.text(STORAGES)}
    texts = {path: _MAXFILES.sub(r"\1# ", text) for path, text in texts.items()}
    return {path: text for path, text in texts.items() if text != edit.text(path)}


def _job(store: Store, job: Section) -> Section:
    if _stays_plain(store, job):
        job = job.changed({"compress": "0"})
    # After a restore of the settings or a rescue, the guests of the free ids may still come back.
    if job.type in GUEST_JOBS and not (store.read(restore_marker.RECORD) or rescue_marker.pending(store)):
        for vmid in words(job.options.get("exclude", "")):
            if vmid.isdecimal() and str(int(vmid)) not in store.guests():
                job = without(job, int(vmid), ("exclude",)) or job
    return job


def _stays_plain(store: Store, job: Section) -> bool:
    return job.type == JOB_TYPE and "compress" not in job.options and _wrote_plain_files(store, job.id)


def _wrote_plain_files(store: Store, id: str) -> bool:
    """Only the node that has run the job can tell, because its vzdump.conf may ask for compression."""
    runs = [state.jobs[id] for state in last_backups(store).values() if id in state.jobs]
    # Only an earlier release records a good backup without its order.
    if any(run.order for run in runs) or not any(run.last_success and run.node == store.node for run in runs):
        return False
    try:
        return "compress" not in DefaultsFile().read()
    except KvorumError:
        return False
