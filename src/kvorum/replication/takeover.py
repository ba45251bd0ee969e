"""Takes over a guest from a lost node, using the newest restore point of the guest's replica on this node.

The replica's volumes become the guest's disks and keep their names. One store transaction moves the guest's
configuration to this node and points its disks at these volumes. This transaction is the commit point of the
takeover.

The replica's record is removed only afterwards. Its removal can't harm the guest, because removing a replica
skips every volume that a guest's configuration refers to.
"""

from __future__ import annotations

import time
from dataclasses import replace

import msgspec

from kvorum.core.ids import VolumeId
from kvorum.guests import GuestConfig, GuestManager, config_path, owners
from kvorum.guests.config import Disk
from kvorum.guests.config.references import replaced
from kvorum.guests.fit import Guest, Node, ReplicaDisk, Verdict, Way, judge, offers
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.hibernate.state import awake
from kvorum.guests.registry import missing_folders
from kvorum.guests.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.interface import TaskLog
from kvorum.replication import failover
from kvorum.replication.failover import Failover
from kvorum.replication.replica import Point, Replica, same_guest
from kvorum.replication.replicas import ReplicationError
from kvorum.replication.target import Receiver
from kvorum.storage import Storages, convert
from kvorum.store import Expect, Rename, Store, Write
from kvorum.store import Operation as StoreOperation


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

        def is_local(disk: Disk) -> bool:
            return disk.volume is not None and not storages.config().get(disk.volume.storage).shared

        before = GuestConfig.parse(vmid, file.text, file.path)
        if not same_guest(replica, failover.Needs(failover.identity(before), {}, failover.uuid_of(before))):
            raise ReplicationError(
                f"the replica of job {job} is of another VM that had the id {vmid}, or the VM's SMBIOS UUID "
                f"has changed; to use it anyway, make a new VM from it: pvesr clone {job} NEWID"
            )
        verdict = PointJudge(store, replica).verdict(before, old_node, point)
        after = verdict.config.edit(failover.new_vmgenid_setting(store, verdict.config))
        # The administrator accepts a missing disk, and can repair any other obstacle before the start.
        left_out = {finding.key for finding in verdict.lost}
        for finding in (*verdict.lost, *(f for f in verdict.obstacles if not f.key or f.key not in left_out)):
            log.warn(str(finding))
        for volume in point.disks.values():
            await receiver.replicas.roll_back_volume(replica, volume, point)
        async with unfinished.operation(vmid, "take over from replica", log=log) as operation:
            tpm_state = after.disks.get("tpmstate0")
            if tpm_state is not None and tpm_state.volume is not None and is_local(tpm_state):
                raw = await raw_tpm_state(storages, vmid, tpm_state.volume, operation)
                after = replaced(after, tpm_state.volume, raw, tpm_state.size_bytes or 0)
            source, target = config_path(old_node, vmid), config_path(node, vmid)
            operations: list[StoreOperation] = [
                Rename(source, target),
                Write.of(target, after.document.render()),
            ]
            if needs := failover.needs(before, failover.read_shared_storages(store)):
                record = Failover(
                    vmid=vmid, job=job, source=old_node, target=node, at=point.at, lost_s=0.0, settled=True,
                    guest=failover.identity(after), volumes=needs.disks, uuid=needs.uuid,
                )  # fmt: skip
                operations.append(Write(failover.path(vmid), msgspec.json.encode(record)))
            await store.transact([*missing_folders(store, node), *operations], [Expect.of(file)], who=who)
        log.line(
            f"VM {vmid} is now on node '{node}', as it was at "
            f"{time.strftime('%F %T', time.localtime(point.at))}"
        )
    return point.at


async def raw_tpm_state(
    storages: Storages, vmid: int, volume: VolumeId, operation: VolumeOperation
) -> VolumeId:
    """Returns the volume with the guest's TPM state in raw format, the only format that swtpm supports.

    If ``volume`` is already raw, it is returned. Otherwise, it is copied to a new raw volume.
    """
    kind = storages.of(volume)
    if kind.format(volume) == "raw":
        return volume
    new = await kind.allocate(vmid, await kind.size(volume), "raw", on_reserve=operation.record_volume)
    async with (
        storages.volumes.open(volume, "a failover") as source,
        storages.volumes.writing(new, "a failover") as target,
    ):
        await convert(source.path, source.format, target.as_target())
    return new


class PointJudge:
    """Judges guests of a lost node against the restore points of a replica on this node."""

    def __init__(self, store: Store, replica: Replica) -> None:
        file = store.read("storage.cfg")
        self._storages = failover.storage_entries(file.text if file is not None else "")
        self._node = Node(store.node, offers.of_node(store, store.node))
        self._sizes = dict(replica.volumes.values())

    def verdict(self, config: GuestConfig, lost_node: str, point: Point) -> Verdict:
        """Returns the verdict. Its configuration uses the restore point's volumes, and has no lock."""
        disks = {key: ReplicaDisk(volume, self._sizes.get(volume, 0)) for key, volume in point.disks.items()}
        guest = Guest(config, lost_node, self._storages)
        verdict = judge(guest, replace(self._node, replica=disks), Way.FAILOVER)
        return replace(verdict, config=awake(verdict.config))
