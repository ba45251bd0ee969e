"""Takes snapshots on a schedule. The jobs are the ``snapshot`` sections of /etc/pve/jobs.cfg::

    snapshot: auto
        schedule hourly
        all 1
        prune-snapshots keep-last=3,keep-hourly=24,keep-daily=7

They choose their guests as backup jobs do, and have the same rules of retention. Each node runs the jobs for
its own guests. A snapshot names its job in its own section, so it expires wherever its guest has moved.
"""

from kvorum.api.tasks.scheduler import jobs_of_type
from kvorum.core.sections import Section
from kvorum.store import Store

JOB_TYPE = "snapshot"
RULES_KEY = "prune-snapshots"


def snapshot_jobs(store: Store) -> dict[str, Section]:
    """Returns the snapshot jobs by their ids."""
    return jobs_of_type(store, JOB_TYPE)
