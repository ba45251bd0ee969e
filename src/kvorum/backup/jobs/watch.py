"""Keeps the record of the guests' past backups."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.backup.jobs import backup_jobs, coverage
from kvorum.backup.jobs.overdue import FILE, BackupState, decode, encode, overdue, updated_states
from kvorum.core.sections import Section
from kvorum.guests.model.registry import owners
from kvorum.store import Edit, Store, edit_files


def last_backups(store: Store) -> dict[int, BackupState]:
    """Returns the content of backup-state.json: a mapping from guest id to the state of its backups."""
    file = store.read(FILE)
    return decode(file.data) if file is not None else {}


def overdue_now(store: Store, now: float) -> set[int]:
    """Returns the guests whose backup is overdue."""
    users = store.read("user.cfg")
    jobs, text = backup_jobs(store).values(), users.text if users else ""
    return overdue(jobs, owners(store.guests()), text, last_backups(store), now)


def local_guests(store: Store, jobs: Iterable[Section]) -> list[int]:
    """Returns the guests of this node that the enabled ones of these jobs cover."""
    owner_of, users = owners(store.guests()), store.read("user.cfg")
    covered = coverage.covered(jobs, owner_of, users.text if users else "")
    return sorted(vmid for vmid in covered if owner_of.get(vmid) == store.node)


def answers_for(store: Store, job: Section) -> bool:
    """Returns whether this node reports the failure of a job that selects no guest, such as a lost pool's."""
    owner_of, users = owners(store.guests()), store.read("user.cfg")
    if coverage.covered([job], owner_of, users.text if users else "") & owner_of.keys():
        return False
    online = [member.name for member in store.membership.members if member.online]
    return store.node == job.options.get("node", min(online, default=store.node))


async def record_coverage(store: Store, now: float) -> None:
    """Record which guests the jobs cover now."""

    def change(edit: Edit) -> None:
        owner_of, file = owners(store.guests()), edit.original(FILE)
        covered: dict[int, list[str]] = {}
        for job in backup_jobs(store).values():
            for vmid in coverage.covered([job], owner_of, edit.text("user.cfg")):
                covered.setdefault(vmid, []).append(job.id)
        before = decode(file.data) if file is not None else {}
        if (updated := updated_states(before, covered, owner_of, now)) != before:
            edit.write(FILE, encode(updated))

    await edit_files(store, change, who="root@pam")
