"""Removes a destroyed guest from the backup jobs, for ``qm destroy --purge``."""

from __future__ import annotations

import re

from kvorum.backup.jobs import JOB_TYPE
from kvorum.backup.jobs.coverage import selections
from kvorum.core.sections import Section, SectionFile
from kvorum.guests.backup_jobs import GuestBackupJobs
from kvorum.store import Edit, Store, edit_files
from kvorum.tasks.scheduler import FILE


class JobsOfGuests(GuestBackupJobs):
    """Removes destroyed guests from the backup jobs in jobs.cfg."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def forget(self, vmid: int, who: str) -> None:
        """Remove a guest from every backup job that lists it. A job left without guests is deleted."""

        def change(edit: Edit) -> None:
            before = after = SectionFile.parse(edit.text(FILE))
            for job in before.sections:
                if job.type == JOB_TYPE and (updated := _without(job, vmid)) is not job:
                    after = after.without(job) if updated is None else after.replaced(job, updated)
            if after is not before:
                edit.write(FILE, after.render())

        await edit_files(self._store, change, who=who)


def _without(job: Section, vmid: int) -> Section | None:
    """Returns the job with a guest removed from its ``vmid`` and ``exclude`` lists.

    Returns ``None`` if that guest was the only one that the job selected.
    """
    updated = job
    for key in ("vmid", "exclude"):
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
