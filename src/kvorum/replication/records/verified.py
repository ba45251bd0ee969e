"""Stores how far each job's verification is, and what it has found, in the file ``verified/VMID``.

The file is in the store, so a verification goes on after a restart, and on the guest's next node.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from kvorum.api.tasks.schedule import next_run
from kvorum.core import lenient
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.model.registry import Registry
from kvorum.replication.records.config import Job, jobs
from kvorum.store import Edit, Store, edit_files

FOLDER = "verified"

REPLICA_DIFFERED = ProblemType(
    "replica-differed",
    Severity.WARNING,
    values="vmid job target disks",
    message="A verification found that {guest} and its replica on node {target} differed in {disks}.",
    remedy="Check both nodes' storages. The job keeps that replica, and then makes a correct one.",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="replication.md",
)
REPLICA_NOT_VERIFIED = ProblemType(
    "replica-not-verified",
    Severity.WARNING,
    values="vmid job target reason",
    message="The replica of {guest} on node {target} can't be verified: {reason}.",
    remedy="Mend the cause, and run 'pvesr verify {job}'.",
    view=View(guest="replication", datacenter="replication"),
    manual="replication.md",
    note="After three failures.",
)


class Entry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The verifications of one job. It is stored, so fields may only be added. Times are in Unix seconds."""

    since: float = 0.0
    """When the job was first seen."""
    at: float = 0.0
    """When the last verification ended."""
    positions: Mapping[str, int] | None = None
    """The offset up to which each disk is verified, while a verification is under way."""
    is_routine: bool = False
    """Is set with ``positions``. Otherwise Kvorum 0.6 and ``workflows.upgrade`` distrust the replica."""
    damage: Mapping[str, str] = {}
    """A packed superset of each disk's blocks that differ, until they are mended."""
    is_kept: bool = False
    """Whether the target has kept the state with this damage."""
    error: str = ""
    """Why the scheduled verification keeps failing."""

    def is_due(self, job: Job, now: float) -> bool:
        """Returns whether a verification should begin or go on."""
        if self.damage or job.verify is None:
            return bool(self.damage)
        due_at = next_run(job.verify, self.at or self.since or now)
        return self.positions is not None or (due_at is not None and due_at <= now)


def read(store: Store, job: Job) -> Entry:
    """Returns a job's entry."""
    file = store.read(f"{FOLDER}/{job.vmid}")
    return _parse(file.text if file else "").get(job.id, Entry())


async def update(store: Store, job: Job, **fields: object) -> None:
    """Change fields of a job's entry. Raises ``KvorumError``."""
    await edit_files(store, lambda edit: change(edit, job.vmid, job.id, **fields), who="root@pam")


def change(edit: Edit, vmid: int, job: str, **fields: object) -> None:
    """Like ``update``, as part of an edit."""
    entries = _parse(edit.text(path := f"{FOLDER}/{vmid}"))
    entries[job] = msgspec.structs.replace(entries.get(job, Entry()), **fields)
    _write(edit, path, entries)


def with_removed(store: Store) -> list[str]:
    """Returns the paths of the files that have an entry of a job that no longer exists."""
    files = (store.read(f"{FOLDER}/{name}") for name in store.names(FOLDER))
    return [file.path for file in files if file and _parse(file.text).keys() - jobs(store).keys()]


async def forget_removed(store: Store) -> None:
    """Delete the entries of the jobs that no longer exist. Raises ``KvorumError``."""

    def forget(edit: Edit) -> None:
        for path in with_removed(store):
            _write(edit, path, _parse(edit.text(path)))

    await edit_files(store, forget, who="root@pam")


async def find_problems(store: Store) -> list[Problem]:
    """Returns the unmended differences and the failing verifications of this node's guests."""
    registry, problems = Registry(store), []
    for job in (job for job in jobs(store).values() if not job.removing and registry.exists(job.vmid)):
        entry, label = read(store, job), registry.label(job.vmid)
        problems += [_differed(job, label, ", ".join(entry.damage))] if entry.damage else []
        problems += [_failed(job, label, entry.error)] if entry.error and job.verify else []
    return problems


def _differed(job: Job, label: str, disks: str) -> Problem:
    return REPLICA_DIFFERED.at(
        Object.guest(job.vmid), vmid=job.vmid, job=job.id, target=job.target, disks=disks, guest=label
    )


def _failed(job: Job, label: str, reason: str) -> Problem:
    return REPLICA_NOT_VERIFIED.at(
        Object.guest(job.vmid), vmid=job.vmid, job=job.id, target=job.target, reason=reason, guest=label
    )


def _write(edit: Edit, path: str, entries: Mapping[str, Entry]) -> None:
    if wanted := {id: entry for id, entry in entries.items() if id in jobs(edit.store)}:
        edit.update(path, msgspec.json.encode(wanted).decode())
    else:
        edit.delete(path)


def _parse(text: str) -> dict[str, Entry]:
    return lenient.from_json(text, dict[str, Entry]) or {}
