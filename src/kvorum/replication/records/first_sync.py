"""Keeps a guest's protection as it was, from the choice of the synchronous mode until the first sync.

The fact is ``Record.awaits_sync``.
"""

from __future__ import annotations

from kvorum.replication.records import primary
from kvorum.replication.records.config import FILE, sync_job
from kvorum.replication.records.record import Record
from kvorum.store import Edit, Store


def expect(edit: Edit, vmid: int) -> None:
    """Begin the wait in the edit that has made a job synchronous, unless the guest had such a job before."""
    edit.original(FILE)
    if sync_job(edit.store, vmid) is None:
        primary.apply(edit, vmid, Record.awaiting_sync)


def is_done(store: Store, vmid: int) -> bool:
    """Returns whether a guest has a synchronous job, and does not wait for its first sync."""
    if sync_job(store, vmid) is None:
        return False
    record = primary.stored(store, vmid)
    return record is None or not record.awaits_sync
