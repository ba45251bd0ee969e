"""Lists and removes the replicas on this node that no job keeps fresh any more."""

from __future__ import annotations

import asyncio
import time

from kvorum.guests import GuestConfig, config_path, owners
from kvorum.guests.leftovers import Keeper, Leftover
from kvorum.replication.copies import failover, primary
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.jobs.config import jobs
from kvorum.replication.transfer import contents
from kvorum.replication.transfer.replica import Replica, same_guest
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver
from kvorum.store import Store


class JoblessReplicas(Keeper):
    """The replicas of jobs that were deleted with ``--keep`` or ``--force``, or that have another target."""

    def __init__(self, store: Store, receiver: Receiver, inventory: Inventory) -> None:
        self._store, self._receiver, self._inventory = store, receiver, inventory

    async def find(self) -> list[Leftover]:
        replicas = await asyncio.to_thread(self._receiver.replicas.all)
        return [
            Leftover(kind="replica", vmid=replica.vmid, why=await self._describe(replica))
            for replica in replicas
            if not self._obstacle(replica) or self._has_lost_its_guest(replica)
        ]

    def _has_lost_its_guest(self, replica: Replica) -> bool:
        """Returns whether a replica's job is still there, although the guest's configuration was deleted."""
        job = jobs(self._store).get(replica.job)
        return job is not None and not job.removing and replica.vmid not in owners(self._store.guests())

    async def remove_replica(self, job: str, *, force: bool) -> None:
        """Remove a replica that has no job. Raises ``KvorumError``.

        A replica that may be the guest's last copy is removed only with ``force``.
        """
        await self._check(job, force=force)  # before ``exclusive`` interrupts a run
        async with self._receiver.exclusive(job):
            vmid = int(job.partition("-")[0])
            node = primary.node_of(self._store, vmid)
            await self._check(job, force=force)
            async with primary.removing(self._store, vmid, job, node):
                await self._receiver.discard(job)

    async def _check(self, job: str, *, force: bool) -> None:
        replica = await self._receiver.replicas.current(job)
        if replica is None:
            raise ReplicationError(
                f"node '{self._store.node}' has no replica of job '{job}': it does not exist; "
                "see 'pvesr replicas'"
            )
        if obstacle := self._obstacle(replica):
            raise ReplicationError(obstacle)
        if not force and (doubt := await self._doubt(replica)):
            raise ReplicationError(
                f"the replica of job '{job}' may be the last copy of VM {replica.vmid}, because {doubt}; "
                f"save it with 'pvesr clone {job} NEWID', or remove it anyway with --force 1"
            )

    def _obstacle(self, replica: Replica) -> str:
        """Returns why a replica is still needed, or "" if it is not."""
        job = jobs(self._store).get(replica.job)
        if job is not None and job.target == self._store.node:
            return f"job '{job.id}' uses this replica; remove both with 'pvesr delete {job.id}'"
        if failover.pending(self._store, replica.vmid):
            return f"VM {replica.vmid} is failing over and may need this replica; try again when it runs"
        return ""

    async def _doubt(self, replica: Replica) -> str:
        """Returns why the guest's own disks may be gone, or "" if its node has them."""
        vmid, node = replica.vmid, owners(self._store.guests()).get(replica.vmid)
        if not replica.points:
            return ""
        if node is None or (file := self._store.read(config_path(node, vmid))) is None:
            return "this VM no longer exists"
        config = GuestConfig.parse(vmid, file.text, file.path)
        needs = contents.Needs(contents.identity(config), {}, contents.uuid_of(config))
        if not same_guest(replica, needs) or self._receiver.is_earlier(replica):
            return "another VM has this id now"
        if not self._store.membership.is_online(node):
            return f"its node '{node}' is offline"
        return await self._inventory.doubt(vmid)

    async def _describe(self, replica: Replica) -> str:
        point = replica.newest
        moment = f" as of {time.strftime('%F %T', time.localtime(point.at))}" if point else ""
        text = f"no job updates this node's replica of VM {replica.vmid}{moment}"
        if doubt := await self._doubt(replica):
            text += f"; it may be the last copy, because {doubt}"
            return f"{text}; to use it, run: pvesr clone {replica.job} NEWID"
        return f"{text}; to remove it, run: pvesr remove-replica {replica.job}"
