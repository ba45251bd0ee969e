"""Says what has become of the guests of a failed node: which were rescued, at what loss, and what is left.

    for rescue in Rescues(store).all():
        print(rescue["vmid"], rescue["source"], rescue.get("lost"))

A guest is listed until its failed node is back, and has a replica of the guest again if a job is to make one.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NotRequired, TypedDict

from kvorum.core.errors import KvorumError
from kvorum.guests.model.registry import owners
from kvorum.ha.status.guest_states import GuestStates
from kvorum.replication.records import failover
from kvorum.replication.records.config import Job, jobs, jobs_of
from kvorum.replication.records.freshness import Freshness, Neglect, Unusable
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.record import Failover
from kvorum.storage import StorageConfig
from kvorum.storage.config import FILE as STORAGES
from kvorum.store import Store


class Spare(TypedDict):
    """A replication job that would give the guest a replica now."""

    id: str
    target: str
    like: str
    """The job whose settings suit the new one."""


class Rescue(TypedDict):
    """A guest whose node has failed. If ``node`` is still ``source``, the guest waits there, and has a
    ``replica`` to start from. At most one of ``replica``, ``filling`` and ``awaits`` is set.
    """

    vmid: int
    source: str
    """The node that has failed."""
    node: str
    """The node that has the guest now."""
    lost: NotRequired[int]
    """At most this many seconds of writes are lost. Missing if the guest has kept its disks."""
    damaged: NotRequired[bool]
    """Set if only a disk on ``source`` has failed."""
    replica: NotRequired[str]
    """The node with the guest's newest usable replica."""
    filling: NotRequired[str]
    """The node whose replica is being made, or is catching up."""
    percent: NotRequired[int]
    """How far the replica on ``filling`` has caught up."""
    awaits: NotRequired[str]
    """The offline node without which the guest has no replica."""
    spare: NotRequired[Spare]


class Rescues:
    """Reads the rescues from the store's memory. It caches what it parses."""

    def __init__(self, store: Store) -> None:
        self._store, self._ha, self._freshness = store, GuestStates(store), FreshnessReader(store)

    def all(self) -> list[Rescue]:
        """Returns the rescued guests, and the guests of offline nodes that have a usable replica."""
        store, membership = self._store, self._store.membership
        offline = set(membership.nodes) - {store.node, *membership.online}
        records = {record.vmid: record for record in failover.completed(store) if not record.is_voluntary}
        if not offline and not records:
            return []
        recovered, rescues = self._ha.recovered(), []
        nodes = owners(store.guests())
        stranded = self._freshness.of_each([vmid for vmid, node in nodes.items() if node in offline])
        for vmid, node in nodes.items():
            if node in offline:
                waiting = Rescue(vmid=vmid, source=node, node=node)
                if "replica" in (waiting := _with_replica(waiting, stranded[vmid])):
                    rescues.append(waiting)
            elif (record := records.get(vmid)) and recovered.get(vmid, record.source) == record.source:
                is_left = record.source in offline or _replicates_to(store, vmid, record.source)
                rescues += [self._from_replica(record, node)] if is_left and node != record.source else []
            elif recovered.get(vmid) in offline and not failover.pending(store, vmid):
                rescues.append(Rescue(vmid=vmid, source=recovered[vmid], node=node))
        return rescues

    def _from_replica(self, record: Failover, node: str) -> Rescue:
        rescue = Rescue(vmid=record.vmid, source=record.source, node=node, lost=record.lost_whole_s)
        if record.damaged:
            rescue["damaged"] = True
        rescue = _with_replica(rescue, self._freshness.of(record.vmid))
        if "awaits" in rescue and (
            spare := _spare(jobs_of(self._store, record.vmid), self._fit(record, node))
        ):
            rescue["spare"] = spare
        return rescue

    def _fit(self, record: Failover, node: str) -> list[str]:
        """Returns the other online nodes that have the guest's storages, those with fewer replicas first."""
        store, file = self._store, self._store.read(STORAGES)
        try:
            entries = StorageConfig.parse(file.text).entries if file else ()
        except KvorumError:
            return []
        needed = {volume.partition(":")[0] for volume in record.volumes.values()}
        targets = [job.target for job in jobs(store).values()]
        fit = (
            other
            for other in store.membership.online
            if other != node and all(entry.available_on(other) for entry in entries if entry.id in needed)
        )
        return sorted(fit, key=lambda other: (targets.count(other), other))


def _replicates_to(store: Store, vmid: int, node: str) -> bool:
    return any(job.target == node and not (job.disabled or job.removing) for job in jobs_of(store, vmid))


def _with_replica(rescue: Rescue, replicas: Collection[Freshness]) -> Rescue:
    """Adds the best that can be said about the guest's replicas."""
    kept = [each for each in replicas if each.neglect in (None, Neglect.FAILING, Neglect.OVERDUE)]
    is_waiting = rescue["node"] == rescue["source"]  # any replica is better than none
    if usable := [each for each in (replicas if is_waiting else kept) if each.usable]:
        return rescue | {"replica": max(usable, key=lambda each: each.at).node}
    for each in kept:
        if each.unusable is not Unusable.TARGET_OFF and each.catching_up is not None:
            return rescue | {"filling": each.node, "percent": each.catching_up}
        if each.unusable is not Unusable.TARGET_OFF and each.neglect is None:
            return rescue | {"filling": each.node}
    absent = [each.node for each in kept if each.unusable is Unusable.TARGET_OFF]
    return rescue | {"awaits": absent[0]} if absent else rescue


def _spare(guest_jobs: Sequence[Job], fit: Sequence[str]) -> Spare | None:
    taken, ids = {job.target for job in guest_jobs}, {job.id for job in guest_jobs}
    target = next((node for node in fit if node not in taken), None)
    if target is None:
        return None
    free = (f"{guest_jobs[0].vmid}-{number}" for number in range(len(ids) + 1))
    return Spare(id=next(id for id in free if id not in ids), target=target, like=guest_jobs[0].id)
