"""Stands in for the record of copies while a node has Kvorum 0.3, and until the record is first written.

Such a node changes a guest's primary without writing the record. So no record is stored until all nodes have
the feature ``COPY_RECORDS``. Meanwhile, ``derived`` reads the primary from the traces that 0.3 leaves, and
``with_nodes`` leaves the same traces. A derived record has the epoch 0, as the runs of 0.3 have.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from kvorum.core.features import COPY_RECORDS
from kvorum.guests import disk_ids
from kvorum.guests.disk_ids import DiskId, Ids
from kvorum.guests.registry import Registry
from kvorum.replication.copies import failover
from kvorum.replication.copies.record import Copy, Record, Role
from kvorum.replication.copies.survey import KeptCopy, Survey
from kvorum.replication.jobs.config import jobs_of
from kvorum.store import Store
from kvorum.store.node_versions import node_versions


def is_over(store: Store) -> bool:
    """Returns whether all nodes write the record."""
    return node_versions(store).all_have(COPY_RECORDS)


def turns_jobs_itself(store: Store, node: str) -> bool:
    """Returns whether a node has 0.3, which releases a promoted replica only while its job is not turned."""
    return not node_versions(store).has(node, COPY_RECORDS)


def derived(store: Store, vmid: int, *, has_copies: bool = False) -> Record | None:
    """Returns the record that a guest would have, or ``None`` if it needs none.

    ``has_copies`` says that the caller knows of a copy, although the guest may have no job any more.
    """
    jobs, failovers = jobs_of(store, vmid), failover.chain(failover.read(store, vmid))
    if not (jobs or failovers or has_copies) or (owner := Registry(store).owner(vmid)) is None:
        return None
    sources = {job.source for job in jobs} & {*store.membership.nodes}
    # Without a job, 0.3 starts a guest from disks that were copied by hand, and no run corrects the traces.
    traced = _traced_primary(store, vmid) if jobs or failovers else ""
    primary = traced or (owner if owner in sources else min(sources, default=owner))
    record = Record(primary)
    for job in (job for job in jobs if job.target != primary):
        record = record.listing(Copy(job.target, job.id, Role.REPLICA))
    for each in (each for each in reversed(failovers) if each.settled):
        record = record.branched(each.at)
        if each.volumes:
            record = record.listing(Copy(each.source, each.last_state, Role.KEPT))
    return record


def _traced_primary(store: Store, vmid: int) -> str:
    """Returns the primary's node according to a pending failover or the disks' ids, or "".

    A migration of 0.3 writes the ids in its commit, but turns the jobs later.
    """
    if (pending := failover.unfinished(store, vmid)) is not None:
        return pending.source
    sources = {job.source for job in jobs_of(store, vmid)} - {""}
    ids = (disk_ids.read(store, vmid) or {}).values()
    nodes = {id.node for id in ids if not sources or sources & {id.node, id.left}} & {*store.membership.nodes}
    return nodes.pop() if len(nodes) == 1 else ""


def may_arrive_untraced(store: Store, vmid: int) -> bool:
    """Returns whether a migration of 0.3 would leave no trace, because the guest's disks have no ids yet."""
    return not any(id.id or id.node for id in (disk_ids.read(store, vmid) or {}).values())


def with_nodes(ids: Ids, volumes: Collection[str], old: str, new: str) -> Ids:
    """Returns the ids with the trace of a promotion from node ``old`` to node ``new``."""
    traced = {**dict.fromkeys(volumes, DiskId()), **ids}
    return {volume: replace(id, node=new, left=old if old != new else "") for volume, id in traced.items()}


def without_nodes(ids: Ids) -> Ids:
    """Returns the ids without traces. They would become false, because no promotion updates them any more."""
    return {volume: replace(id, node="", left="") for volume, id in ids.items()}


def endangered_jobs(survey: Survey, copy: KeptCopy) -> dict[str, str]:
    """Returns the jobs that might overwrite a newer or different replica once the guest uses ``copy``.

    Each job's id is mapped to the reason. A target with 0.3 would not keep such a replica as a last state.
    """
    reasons = {}
    for job in survey.jobs:
        if job.disabled or job.removing or job.target in (copy.node, survey.primary):
            continue
        if (holding := survey.holdings.get(job.target)) is None:
            reasons[job.id] = f"node '{job.target}' does not answer, and may have a newer replica"
            continue
        for other in holding.copies:
            differs = other.at > copy.at or other.source != copy.source
            if (other.kind, other.job) == ("replica", job.id) and differs:
                reasons[job.id] = f"its next run would overwrite {other.describe(survey.now)}"
    return reasons
