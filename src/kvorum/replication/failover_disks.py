"""Completes a failover: switches the guest to the replicated disks on this node.

The module also tells the other nodes which replicas this node has.
"""

from __future__ import annotations

import asyncio
import contextlib
import time

from kvorum.core.errors import KvorumError
from kvorum.core.memo import MemoEach
from kvorum.core.recovery import DaemonLog, Finisher, Pending
from kvorum.guests import GuestConfig, GuestManager, config_path
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.interface import TaskLog
from kvorum.replication import failover
from kvorum.replication.failover import Copy, Failover
from kvorum.replication.jobs import jobs
from kvorum.replication.replica import Replica
from kvorum.replication.replicas import ReplicationError
from kvorum.replication.switch import LocalCopy, Switch
from kvorum.replication.target import Receiver
from kvorum.storage import Storages
from kvorum.store import Delete, Expect, File, Store

PUBLISH_INTERVAL_S = 10.0
MIN_PUBLISH_INTERVAL_S = 1.0
"""The minimum time between two broadcasts of the replica list. Each broadcast makes work for every node."""
RETRY_S = 5.0


class Failovers:
    """Completes failovers to this node, by making each guest use the volumes of its replica."""

    def __init__(
        self, manager: GuestManager, storages: Storages, unfinished: Unfinished, receiver: Receiver
    ) -> None:
        self._manager, self._receiver = manager, receiver
        self._switch = Switch(manager, storages, unfinished, receiver)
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
        replicas = await asyncio.to_thread(self._receiver.replicas.existing)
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
                await self._switch.release_replica(record, task_log)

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
            return await self._switch.release_replica(record, DaemonLog())

    async def _use_replica(self, record: Failover, file: File, task_log: TaskLog) -> None:
        vmid, replicas = record.vmid, self._receiver.replicas
        replica = await replicas.current(record.job)
        point = replica.newest if replica is not None else None
        if replica is None or point is None or not record.volumes.keys() <= point.disks.keys():
            raise ReplicationError(
                f"node '{self._store.node}' no longer has a complete replica of VM {vmid}; switch on "
                f"node '{record.source}', which has its disks"
            )
        await self._switch.run(file, LocalCopy.of_replica(replica), record, who="root@pam", log=task_log)

    async def _forget(self, record: Failover) -> None:
        """Remove the failover record once the guest has a complete replica again, or needs no replica."""
        vmid, store, job = record.vmid, self._store, jobs(self._store).get(record.job)
        file = store.read(config_path(store.node, vmid))
        if file is None:
            return
        if job is not None:
            needs = failover.read_needs(store, GuestConfig.parse(vmid, file.text))
            copies = failover.decode(store.published(failover.KEY)).get(job.target, ())
            if needs is not None and failover.newest(needs, vmid, copies) is None:
                return
        record_file = store.read(failover.path(vmid))
        if record_file is not None:
            await store.transact([Delete(record_file.path)], [Expect.of(record_file)], who="root@pam")


def _copy(replica: Replica) -> Copy | None:
    with contextlib.suppress(KvorumError):
        return failover.copy_of(replica)
    return None
