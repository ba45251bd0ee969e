"""Takes over a guest from a lost node, using the newest restore point of the guest's replica on this node.

This module checks the administrator's request. ``switch`` does the work.
"""

from __future__ import annotations

from kvorum.guests import GuestConfig, GuestManager, config_path, owners
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.interface import TaskLog
from kvorum.replication import failover
from kvorum.replication.failover import Failover
from kvorum.replication.replica import same_guest
from kvorum.replication.replicas import ReplicationError
from kvorum.replication.switch import LocalCopy, Switch
from kvorum.replication.target import Receiver
from kvorum.storage import Storages


async def take_over(
    manager: GuestManager,
    storages: Storages,
    unfinished: Unfinished,
    receiver: Receiver,
    job: str,
    who: str,
    log: TaskLog,
) -> float:
    """Move a replication job's guest to this node, in the state of its newest restore point.

    Returns the time of the restore point. The caller must have made sure that the guest is not running
    anywhere. Raises ``KvorumError``. After an error, it is safe to call this again.
    """
    store, node = manager.store, manager.store.node
    vmid = int(job.partition("-")[0])
    async with manager.gate.hold(Operation(Kind.TAKE_OVER, vmid, Origin.USER)), receiver.exclusive(job):
        replica = await receiver.replicas.current(job)
        point = replica.newest if replica is not None else None
        if replica is None or point is None:
            raise ReplicationError(f"node '{node}' has no restore point of replication job {job}")
        old_node = owners(store.guests()).get(vmid)
        if old_node == node:
            raise ReplicationError(f"VM {vmid} is already on node '{node}'")
        file = store.read(config_path(old_node, vmid)) if old_node else None
        if old_node is None or file is None:
            raise ReplicationError(f"VM {vmid} no longer exists")
        await manager.check_not_elsewhere(vmid)

        before = GuestConfig.parse(vmid, file.text, file.path)
        if not same_guest(replica, failover.Needs(failover.identity(before), {}, failover.uuid_of(before))):
            raise ReplicationError(
                f"the replica of job {job} is of another VM that had the id {vmid}, or the VM's SMBIOS UUID "
                f"has changed; to use it anyway, make a new VM from it: pvesr clone {job} NEWID"
            )
        needs = failover.read_needs(store, before)
        record = Failover(
            vmid=vmid, job=job, source=old_node, target=node, at=point.at, lost_s=0.0,
            volumes=needs.disks if needs else {}, uuid=failover.uuid_of(before),
        )  # fmt: skip
        switch = Switch(manager, storages, unfinished, receiver)
        record = await switch.run(file, LocalCopy.of_replica(replica), record, who=who, log=log)
        await switch.tidy(record, log)
    return point.at
