"""Declares jobs.cfg, whose backup jobs name nodes and guests, and the files with the state of jobs."""

from __future__ import annotations

from kvorum.api.tasks import scheduler
from kvorum.backup import job_checks as checks
from kvorum.backup.guest_jobs import GUEST_JOBS, without
from kvorum.backup.jobs import overdue, owners
from kvorum.backup.options import AUTO
from kvorum.core import plain_text
from kvorum.store.cluster_files import ClusterFile, Listed, NodeOptions, RemovedGuest, change_sections

_LISTS = ("/cluster/backup", "/cluster/jobs/realm-sync", "/kvorum/snapshot-jobs")
_NODE = NodeOptions(
    ("node",),
    "job '{id}' ran only on node '{node}' and was disabled",
    parse=scheduler.GUARDS.parse,
    orphan=lambda job: scheduler.GUARDS.changed(job, {"enabled": "0"}, {"node"}),
)
_SECOND_NODE = NodeOptions(
    ("second-node",),
    "job '{id}' had its second place on node '{node}', and now chooses another node",
    parse=scheduler.GUARDS.parse,
    orphan=lambda job: scheduler.GUARDS.changed(job, {"second-node": AUTO}),
)


def _remove_from_jobs(text: str, guest: RemovedGuest) -> str:
    """End a guest's exclusions, which the next guest with its id must not inherit.

    A purged guest also leaves the jobs that name it. A job left without guests is deleted.
    """
    keys = ("vmid", "exclude") if guest.purge else ("exclude",)
    return change_sections(
        text,
        lambda job: without(job, guest.vmid, keys) if job.type in GUEST_JOBS else job,
        scheduler.GUARDS.parse,
    )


def _remove_state(text: str, guest: RemovedGuest) -> str:
    states = overdue.decode(plain_text.encode(text))
    return text if states.pop(guest.vmid, None) is None else overdue.encode(states).decode()


FILES = (
    ClusterFile(
        scheduler.FILE,
        check=checks.problems,
        lists=tuple(Listed(path + one, "id") for path in _LISTS for one in ("", "/{id}")),
        report=str,
        rename_node=lambda text, old, new: _SECOND_NODE.rename(_NODE.rename(text, old, new), old, new),
        remove_node=lambda text, node: _SECOND_NODE.remove(_NODE.remove(text, node), node),
        remove_guest=_remove_from_jobs,
    ),
    ClusterFile(checks.CRON_FILE, check=checks.cron_problems),
    ClusterFile(scheduler.SHARED_FILE),
    ClusterFile(overdue.FILE, remove_guest=_remove_state),
    ClusterFile(owners.FILE),
)
