"""Lists the replicas on this node that no job keeps fresh any more, for ``qm disk leftovers``."""

from __future__ import annotations

import asyncio

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.registry import owners
from kvorum.guests.operations.leftovers import Keeper, Leftover, about_copies
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import jobs
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.replicas import Replicas
from kvorum.store import Store


class JoblessReplicas(Keeper):
    """The replicas whose job is gone or has another target, and those whose guest is gone."""

    def __init__(self, store: Store, replicas: Replicas) -> None:
        self._store, self._replicas = store, replicas

    async def find(self) -> list[Leftover]:
        return [
            Leftover(kind="replica", vmid=replica.vmid, why=self._describe(replica))
            for replica in await asyncio.to_thread(self._replicas.all)
            if self._is_left_over(replica)
        ]

    def _is_left_over(self, replica: Replica) -> bool:
        if primary.is_promoted(self._store, replica):
            return False  # its record goes when the promotion is complete
        job = jobs(self._store).get(replica.job)
        if job is not None and job.target == self._store.node:
            return not job.removing and replica.vmid not in owners(self._store.guests())
        return not failover.pending(self._store, replica.vmid)

    def _describe(self, replica: Replica) -> str:
        if replica.points:
            return about_copies(replica.vmid, GuestType.of_id(self._store.guests(), replica.vmid))
        return (
            f"the replica {replica.job} was never completed; to delete it, run: pvesr delete-copy "
            f"{replica.vmid} {replica.job} --node {self._store.node}"
        )
