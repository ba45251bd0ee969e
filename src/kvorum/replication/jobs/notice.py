"""Creates notifications about replication jobs that keep failing and replicas that don't boot.

Does no I/O.
"""

from __future__ import annotations

import time

from kvorum.notifications import Event
from kvorum.replication.jobs import schedule
from kvorum.replication.records.config import Job

NOTIFY_AT_FAILURES = 4
"""The number of consecutive failures at which a notification is sent.

The first three failures only cause retries, after 5, 10 and 20 seconds.
"""


def failed(job: Job, guest: str, state: schedule.Job, node: str, point: float) -> Event | None:
    """Returns the event for a failed run, or ``None`` if no notification is due.

    ``point`` is the time of the newest restore point that the target announces, or 0.
    """
    is_news = state.own_failures == NOTIFY_AT_FAILURES and state.excuse is None
    if not is_news and state.failures != NOTIFY_AT_FAILURES:
        return None
    synced = max(point, state.last_sync)
    last = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(synced)) if synced else ""
    return Event(
        "replication",
        "error",
        {"hostname": node, "job-id": job.id},
        {"job": job.id, "vmid": job.vmid, "source": node, "target": job.target, "error": state.error,
         "last-sync": last, "guest-id": job.vmid, "job-target": job.target, "failure-count": state.failures,
         "next-sync": state.due, "guest": guest},
        follows="" if is_news else job.target,
    )  # fmt: skip


def boot_failed(job: Job, node: str, error: str) -> Event:
    """Returns the event for a replica's failed boot test on ``node``."""
    return Event(
        "replica-boot-test",
        "error",
        {"hostname": node, "job-id": job.id},
        {"job": job.id, "vmid": job.vmid, "node": node, "error": error},
    )
