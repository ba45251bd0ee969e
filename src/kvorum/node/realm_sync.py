"""Runs the jobs in jobs.cfg that sync a realm's users and groups from LDAP or Active Directory.

When a job is due, every node tries to record the run in /etc/pve. Only the node that succeeds starts the job.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.api.declaration import Caller, Identity, Router
from kvorum.api.tasks.scheduler import Scheduler, SharedJobStateStore
from kvorum.core.sections import Section
from kvorum.store import Store

TYPE = "realm-sync"
OPTIONS = ("realm", "scope", "remove-vanished", "enable-new")
"""The options of a job that are passed to the sync."""


def scheduler(store: Store, router: Router, caller: Caller) -> Scheduler:
    """Returns the scheduler for realm-sync jobs. It catches up on missed runs."""

    async def start(job: Section) -> None:
        await start_job(router, caller, job.options)

    return Scheduler(store, TYPE, SharedJobStateStore(store), start, repeat_missed=True)


async def start_job(router: Router, caller: Caller, options: Mapping[str, str]) -> None:
    """Start a job's sync as a task on this node. Raises ``KvorumError`` if the realm can't be synced."""
    pairs = [(name, options[name]) for name in OPTIONS if name in options and name != "realm"]
    match = router.match("POST", f"/access/domains/{options.get('realm', '')}/sync")
    await caller.call(match, Identity("root@pam"), pairs)
