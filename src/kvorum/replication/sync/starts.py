"""Decides whether a starting VM can join its synchronous replica at once, without a run."""

from __future__ import annotations

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.replication.records import primary
from kvorum.replication.records.config import Job
from kvorum.replication.records.obstacles import session_keys
from kvorum.replication.sync.session import Base
from kvorum.replication.transfer.source import Sender, bitmap_prefix, replicated

JOIN_S = 5.0
"""How long a start waits for the replica. The VM then boots alone, and catches up."""


async def base_of(manager: GuestManager, sender: Sender, job: Job, session: str) -> Base | None:
    """Returns how a VM joins that has not run since its replica lacked nothing. Raises ``KvorumError``.

    ``session`` is the one in which the VM has stopped, or "" for a marked replica. Both only promise the
    flushed writes. The tracker knows whether the end was orderly, and whether anything has written since.
    """
    store, config = manager.store, manager.registry.config(job.vmid)
    disks = replicated(config, manager.storages)
    if not session_keys(config, disks):
        return None
    point, record = str(await sender.call(job, "base")), await manager.starter.tracker.record(job.vmid)
    for key in session_keys(config, disks):
        track = record.disks.get(key)
        changes = track.since.get(f"{bitmap_prefix(job.id)}.{point}") if track and track.period else None
        if record.doubt or changes is None or (changes.packed and not session):
            return None
    ids = {key: disk_ids.of(disk_ids.read(store, job.vmid), disk.file).id for key, disk in disks.items()}
    return Base(job, point, ids, primary.epoch_of(store, job.vmid), session)
