"""Derives the record of a guest that has no valid one, because it is damaged or a job was written by hand."""

from __future__ import annotations

from kvorum.guests.model.registry import Registry
from kvorum.replication.records.config import jobs_of
from kvorum.replication.records.record import Copy, Record, Role
from kvorum.store import Store


def record(store: Store, vmid: int, *, has_copies: bool = False) -> Record | None:
    """Returns the record that a guest would have, or ``None`` if it needs none.

    ``has_copies`` says that the caller knows of a copy, although the guest may have no job any more.
    """
    if not (has_copies or jobs_of(store, vmid)) or not (node := primary_node(store, vmid)):
        return None
    return with_primary(store, vmid, node)


def primary_node(store: Store, vmid: int) -> str:
    """Returns the node with a guest's primary according to its jobs, or "" if the guest does not exist."""
    if (owner := Registry(store).owner(vmid)) is None:
        return ""
    sources = {job.source for job in jobs_of(store, vmid)} & {*store.membership.nodes}
    return owner if owner in sources else min(sources, default=owner)


def with_primary(store: Store, vmid: int, node: str) -> Record:
    """Returns the record with the primary on ``node``, and with a replica on each other target of a job."""
    result = Record(node)
    for job in jobs_of(store, vmid):
        if job.target != node:
            result = result.listing(Copy(job.target, job.id, Role.REPLICA))
    return result
