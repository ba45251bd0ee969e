"""Takes a guest out of the jobs that select guests: backup jobs and snapshot jobs."""

from __future__ import annotations

import re
from collections.abc import Collection

from kvorum.backup import snapshot_jobs
from kvorum.backup.jobs import JOB_TYPE
from kvorum.backup.jobs.coverage import selections
from kvorum.core.sections import Section

GUEST_JOBS = (JOB_TYPE, snapshot_jobs.JOB_TYPE)
"""The types of jobs that select guests."""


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
