"""Completes a failover: switches the guest to the replicated disks on this node.

The module also tells the other nodes which replicas this node has.
"""

from __future__ import annotations

import asyncio
import contextlib
import time

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.memo import MemoEach
from kvorum.core.recovery import DaemonLog, Finisher, Pending
from kvorum.guests import GuestConfig, GuestManager, config_path
from kvorum.guests.config.references import replaced
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.snapshots import tree
from kvorum.guests.snapshots.disks import Disks
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.interface import TaskLog
from kvorum.replication import failover
from kvorum.replication.failover import Copy, Failover
from kvorum.replication.jobs import FILE, changed, jobs
from kvorum.replication.replica import Point, Replica
from kvorum.replication.replicas import ReplicationError
from kvorum.replication.takeover import PointJudge, raw_tpm_state
from kvorum.replication.target import Receiver
from kvorum.storage import Storages
from kvorum.store import Delete, Edit, Expect, File, Store, edit_files

PUBLISH_INTERVAL_S = 10.0
MIN_PUBLISH_INTERVAL_S = 1.0
"""The minimum time between two broadcasts of the replica list. Each broadcast makes work for every node."""
RETRY_S = 5.0


class Failovers:
    """Completes failovers to this node, by making each guest use the volumes of its replica."""

    def __init__(
        self, manager: GuestManager, storages: Storages, unfinished: Unfinished, receiver: Receiver
    ) -> None:
        self._manager, self._storages, self._unfinished = manager, storages, unfinished
        self._receiver = receiver
        self._store: Store = manager.store
        self._last_published: tuple[float, bytes] = (0.0, failover.encode(()))
        self._copies: MemoEach[str, Replica, Copy | None] = MemoEach(lambda job, replica: _copy(replica))
        self.finisher = Finisher(
            "failovers", self._settle_all, self._pending, asyncio.Event(), retry_s=RETRY_S
        )

    async def run(self) -> None:
        """Tell the other nodes which replicas this node has, and wake the finisher for each failover.

        Runs until it is cancelled.
        """
        wake = self._receiver.replicas.changed
        watcher = asyncio.create_task(self._watch(wake), name="failovers")
        next_publish = 0.0
        try:
            while True:
                wake.clear()
                early_s = next_publish - time.monotonic()
                if self._store.names(failover.FOLDER):
                    self.finisher.needs_recovery.set()
                if early_s <= 0:
                    next_publish = time.monotonic() + MIN_PUBLISH_INTERVAL_S
                    await self._publish()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(early_s if early_s > 0 else PUBLISH_INTERVAL_S):
                        await wake.wait()
        finally:
            watcher.cancel()

    async def _watch(self, wake: asyncio.Event) -> None:
        async for _ in self._store.watch(failover.FOLDER):
            wake.set()

    async def _publish(self) -> None:
        """Tell the other nodes which replicas this node has.

        An unchanged list is repeated every ``PUBLISH_INTERVAL_S`` seconds. An empty list is not repeated.
        """
        replicas = await asyncio.to_thread(self._receiver.replicas.all)
        self._copies.keep_only({replica.job for replica in replicas})
        data, (published_at, published) = (
            failover.encode(filter(None, map(self._copy, replicas))),
            self._last_published,
        )
        now = time.monotonic()
        if data == published and (now - published_at < PUBLISH_INTERVAL_S or data == failover.encode(())):
            return
        with contextlib.suppress(KvorumError):
            await self._store.publish(failover.KEY, data, failover.TTL_S)
            self._last_published = (now, data)

    def _copy(self, replica: Replica) -> Copy | None:
        return self._copies.of(replica.job, replica)

    def _own_records(self) -> list[Failover]:
        store = self._store
        records = failover.read_all(store)
        return [each for each in records if store.read(config_path(store.node, each.vmid)) is not None]

    async def _pending(self) -> list[Pending]:
        return [
            Pending(f"the failover of VM {record.vmid} to its replica was not completed", record.vmid)
            for record in self._own_records()
            if not record.settled and not self._manager.gate.busy(record.vmid)
        ]

    async def _settle_all(self, task_log: TaskLog | None) -> None:
        """Process the failover records of this node's guests."""
        task_log = task_log or DaemonLog()
        for record in self._own_records():
            try:
                if not record.settled:
                    await self.settle(record.vmid, task_log)
                elif await self._finish(record):
                    await self._forget(record)
                else:
                    self.finisher.needs_recovery.set()
            except KvorumError as error:
                task_log.warn(f"VM {record.vmid} can't start from its replica yet: {error}")
                self.finisher.needs_recovery.set()

    async def settle(self, vmid: int, task_log: TaskLog) -> None:
        """Switch a guest with a pending failover to its replica's disks. Raises ``KvorumError``."""
        if not failover.pending(self._store, vmid):
            return
        async with self._manager.gate.hold(
            Operation(Kind.TAKE_OVER, vmid, Origin.RECOVERY, "start from replica")
        ):
            record, node = failover.read(self._store, vmid), self._store.node
            file = self._store.read(config_path(node, vmid))
            if record is None or record.settled or record.target != node or file is None:
                return
            async with self._receiver.exclusive(record.job):
                await self._use_replica(record, file, task_log)
                await self._remove_replica(record, task_log)

    async def _finish(self, record: Failover) -> bool:
        """After a failover, remove the parts of the replica that the guest does not use.

        Normally, ``settle`` has already removed them. Returns ``False`` if the removal must be retried later.
        """
        replicas, job = self._receiver.replicas, jobs(self._store).get(record.job)
        if record.target != self._store.node or (job is not None and job.target == record.target):
            return True  # the runner removes the replica when it reverses the job's direction
        if await replicas.current(record.job) is None:
            return True
        if replicas.is_held(record.job):
            return False
        operation = Operation(Kind.CLEAN_UP, record.vmid, Origin.REPLICATION, "remove restore points")
        async with (
            self._manager.gate.hold(operation),
            self._receiver.exclusive(record.job),
        ):
            return await self._remove_replica(record, DaemonLog())

    async def _remove_replica(self, record: Failover, task_log: TaskLog) -> bool:
        """Remove the replica, except for the volumes and snapshots that now belong to the guest.

        Returns ``False`` and removes nothing while one of the replica's restore points is being read.
        """
        vmid, replicas = record.vmid, self._receiver.replicas
        replica = await replicas.current(record.job)
        if replica is None:
            return True
        if replicas.is_held(record.job):
            return False
        config = self._manager.registry.config(vmid)
        snapshots = Disks(self._storages, vmid, self._manager.running(vmid))
        for point in replica.points:
            if point.snapshot not in tree.snapshots(config):
                point_disks = {
                    key: disk for key, disk in config.disks.items() if disk.file in point.disks.values()
                }
                await snapshots.delete(point_disks, point.snapshot, task_log)
        await replicas.remove(record.job)
        return True

    async def _use_replica(self, record: Failover, file: File, task_log: TaskLog) -> None:
        vmid, replicas = record.vmid, self._receiver.replicas
        replica = await replicas.current(record.job)
        point = replica.newest if replica is not None else None
        if replica is None or point is None or not record.volumes.keys() <= point.disks.keys():
            raise ReplicationError(
                f"node '{self._store.node}' no longer has a complete replica of VM {vmid}; switch on "
                f"node '{record.source}', which has its disks"
            )
        shared = failover.read_shared_storages(self._store)
        before = GuestConfig.parse(vmid, file.text, file.path)
        judge = PointJudge(self._store, replica)
        verdict = judge.verdict(before, record.source, point)
        after = verdict.config.edit(failover.new_vmgenid_setting(self._store, verdict.config))
        for loss in verdict.lost:
            task_log.warn(str(loss))
        # A guest with a TPM doesn't get the earlier restore points as snapshots, because the TPM's state
        # may be copied to a new volume that lacks them.
        if "tpmstate0" not in point.disks:
            after = with_earlier_points(judge, after, replica, point)
        for volume in point.disks.values():
            await replicas.roll_back_volume(replica, volume, point)
        async with self._unfinished.operation(vmid, "start from replica", log=task_log) as operation:
            tpm_state = after.disks.get("tpmstate0")
            if (
                tpm_state is not None
                and tpm_state.volume is not None
                and tpm_state.volume.storage not in shared
            ):
                raw = await raw_tpm_state(self._storages, vmid, tpm_state.volume, operation)
                after = replaced(after, tpm_state.volume, raw, tpm_state.size_bytes or 0)
            await commit(self._store, record, point.at, file, after)
        moment = time.strftime("%F %T", time.localtime(point.at))
        task_log.line(f"VM {vmid} uses the disks of its replica, as they were at {moment}")

    async def _forget(self, record: Failover) -> None:
        """Remove the failover record once the guest has a complete replica again, or needs no replica."""
        vmid, store, job = record.vmid, self._store, jobs(self._store).get(record.job)
        file = store.read(config_path(store.node, vmid))
        if file is None:
            return
        if job is not None:
            needs = failover.needs(GuestConfig.parse(vmid, file.text), failover.read_shared_storages(store))
            copies = failover.decode(store.published(failover.KEY)).get(job.target, ())
            if needs is not None and failover.newest(needs, vmid, copies) is None:
                return
        record_file = store.read(failover.path(vmid))
        if record_file is not None:
            await store.transact([Delete(record_file.path)], [Expect.of(record_file)], who="root@pam")


async def commit(store: Store, record: Failover, at: float, file: File, after: GuestConfig) -> None:
    """Write the guest's new configuration, which uses the replica's disks, to the store.

    The same transaction marks the failover as completed (``settled``), and reverses the direction of the
    replication job. ``at`` is the time of the restore point, and ``file`` is the old configuration.
    """
    path = failover.path(record.vmid)
    guest = failover.identity(after)
    settled = msgspec.structs.replace(record, settled=True, at=at, guest=guest)

    def change(edit: Edit) -> None:
        edit.check_unchanged(file)
        edit.write(file.path, after.document.render())
        edit.write(path, msgspec.json.encode(settled))
        if record.job in jobs(store):
            direction = {"source": store.node, "target": record.source}
            edit.write(FILE, changed(edit.text(FILE), record.job, direction))

    await edit_files(store, change, who="root@pam")


def with_earlier_points(
    judge: PointJudge, config: GuestConfig, replica: Replica, newest: Point
) -> GuestConfig:
    """Add each restore point older than ``newest`` to the guest's configuration, as a snapshot.

    Returns the new configuration. A restore point has no state of a shared disk, so its snapshot leaves that
    disk out. A rollback then keeps the disk as an unused one.
    """
    for point in replica.points:
        if point is newest:
            continue
        earlier = GuestConfig.parse(replica.vmid, point.config)
        point_config = judge.verdict(earlier, replica.source, point).config
        point_config = point_config.edit({}, frozenset(tree.disks(point_config).keys() - point.disks.keys()))
        text = f"Restore point of replication job {replica.job}"
        with_snapshot = tree.begun(point_config, point.snapshot, int(point.at), text)
        section = dict(tree.snapshot(with_snapshot, point.snapshot).settings)
        del section["snapstate"]
        if parent := config.text("parent"):
            section["parent"] = parent
        document = config.document.with_section(point.snapshot, section, text)
        config = config.with_document(document).edit({"parent": point.snapshot})
    return config


def _copy(replica: Replica) -> Copy | None:
    with contextlib.suppress(KvorumError):
        return failover.copy_of(replica)
    return None
