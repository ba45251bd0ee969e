"""Keeps the record of the guests' past backups, and sends one notification about each overdue backup."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Sequence

from kvorum.backup.jobs import backup_jobs, coverage
from kvorum.backup.jobs.overdue import FILE, BackupState, decode, encode, overdue, updated_states
from kvorum.core.sections import Section
from kvorum.guests import owners, read_records
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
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


def register(conditions: Conditions, store: Store) -> None:
    """Register the periodic check that sends notifications about overdue backups."""

    async def check(notified: Collection[str], now: float) -> Collection[str]:
        await _update(store, now)
        return {str(vmid) for vmid in overdue_now(store, now)}

    conditions.add("backup-overdue", check, lambda vmids: _event(store, vmids))


async def _update(store: Store, now: float) -> None:
    """Record which guests the jobs cover now."""

    def change(edit: Edit) -> None:
        owner_of, file = owners(store.guests()), edit.original(FILE)
        covered = coverage.covered(backup_jobs(store).values(), owner_of, edit.text("user.cfg"))
        before = decode(file.data) if file is not None else {}
        if (updated := updated_states(before, covered, owner_of, now)) != before:
            edit.write(FILE, encode(updated))

    await edit_files(store, change, who="root@pam")


def _event(store: Store, vmids: Sequence[str]) -> Event:
    states, owner_of = last_backups(store), owners(store.guests())
    names = {guest.vmid: guest.name for guests in read_records(store).values() for guest in guests}
    guests = []
    for vmid in map(int, vmids):
        last_good = states.get(vmid, BackupState()).last_success
        last = time.strftime("%Y-%m-%d %H:%M", time.localtime(last_good)) if last_good else ""
        guests.append({"vmid": vmid, "name": names.get(vmid) or "", "node": owner_of.get(vmid), "last": last})
    return Event("backup-overdue", "warning", {}, {"guests": guests})
