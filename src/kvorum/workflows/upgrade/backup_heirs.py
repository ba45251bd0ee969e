"""Passes the backups of Kvorum 0.6 and earlier, which have no record, to the jobs that pruned them there."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvorum.backup.jobs import backup_jobs, keepers, overdue, owners
from kvorum.core.errors import KvorumError
from kvorum.storage import StorageConfig
from kvorum.storage.config import FILE as STORAGES
from kvorum.store import Edit, Store


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields the change of the titles, if a job lacks its own."""
    if _missing(Edit(store)):
        yield lambda edit: owners.change(edit, _missing(edit))


def _missing(edit: Edit) -> dict[str, owners.Title]:
    known = owners.titles(edit.original(owners.FILE))
    jobs = [job for id, job in backup_jobs(edit.store).items() if id not in known]
    if not jobs or (file := edit.store.read(overdue.FILE)) is None:
        return {}
    try:
        storages = StorageConfig.parse(edit.text(STORAGES)).entries
    except KvorumError:
        return {}  # the next start looks again, and the backups stay until then
    states, titles = overdue.decode(file.data), {}
    for job in jobs:
        covered = {vmid: state.jobs[job.id] for vmid, state in states.items() if job.id in state.jobs}
        # A job has pruned nothing of a guest that it has never backed up.
        runs = {vmid: each for vmid, each in covered.items() if each.last_success}
        # Only an earlier release records a good backup without its order.
        if old := [each for each in runs.values() if not each.order]:
            last = max(old, key=lambda each: each.last_success)
            keeper = keepers.keeper(job, runs, storages, {"storage": last.storage})
            pruned = tuple(storage for storage, rules in keeper.rules.items() if rules)
            titles[job.id] = owners.Title(guests=tuple(sorted(runs)), first=keeper.first, pruned=pruned)
    return titles
