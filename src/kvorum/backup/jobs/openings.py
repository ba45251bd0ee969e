"""Lists the jobs that an upgrade or a move has left with plain files, which have no checksums."""

from __future__ import annotations

from kvorum.backup.jobs import JOB_TYPE
from kvorum.core.sections import Section
from kvorum.storage.config import FILE as STORAGES
from kvorum.storage.config import parse_sections
from kvorum.store import Edit, openings
from kvorum.store.cluster_files import change_sections
from kvorum.tasks.scheduler import FILE, GUARDS

_WITH_CHECKSUMS = ("restic", "pbs")
"""The kinds of storage on which ``compress`` has no effect."""


def _describe(edit: Edit, id: str) -> str | None:
    for job in GUARDS.parse(edit.text(FILE)).sections:
        if (job.type, job.id, job.options.get("compress")) == (JOB_TYPE, id, "0"):
            return f"job {id} (compress 0)" if _writes_files(edit, job) else ""
    return None


def _writes_files(edit: Edit, job: Section) -> bool:
    safe = {each.id for each in parse_sections(edit.text(STORAGES)).sections if each.type in _WITH_CHECKSUMS}
    further = (job.options[key] for key in ("second-storage", "offsite-storage") if key in job.options)
    return not safe >= {job.options.get("storage", ""), *further}


def _close(edit: Edit, id: str) -> None:
    """Without a line, the next start would take the job for one of the previous release again."""

    def change(job: Section) -> Section:
        return job.changed({"compress": "zstd"}) if (job.type, job.id) == (JOB_TYPE, id) else job

    edit.update(FILE, change_sections(edit.text(FILE), change, GUARDS.parse))


JOB = openings.Kind("job", (FILE, STORAGES), _describe, _close)
