"""Changes the jobs that select guests: takes a guest out, and gives a backup job its checksums."""

from __future__ import annotations

import re
from collections.abc import Collection

from kvorum.api.tasks import scheduler
from kvorum.backup import snapshot_jobs
from kvorum.backup.jobs import JOB_TYPE
from kvorum.backup.jobs.coverage import selections
from kvorum.core.sections import Section
from kvorum.storage.config import FILE as STORAGES
from kvorum.storage.config import parse_sections
from kvorum.store import Edit, openings
from kvorum.store.cluster_files import change_sections

GUEST_JOBS = (JOB_TYPE, snapshot_jobs.JOB_TYPE)
"""The types of jobs that select guests."""

_WITH_CHECKSUMS = ("restic", "pbs")
"""The kinds of storage on which ``compress`` has no effect."""


def without(job: Section, vmid: int, keys: Collection[str]) -> Section | None:
    """Returns the job with a guest removed from the lists ``keys``.

    Returns ``None`` if that guest was the only one that the job selected.
    """
    updated = job
    for key in keys:
        vmids = re.findall(r"[^,;\s]+", job.options.get(key, ""))
        if str(vmid) not in vmids:
            continue
        if others := [other for other in vmids if other != str(vmid)]:
            updated = updated.changed({key: ",".join(others)})
        else:
            # ``exclude`` implies ``all``. When ``exclude`` is removed, set ``all`` so that the job still
            # selects all guests.
            updated = updated.changed({"all": "1"} if key == "exclude" else {}, {key})
    return updated if selections(updated.options) or updated is job else None


def _describe_plain(edit: Edit, id: str) -> str | None:
    for job in scheduler.GUARDS.parse(edit.text(scheduler.FILE)).sections:
        if (job.type, job.id, job.options.get("compress")) == (JOB_TYPE, id, "0"):
            return f"job {id} (compress 0)" if _writes_files(edit, job) else ""
    return None


def _writes_files(edit: Edit, job: Section) -> bool:
    safe = {each.id for each in parse_sections(edit.text(STORAGES)).sections if each.type in _WITH_CHECKSUMS}
    further = (job.options[key] for key in ("second-storage", "offsite-storage") if key in job.options)
    return not safe >= {job.options.get("storage", ""), *further}


def _compress(edit: Edit, id: str) -> None:
    """Without a line, the next start would take the job for one of the previous release again."""

    def change(job: Section) -> Section:
        return job.changed({"compress": "zstd"}) if (job.type, job.id) == (JOB_TYPE, id) else job

    edit.update(scheduler.FILE, change_sections(edit.text(scheduler.FILE), change, scheduler.GUARDS.parse))


PLAIN_JOB = openings.Kind("job", (scheduler.FILE, STORAGES), _describe_plain, _compress)
"""A job that an upgrade or a move has left with plain files, which have no checksums."""
