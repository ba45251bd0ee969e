"""Finds the backup jobs, which are the ``vzdump`` sections of /etc/pve/jobs.cfg.

Each node runs the jobs for its own guests.
"""

from kvorum.api.tasks.scheduler import jobs_of_type
from kvorum.core.sections import Section
from kvorum.store import Store

JOB_TYPE = "vzdump"


def backup_jobs(store: Store) -> dict[str, Section]:
    """Returns the backup jobs by their ids."""
    return jobs_of_type(store, JOB_TYPE)
